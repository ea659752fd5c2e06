"""The base class of tests that share a cluster."""

import unittest

from quorate import Client

from .cluster import Cluster
from .host import has_docker


class ClusterTest(unittest.TestCase):
    """The tests of one class share three managers and `runners` runners. With `docker`, the cluster adopts containers."""

    runners = 1
    docker = False

    cluster: Cluster
    client: Client
    maxDiff = None

    @classmethod
    def setUpClass(cls) -> None:
        assert not cls.docker or has_docker(), "these tests need a Docker Engine and busybox-static"
        cls.cluster = Cluster(cls.runners, cls.docker)
        cls.addClassCleanup(cls.cluster.close)
        cls.client = cls.cluster.client
