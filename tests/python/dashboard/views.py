"""The paths of the dashboard's views, below `/ui`."""


def _with_tabs(base: str, *tabs: str) -> list[str]:
    return [base, *(f"{base}/{tab}" for tab in tabs)]


def cluster_views() -> list[str]:
    """The views that name no object."""
    return [
        *("/", "/topology", "/agents", "/deploy", "/stops", "/gateway", "/configs", "/secrets"),
        *_with_tabs("/messages", "traffic", "topics", "dead-letters", "send"),
        *("/containers", "/engines", "/pools", "/discovery", "/events", "/namespaces", "/audit", "/tokens"),
    ]


def agent_views(name: str) -> list[str]:
    tabs = ("activity", "gateway", "output", "terminal", "events", "placement", "generations", "checkpoints", "spec", "edit")
    return _with_tabs(f"/agents/{name}", *tabs)


def container_views(name: str) -> list[str]:
    return _with_tabs(f"/containers/{name}", "agents", "events")


def populated_views(with_docker: bool) -> list[str]:
    """Every view, with objects of the population."""
    views = [*cluster_views(), *agent_views("web"), "/agents/counter/checkpoints", "/agents/trainer/placement"]
    views += ["/agents/chat/keys?key=alice", *container_views("runner-1"), "/configs/settings"]
    if with_docker:
        views += [*_with_tabs("/engines/local", "networks", "events"), *_with_tabs("/pools/batch", "spec", "events")]
    return views
