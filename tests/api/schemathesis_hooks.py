"""What schemathesis can't read out of the description."""

import ipaddress

import schemathesis
from schemathesis import GenerationMode

RESERVED_NAMESPACES = ("a", "cluster", "quorate")


def is_network(text):
    try:
        return ipaddress.ip_network(text) is not None
    except ValueError:
        return False


def has_fractions(value):
    """Whether there is a `7.0` in it, which JSON Schema takes for an integer and Rust does not."""
    if isinstance(value, dict):
        value = list(value.values())
    return isinstance(value, float) or isinstance(value, list) and any(map(has_fractions, value))


def has_ascending_windows(body):
    """As `LivenessTimeouts::problems` in `src/model/liveness/timeouts.rs` asks for it, beyond the bounds of each."""
    suspect, lost, self_stop, fence = (body[f"{key}_millis"] for key in ("suspect", "lost", "self_stop", "fence"))
    return suspect < min(lost, self_stop) and lost <= fence and self_stop * 5 <= fence * 4


def specs_of(dry_run):
    return [*dry_run.get("agents", []), *filter(None, [dry_run.get("release_job")])]


def goes_together(operation, body):
    """Whether the fields of a body that are fine by themselves are so beside each other."""
    if operation == "liveness.set":
        return has_ascending_windows(body)
    if operation in ("agents.deploy", "agents.update"):
        return "command" in body or body.get("image") is not None
    if operation == "agents.dry_run":
        is_small = all(value["bytes"] <= 65536 for value in body.get("values", []))
        return is_small and all(goes_together("agents.deploy", spec) for spec in specs_of(body))
    if operation in ("pools.create", "pools.update"):
        return bool(body["engines"]) and body.get("min", 0) <= body["max"]
    if operation in ("dead_letters.resend", "dead_letters.purge"):
        return not body.get("numbers") if body.get("all") else body.get("name") is None
    # The configuration reference lists the keys, each with its own kind of value.
    if operation == "settings.change":
        return body.get("set", {}) in ({}, {"gateway.max_rate": "500"}) and set(body.get("unset", [])) <= {"gateway.wait"}
    if operation == "tokens.create":
        may_be_scoped = body["role"] in ("operator", "viewer") or not body.get("namespaces")
        return body["role"] != "caller" and may_be_scoped and not (body["role"] == "agent" and body.get("logs"))
    if operation == "gateway.create_token":
        keys = body.get("keys", [])
        is_key = [0 < len(one.partition("@")[2].encode()) <= 256 for one in keys]
        return 1 <= len(body["agents"]) + len(keys) <= 64 and all(is_key)
    # As for `cidrs`, no pattern can tell a network from an address with a prefix.
    if operation == "gateway.set_policy":
        rules = (body.get("tcp") or {}).get("allow", [])
        return all(is_network(one) for rule in rules for one in rule.get("from", []))
    if operation == "join_tokens.create":
        return body["role"] == "runner" or not any(map(body.get, ("labels", "name", "capacity", "engine")))
    return True


def is_valid(case):
    return case.meta is None or case.meta.generation.mode == GenerationMode.POSITIVE


@schemathesis.hook
def filter_case(context, case):
    """Leaves out what no description can rule out."""
    # Without runners no agent prints anything, and who follows one waits for ever.
    if isinstance(case.query, dict) and case.query.get("follow") in (True, "true"):
        return False
    if not is_valid(case):
        return True
    query, body = case.query or {}, case.body
    # A list has given `continue` out, or it is none; a stream has no pages; and conditions exclude each other.
    pages = "continue" in query or "watch" in query and {"limit", "newest", "before"} & query.keys()
    conditions = {"If-Match", "If-None-Match"} <= (case.headers or {}).keys()
    # With bits of a host in it a network is none.
    cidrs = body.get("cidrs") if isinstance(body, dict) else None
    is_foreign = isinstance(cidrs, list) and not all(map(is_network, cidrs))
    operation = case.operation.definition.raw["operationId"]
    # A deleted config can be watched, which the check for access after a deletion takes for a fault.
    if operation == "configs.get" and "watch" in query and case.meta and case.meta.phase.name == "stateful":
        return False
    # It tries ids that it has seen elsewhere, whatever their pattern is here.
    if operation == "agents.logs" and ":" not in str((case.headers or {}).get("Last-Event-ID", ":")):
        return False
    # A state belongs to a key or to a replica, and a key is limited in bytes, not in characters.
    if operation.startswith("keys.") and "key" in query and ("replica" in query or len(str(query["key"]).encode()) > 256):
        return False
    if operation == "namespaces.put" and case.path_parameters["name"] in RESERVED_NAMESPACES:
        return False
    if pages or conditions or is_foreign or has_fractions(body):
        return False
    return goes_together(operation, body)


@schemathesis.hook
def before_call(context, case, kwargs):
    """Keeps scans on this machine, makes selectors well-formed, and gives ETags their quotes back, which are lost on the way."""
    cidrs = case.body.get("cidrs") if isinstance(case.body, dict) else None
    if isinstance(cidrs, list):
        near = [f"127.1.{n // 256}.{n % 256}/32" if isinstance(one, str) and is_network(one) else one for n, one in enumerate(cidrs)]
        case.body = {**case.body, "cidrs": near}
    # A manager contacts the issuer of a new rule. It refuses this one, which is no URL, before that.
    if isinstance(case.body, dict) and isinstance(case.body.get("issuer"), str) and ":" in case.body["issuer"]:
        case.body = {**case.body, "issuer": "issuer"}
    # A save is named by a version, a time or an age, whose grammar the description gives only in words.
    if is_valid(case) and case.operation.definition.raw["operationId"] in ("agents.restore", "files.list", "files.get"):
        if "at" in (case.query or {}):
            case.query = {**case.query, "at": "10m ago"}
        if isinstance(case.body, dict) and "to" in case.body:
            case.body = {**case.body, "to": "10m ago"}
    # Nothing comes to an inbox that is read, so nothing is waited for.
    if isinstance(case.body, dict) and type(case.body.get("wait_seconds")) is int and 0 < case.body["wait_seconds"] <= 30:
        case.body = {**case.body, "wait_seconds": 0}
    # A selector has a grammar, and its schema has only a length.
    selection = case.body.get("containers", case.body) if isinstance(case.body, dict) else None
    if is_valid(case) and isinstance(selection, dict) and selection.get("selector"):
        selection["selector"] = "zone=a"
    if is_valid(case) and isinstance(selection, str) and selection:
        case.body = {**case.body, "containers": "zone=a"}
    if is_valid(case) and case.operation.definition.raw["operationId"] == "agents.dry_run":
        for spec in specs_of(case.body):
            if spec.get("constraints"):
                spec["constraints"] = "zone=a"
    for name in ("If-Match", "If-None-Match"):
        tag = (case.headers or {}).get(name)
        if is_valid(case) and tag is not None and tag.isdigit():
            case.headers[name] = f'"{tag}"'


@schemathesis.check
def code_is_described(context, response, case):
    """Each `code` stands in the description, at its status and its operation."""
    if "problem+json" not in response.headers.get("content-type", [""])[0]:
        return
    described = case.operation.definition.raw["responses"].get(str(response.status_code), {})
    code = response.json()["code"]
    # What is no call at all is answered all the same.
    if code not in ("method_not_allowed", "no_such_path"):
        assert code in described.get("x-codes", []), f"`{code}` is not described at {response.status_code}"
