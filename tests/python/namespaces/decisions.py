"""The decision for each operation of the API: it needs no token, it refuses scoped tokens, or it is called as `calls` says.

A new operation, or a new query parameter of an operation for scoped tokens, fails `test_isolation` until it is listed here.
"""

from dataclasses import dataclass, field
from urllib.parse import urlencode

from .api import UNPLACED, digest
from .population import BUNDLE_BYTES, OWN, Objects

# Anybody may call these, so their responses must name no object.
PUBLIC = """
    ops.docs ops.home ops.livez ops.metrics ops.openapi ops.readyz sign_in.redeem sso.providers sso.sign_in
"""

# These concern the whole cluster, and a scoped token gets 403.
REFUSED = """
    audit.list backups.request backups.status breaker.get breaker.lift ca.rotate
    cluster.activity cluster.drain cluster.finalize cluster.health cluster.managers cluster.rebalance cluster.remove_manager
    cluster.snapshot cluster.topology cluster.topology_groups cluster.transfer cluster.undrain cluster.weigh
    containers.approve containers.cordon containers.drain containers.echo containers.exec containers.label containers.limit
    containers.proxy containers.register containers.remove containers.stats containers.uncordon containers.undrain
    discovery.cancel discovery.get discovery.scan
    emergency_stops.create emergency_stops.get emergency_stops.list emergency_stops.resume
    engines.add engines.get engines.list engines.remove
    gateway.get_certificate gateway.list_certificates gateway.renew_certificate gateway.set_policy
    image_policy.set join_tokens.create join_tokens.list join_tokens.revoke liveness.get liveness.set
    namespaces.delete namespaces.put
    networks.connect networks.create networks.disconnect networks.list networks.remove
    pools.create pools.delete pools.update projects.list projects.move settings.change settings.get
    sso.delete_rule sso.get_rule sso.list_rules sso.put_rule tables.container_replicas tables.containers
    tokens.create
"""

# These query parameters cannot name an object, in any operation.
NEUTRAL = """
    consistency min_revision limit continue offset sort replica since tail previous lost minutes per_problem allow
"""

WEBSOCKET = {
    "Connection": "Upgrade",
    "Upgrade": "websocket",
    "Sec-WebSocket-Version": "13",
    "Sec-WebSocket-Key": "AAAAAAAAAAAAAAAAAAAAAA==",
}
TUNNEL = {"Connection": "Upgrade", "Upgrade": "tcp"}


@dataclass
class Call:
    operation: str
    # The values of the path's parameters, in order.
    path: tuple[object, ...] = ()
    query: dict[str, object] = field(default_factory=dict)
    body: object = None
    headers: dict[str, str] | None = None
    # Whether it is also made with the token's own objects. It must then succeed, or have the status `also`.
    own: bool = True
    also: int = 0
    # Whether a change succeeds by skipping the objects that do not exist.
    skips: bool = False

    def target(self, template: str) -> str:
        values = iter(self.path)
        segments = [str(next(values)) if segment.startswith("{") else segment for segment in template.split("/")]
        return "/".join(segments) + (f"?{urlencode(self.query)}" if self.query else "")


def calls(x: Objects) -> list[Call]:
    """The calls that name the objects `x`. With the token's own objects, they succeed in this order."""
    return [*agent_reads(x), *lists(x), *data(x), *messages(x), *specs(x), *caller_tokens(x), *agent_changes(x)]


def agent_reads(x: Objects) -> list[Call]:
    p, found = x.prefix, []
    for web in (f"{p}-web", x.web_id):
        reads = "agents.get agents.explain agents.history agents.logs agents.usage tables.agent_replicas gateway.get_agent"
        found += [Call(operation, (web,)) for operation in reads.split()]
        found += [
            Call("agents.logs", (web,), {"previous": "true"}),
            Call("agents.get", (web,), headers={"If-None-Match": "*"}, also=304),
            Call("agents.exec", (web,), headers=WEBSOCKET),
            Call("agents.exec", (web,), also=426),
            Call("agents.proxy", (web, "")),
            Call("agents.port_forward", (web,), headers=TUNNEL),
            Call("agents.port_forward", (web,), {"port": 0}, headers=TUNNEL, also=400),
            Call("agents.get", (web,), {"consistency": "stale"}),
            # The rejection of a missing replica must not confirm that the agent exists.
            Call("agents.logs", (web,), {"replica": 9}, also=404),
        ]
    found += [Call(operation, (f"{p}-pending",)) for operation in ("agents.get", "agents.explain")]
    return [*found, Call("migrations.get", (x.migration,)), Call("namespaces.get", (p,))]


def lists(x: Objects) -> list[Call]:
    """`test_isolation` adds `namespace` and paging to each operation that has them."""
    p = x.prefix
    plain = """
        agents.list ca.get cluster.status cluster.summary configs.list containers.list dead_letters.list events.list gateway.get
        gateway.list_agents hub.stats hub.traffic mailboxes.list migrations.list namespaces.list secrets.list sign_in.identity
        image_policy.get pools.list tables.agents tables.mailboxes topics.list
    """
    found = [Call(operation) for operation in plain.split()]
    # A pool needs a container engine, which these tests do not have.
    found += [Call("containers.get", ("runner-1",)), Call("pools.get", (p,), also=404)]
    selector = {"selector": f"team={p}-label"}
    for table, path in {"agents": (), "mailboxes": (), "agent_replicas": (f"{OWN}-web",)}.items():
        found += [Call(f"tables.{table}", path, query) for query in ({"q": p}, {"q": x.web_id}, selector)]
        found.append(Call(f"tables.{table}", path, {"state": "waiting" if table == "mailboxes" else "running"}))
    found += [Call("agents.list", query=selector), Call("containers.list", query=selector)]
    for name in (f"{p}-web", x.web_id, f"{p}-inbox", f"{p}-pending"):
        found += [
            Call("cluster.search", query={"q": name}),
            Call("events.list", query={"object": name}),
            Call("events.list", query={"q": name}),
            Call("hub.traffic", query={"search": name}),
            *(Call(one, query={"name": name}, also=404) for one in ("mailboxes.list", "dead_letters.list", "hub.traffic")),
        ]
    return [
        *found,
        Call("cluster.search", query={"q": p}),
        Call("cluster.search", query={"q": "e", "kind": "agent,config,secret,container"}),
        Call("events.list", query={"newest": "true", "before": 900_000_000, "limit": 1000}),
        *(Call("events.list", query={"after": 0, "kind": kind, "limit": 1000}) for kind in ("container", "cluster", "mailbox")),
        Call("events.list", query={"event": "running"}),
        Call("hub.watch", query={"topic": f"{p}.>"}),
        Call("sign_in.create_token", body={}),
        Call("sign_in.create_code"),
    ]


def data(x: Objects) -> list[Call]:
    p, key, saved = x.prefix, {"key": f"{x.prefix}-key"}, b"replaced"
    upload = {"replica": 1, "size": len(saved), "sha256": digest(saved)}
    found = [
        Call("configs.get", (f"{p}-config",)),
        Call("configs.put", (f"{p}-spare",), body=b"replaced"),
        Call("configs.put", (f"{p}-spare",), body=b"replaced", headers={"If-None-Match": "*"}, also=412),
        Call("configs.delete", (f"{p}-spare",), headers={"If-Match": '"1"'}, also=412),
        Call("configs.delete", (f"{p}-spare",)),
        Call("secrets.put", (f"{p}-spare",), body=b"replaced"),
        Call("secrets.put", (f"{p}-spare",), body=b"replaced", headers={"If-Match": '"1"'}, also=412),
        Call("secrets.delete", (f"{p}-spare",), headers={"If-Match": '"1"'}, also=412),
        Call("secrets.delete", (f"{p}-secret",), own=False),
        Call("secrets.delete", (f"{p}-spare",)),
        Call("bundles.get", (x.bundle,)),
        Call("bundles.download", (x.bundle,)),
        Call("bundles.upload", (x.bundle,), {"size": BUNDLE_BYTES}, b"", skips=True),
        Call("bundles.upload", (x.bundle,), {"size": BUNDLE_BYTES + 1}, b"", own=False, skips=True),
    ]
    for keeper, stored, is_last in ((x.keeper_id, x.stored_id, False), (f"{p}-keeper", f"{p}-stored", True)):
        found += [
            Call("keys.list", (keeper,), {"prefix": p}),
            Call("keys.get", (keeper,), key),
            Call("keys.put", (keeper,), key, {"state": 1}),
            Call("keys.put", (keeper,), key, {"state": 1}, {"If-Match": '"1"'}, also=412),
            Call("keys.delete", (keeper,), key, own=is_last),
            Call("checkpoints.list", (stored,)),
            Call("checkpoints.list", (stored,), {"digests": "false"}),
            Call("checkpoints.get", (stored, x.checkpoint)),
            # The stored checkpoint is an upload, which has no list of files.
            Call("files.list", (stored,), {"at": x.checkpoint, "path": "a"}, also=409),
            Call("files.get", (stored,), {"at": x.checkpoint, "path": "a"}, also=409),
            Call("agents.restore", (stored,), body={"to": str(x.checkpoint)}),
            Call("checkpoints.delete", (stored, x.checkpoint), own=is_last),
            Call("checkpoints.put", (stored,), upload, saved, own=is_last),
        ]
    # A foreign version below an own agent.
    return [*found, *(Call(f"checkpoints.{verb}", (f"{OWN}-stored", x.checkpoint), own=False) for verb in ("get", "delete"))]


def messages(x: Objects) -> list[Call]:
    p, inbox, numbers = x.prefix, f"{x.prefix}-inbox", {"numbers": [x.message]}
    to_own = {"to": f"inbox:{OWN}-inbox", "text": "hello"}
    found = [Call("dead_letters.get", (x.dead_letter,))]
    named = (f"{p}-pending", f"{p}-web/1", f"{p}-keeper@{p}-key", f"inbox:{inbox}", f"topic:{p}.news")
    for to in (*named, x.web_id, f"{x.web_id}/1", f"{x.keeper_id}@{p}-key"):
        message = {"to": to, "text": "hello"}
        found += [
            Call("hub.send", body=message, own=to in named),
            Call("hub.send", body=message | {"transient": True}, own=False),
            Call("hub.batch", body={"messages": [message]}, own=to in named),
            Call("hub.batch", body={"messages": [to_own, message]}, own=False, skips=True),
            Call("hub.request", query={"timeout": 1}, body=message, own=to == f"{p}-pending", also=504),
            Call("mailboxes.purge", body={"address": to}, own=to == f"{p}-pending"),
        ]
    receipts = {"to": f"{OWN}-pending", "text": "hello", "receipts": True}
    found += [
        Call("hub.send", query={"inbox": inbox}, body=receipts),
        Call("hub.batch", query={"inbox": inbox}, body={"messages": [receipts]}),
        Call("hub.request", query={"inbox": inbox, "timeout": 1}, body=to_own, own=False),
        Call("inboxes.receive", (inbox,), body={"after": 0, "wait_seconds": 0}),
    ]
    for verb in ("extend", "nack", "ack"):
        found += [
            Call(f"inboxes.{verb}", (inbox,), body=numbers),
            Call(f"inboxes.{verb}", (f"{OWN}-inbox",), body=numbers, own=False, skips=True),
        ]
    for verb in ("resend", "purge"):
        selections = ({"numbers": [x.dead_letter]}, {"all": True, "name": inbox}, {"all": True})
        found += [Call(f"dead_letters.{verb}", body=one, skips=True) for one in selections]
        found.append(Call(f"dead_letters.{verb}", body={"all": True, "name": x.web_id}, own=False, skips=True))
    return [
        *found,
        # An admin has subscribed this inbox to the events of the cluster.
        Call("inboxes.receive", (f"{OWN}-events",), body={"after": 0, "max": 100, "wait_seconds": 0}),
        Call("inboxes.put", (f"{OWN}-new",), body={"subscribe": [f"{p}.>"]}),
        Call("inboxes.put", (inbox,), body={}),
        Call("inboxes.delete", (inbox,)),
    ]


def specs(x: Objects) -> list[Call]:
    """The state's own tests cover every field of a spec. These check that the API reveals nothing before the state decides."""
    p, found = x.prefix, []
    references = [
        {"secrets": [{"name": f"{p}-secret"}]},
        {"configs": [{"name": f"{p}-config"}]},
        {"bundles": {"code": x.bundle}},
        {"subscribe": [f"{p}.>"]},
        {"allow": {"send": [f"{p}-web"]}},
        {"anti_affinity": [{"agent": f"{p}-web"}]},
        {"depends_on": [{"agent": f"{p}-web"}]},
    ]
    for number, fields in enumerate(references):
        new, changed = (UNPLACED | fields | {"name": f"{OWN}-{name}"} for name in (f"copy-{number}", "halted"))
        for query in ({"dry_run": "true"}, {}):
            found += [Call("agents.deploy", (), query, new), Call("agents.update", (f"{OWN}-halted",), query, changed)]
        # A bundle that the token cannot use counts as one that it has yet to upload.
        found += [Call("agents.dry_run", body={"agents": [spec]}, skips="bundles" in fields) for spec in (new, changed)]
    for name in (f"{p}-pending", f"{p}-new"):
        spec = UNPLACED | {"name": name}
        found += [Call("agents.dry_run", body=body) for body in ({"agents": [spec]}, {"release_job": spec})]
    for kind in ("config", "secret"):
        found.append(Call("agents.dry_run", body={"values": [{"kind": kind, "name": f"{p}-{kind}", "bytes": 1}]}))
    for query in ({"dry_run": "true"}, {}):
        found += [
            Call("agents.deploy", (), query, UNPLACED | {"name": f"{p}-web"}, own=False),
            Call("agents.deploy", (), query, UNPLACED | {"name": f"{p}-new"}),
            Call("agents.update", (f"{OWN}-halted",), query, UNPLACED | {"name": f"{p}-web"}, own=False),
        ]
    return found


def caller_tokens(x: Objects) -> list[Call]:
    p = x.prefix
    return [
        Call("gateway.create_token", body={"name": f"{p}-token", "agents": [f"{OWN}-web"]}),
        Call("gateway.create_token", body={"name": f"{OWN}-caller", "agents": [f"{p}-web"]}),
        Call("gateway.create_token", body={"name": f"{OWN}-keys", "agents": [], "keys": [f"{p}-keeper@key"]}),
        Call("tokens.list"),
        Call("tokens.revoke", (f"{p}-token",)),
    ]


def agent_changes(x: Objects) -> list[Call]:
    p, found = x.prefix, []
    bodies = {"update": UNPLACED | {"name": f"{p}-stored"}, "rollback": {"generation": 1}, "scale": {"replicas": 2}}
    for verb in ("resume", "update", "rollback", "scale", "restart", "stop", "start", "pause", "delete"):
        operation, body = f"agents.{verb}", bodies.get(verb)
        for stored in (x.stored_id, f"{p}-stored"):
            found += [
                Call(operation, (stored,), {"dry_run": "true"}, body, own=stored == x.stored_id),
                Call(operation, (stored,), {}, body, {"If-Match": '"1"'}, own=False),
                Call(operation, (stored,), {}, body, own=stored != x.stored_id),
            ]
    # With a key, an unknown name reaches the log, because the request may be a repeat.
    for number, stored in enumerate((x.stored_id, f"{p}-stored")):
        for verb, condition in (("stop", {}), ("delete", {"If-Match": '"1"'})):
            keyed = {"Idempotency-Key": f"{p}-{verb}-{number}"} | condition
            found += [Call(f"agents.{verb}", (stored,), headers=keyed, own=False)] * 2
    return [
        *found,
        # The migration has ended.
        Call("migrations.cancel", (x.migration,), also=409),
        Call("agents.migrate", (x.mover_id,), body={}, own=False),
        Call("agents.migrate", (f"{p}-mover",), body={"to": "runner-1"}, own=False),
        Call("agents.migrate", (f"{p}-mover",), body={}),
    ]


def streams(x: Objects) -> list[Call]:
    """The calls whose responses do not end."""
    p, watch = x.prefix, {"watch": "true"}
    return [
        Call("events.list", query=watch),
        Call("events.list", query=watch | {"after": 0}),
        Call("events.list", query=watch | {"after": 0, "object": x.web_id}),
        Call("events.list", query=watch | {"after": 0, "q": p}),
        Call("events.list", query=watch | {"after": 0, "namespace": p}),
        Call("configs.get", (f"{p}-spare",), watch),
        Call("agents.logs", (f"{p}-web",), {"follow": "true"}),
        Call("agents.logs", (x.web_id,), {"follow": "true"}),
        *(Call("hub.watch", query={"topic": topic}) for topic in (f"{p}.>", ">", "*.live", "cluster.>")),
    ]
