"""Unit tests for agents, without a cluster.

    with FakeCluster() as cluster:
        counter = cluster.start("shop-counter", "counter.py")
        cluster.send("topic:shop.sold.tea", {"pieces": 2})
        counter.crash()
        assert cluster.request("shop-counter").payload == 2

The agents and the client are the package's real classes. Only the other end of their connections is replaced: `_hub` has the
mailboxes, `_keys` applies commits and fires timers, `_routes` answers calls, `_agent` runs one agent, and `_scheduler` decides
what runs next on a simulated clock. `_gateway` stands in for keys over HTTP.
"""

from ._agent import FakeAgent
from ._cluster import FakeCluster
from ._gateway import KeyResponse

__all__ = ["FakeAgent", "FakeCluster", "KeyResponse"]
