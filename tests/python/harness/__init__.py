"""What the suites share. These names need only the standard library and the `quorate` package.

| module | content |
|---|---|
| `host` | paths, ports and time limits; running commands and waiting for conditions |
| `cluster` | `quorate dev`: tokens, the command line, killing and restarting its processes |
| `case` | `ClusterTest`, the base class of tests that share a cluster |
| `machine` | a runner in namespaces of its own |
| `population`, `shop` | the objects of a small production cluster, and the code of its agents that exchange messages |
| `issuers`, `pebble`, `seaweed` | servers for OpenID Connect, ACME and S3 |
| `browser` | Chromium, through Playwright |
"""

from .case import ClusterTest
from .cluster import SPARE_PORTS, Cluster
from .host import (
    FIRST_PORT,
    PATIENCE,
    PROGRAM,
    ROOT,
    TOOLS,
    capture,
    clean_env,
    docker,
    has_docker,
    has_exited,
    until,
    without_waiting,
)

__all__ = [
    "FIRST_PORT",
    "PATIENCE",
    "PROGRAM",
    "ROOT",
    "SPARE_PORTS",
    "TOOLS",
    "Cluster",
    "ClusterTest",
    "capture",
    "clean_env",
    "docker",
    "has_docker",
    "has_exited",
    "until",
    "without_waiting",
]
