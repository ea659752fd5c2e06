"""Calls every operation with the tokens of one namespace, and looks for the objects of others in all responses."""

import json
import re
from contextlib import closing
from dataclasses import astuple, replace
from typing import Any

from harness import SPARE_PORTS, until

from .api import UNPLACED, Api, NamespaceTest, Response
from .decisions import NEUTRAL, PUBLIC, REFUSED, Call, calls, streams
from .population import FOREIGN, NOTHING, OUTSIDE, OWN, Objects, entangle, lasting, populate, values

# The fields that differ between two equal requests.
VOLATILE = {"revision", "seconds", "id", "number"}

# If a guard is missing, this body still keeps the operation from acting.
INVALID_BODY = {"no_such_field": True}

SENTINEL = "sentinel"


def without_echo(text: str, call: Call, objects: Objects) -> str:
    """Replaces the names and ids that a request contained by placeholders."""
    request, name = repr(call), rf"{objects.prefix}(?:[.-]\w+)*"
    names = set(re.findall(name, request))
    names |= {objects.prefix} if names else set()
    text = re.sub(name, lambda found: found[0].replace(objects.prefix, "<prefix>") if found[0] in names else found[0], text)
    numbers = [*call.path, *(call.body.get("numbers", []) if isinstance(call.body, dict) else [])]
    for value in astuple(objects):
        if value != objects.prefix and value in (numbers if isinstance(value, int) else request):
            text = re.sub(rf"\b{value}\b", "<id>", text)
    return text


def essence(response: Response, call: Call, objects: Objects) -> str:
    """The part of a response that must not depend on whether a foreign object exists."""

    def stable(fields: dict[str, Any]) -> dict[str, Any]:
        return {name: value for name, value in fields.items() if name not in VOLATILE}

    text = response.text
    if "json" in response.headers.get("content-type", ""):
        # A message's number may happen to equal the status.
        text = json.dumps(json.loads(text, object_hook=stable)).replace(f'"status": {response.status}', "")
    return f"{response.status} {sorted(response.headers)} {without_echo(text, call, objects)}"


class Isolation(NamespaceTest):
    runners = 2

    def test_a_scoped_token_learns_and_changes_nothing_outside_its_namespace(self) -> None:
        self.violations: dict[str, str] = {}
        self.prepare()
        self.check_decisions()
        self.check_admin_sees_everything()
        self.check_streams()
        self.check_counts()
        before = [lasting(self.admin, one) for one in self.others]
        operator = self.admin.create_token("operator", "operator", OWN)
        tokens = {
            "operator": operator,
            "viewer": self.admin.create_token("viewer", "viewer", OWN, logs=True),
            "browser": operator.with_token(operator.call("POST", "sign-in/tokens", {})["token"]),
        }
        for who, api in tokens.items():
            self.check_refused_and_public(who, api)
            self.check_twins(who, api)
            self.check_own_reads(who, api)
        self.check_own_changes(operator)
        for one, earlier in zip(self.others, before, strict=True):
            for kind, now in lasting(self.admin, one).items():
                self.require(now == earlier[kind], f"the {kind} of {one.prefix}", f"changed from {earlier[kind]} to {now}")
        report = "\n".join(f"- {where}: {what}" for where, what in self.violations.items())
        self.assertFalse(bool(report), f"{len(self.violations)} violations:\n{report}")

    def prepare(self) -> None:
        admin = self.admin
        self.operations = {
            operation["operationId"]: operation | {"method": method.upper(), "template": template}
            for template, methods in admin.get("openapi.json")["paths"].items()
            for method, operation in methods.items()
            if method in ("get", "put", "post", "delete", "patch", "head")
        }
        for name in (OWN, FOREIGN):
            admin.call("PUT", f"namespaces/{name}", {})
        admin.create_token(f"{FOREIGN}-token", "operator", FOREIGN)
        admin.call("PUT", "containers/runner-1/labels", {"labels": {"side": "shared"}})
        admin.call("PUT", f"hub/inboxes/{OWN}-events", {"subscribe": ["cluster.>"]})
        first = int(self.cluster.endpoints[0].rpartition(":")[2])
        ports = dict(zip((FOREIGN, OUTSIDE, OWN), (first + offset for offset in SPARE_PORTS), strict=False))
        *self.others, self.own = (populate(admin, prefix, port) for prefix, port in ports.items())
        self.own_port = ports[OWN]
        self.blocked = [f"{OWN}-blocked-{ports[one.prefix]}" for one in self.others]
        for one in self.others:
            entangle(admin, one.prefix, ports[one.prefix])
        admin.call("PUT", "gateway/policy", {"public": [f"{prefix}-public" for prefix in ports]})
        ids = [one["id"] for one in admin.items("agents") if not one["name"].startswith(OWN)]
        self.marks = re.compile(
            "|".join([*ids, *(mark for one in self.others for mark in (one.prefix, one.migration, one.bundle))])
        )

    def require(self, holds: object, where: str, what: str) -> None:
        if not holds:
            self.violations.setdefault(where, what)

    def require_no_marks(self, where: str, text: str) -> None:
        if found := self.marks.search(text):
            self.require(False, f"{where} reveals", text[max(found.start() - 150, 0) : found.end() + 150])

    def parameters(self, operation: str, place: str) -> list[str]:
        return [one["name"] for one in self.operations[operation].get("parameters", []) if one["in"] == place]

    def is_scoped(self, operation: str) -> bool:
        return self.operations.get(operation, {}).get("x-namespaces") is True

    def is_read(self, call: Call) -> bool:
        return self.operations[call.operation]["method"] == "GET"

    def may(self, who: str, call: Call) -> bool:
        roles = [role for one in self.operations[call.operation].get("security", []) for role in one.get("token", [])]
        return who != "viewer" or "viewer" in roles or call.operation == "agents.logs"

    def calls(self, objects: Objects) -> list[Call]:
        """The table's calls for the operations that accept scoped tokens, and each of their lists with `namespace`."""
        found = [call for call in calls(objects) if self.is_scoped(call.operation)]
        for call in [call for call in calls(self.own) if self.is_scoped(call.operation)]:
            if "namespace" in self.parameters(call.operation, "query") and (not call.query or call.query.get("q") == "e"):
                found.append(replace(call, query=call.query | {"namespace": objects.prefix}))
        return found

    def describe(self, who: str, call: Call) -> str:
        operation = self.operations[call.operation]
        parts = [f"{who}:", operation["method"], call.target(operation["template"]), call.body, call.headers]
        return " ".join(str(part) for part in parts if part)

    def send(self, api: Api, call: Call) -> Response:
        operation = self.operations[call.operation]
        target = call.target(operation["template"])
        return api.send(operation["method"], target, call.body, call.headers, endless=call.operation == "hub.watch")

    def inspect(self, who: str, api: Api, call: Call, objects: Objects) -> Response:
        """Makes a call, and checks that its response has no foreign mark that the request did not have."""
        response = self.send(api, call)
        self.require_no_marks(self.describe(who, call), without_echo(f"{response.headers} {response.text}", call, objects))
        return response

    def check_decisions(self) -> None:
        table = [*calls(self.own), *streams(self.own)]
        decided = dict.fromkeys(PUBLIC.split(), "public") | dict.fromkeys(REFUSED.split(), "refused")
        for name in {call.operation for call in table}:
            self.require(name not in decided, name, "has two decisions")
            decided[name] = "scoped"
        for name in sorted(decided.keys() | self.operations.keys()):
            served = None
            if operation := self.operations.get(name):
                has_token = any(operation.get("security", [True]))
                served = "public" if not has_token else "scoped" if self.is_scoped(name) else "refused"
            self.require(served == decided.get(name), name, f"is {served} in the API, and {decided.get(name)} in decisions.py")
            if served == "scoped":
                tried = {key for call in [*table, *self.calls(self.own)] if call.operation == name for key in call.query}
                untried = set(self.parameters(name, "query")) - tried - set(NEUTRAL.split())
                self.require(not untried, f"the parameters of {name}", f"{untried} have no call in decisions.py")

    def check_admin_sees_everything(self) -> None:
        """Shows that the calls name real objects, and that their responses would carry the marks."""
        for one in self.others:
            seen = [self.admin.send("GET", path).text for path in ("tokens", "emergency-stops")]
            for call in filter(self.is_read, self.calls(one)):
                response = self.send(self.admin, call)
                seen.append(response.text)
                if call.own and not (one.prefix == OUTSIDE and "namespace" in repr(call)):
                    succeeded = response.status < 300 or response.status == call.also
                    self.require(succeeded, self.describe("admin", call), str(response))
            unseen = [value for value in values(one) if not any(value in text for text in seen)]
            self.require(not unseen, f"the admin's view of {one.prefix}", f"lacks {unseen}")

    def check_refused_and_public(self, who: str, api: Api) -> None:
        foreign = self.others[0]
        for name, operation in self.operations.items():
            if self.is_scoped(name):
                continue
            takes_json = "application/json" in operation.get("requestBody", {}).get("content", {})
            names = re.findall(r"{(\w+)}", operation["template"])
            for value in (foreign.prefix, f"{foreign.prefix}-web", foreign.web_id, OWN, "runner-1")[: 5 if names else 1]:
                path = tuple(self.own_port if one == "port" else value for one in names)
                call = Call(name, path, body=INVALID_BODY if takes_json else None)
                response = self.inspect(who, api, call, foreign)
                self.require(name in PUBLIC.split() or response.status == 403, f"{who}: {name}", f"is not refused: {response}")

    def check_twins(self, who: str, api: Api) -> None:
        """Each call that names a foreign object gets the response of the same call for one that does not exist."""
        for twin, *foreign in zip(self.calls(NOTHING), *map(self.calls, self.others), strict=True):
            if twin == foreign[0]:
                continue
            expected = essence(self.inspect(who, api, twin, NOTHING), twin, NOTHING)
            for call, objects in zip(foreign, self.others, strict=True):
                response, where = self.inspect(who, api, call, objects), self.describe(who, call)
                found = essence(response, call, objects)
                self.require(found == expected, f"{where} differs from its twin", f"\n    {found[:700]}\n    {expected[:700]}")
                is_harmless = self.is_read(call) or call.skips
                self.require(response.status < 500 and (is_harmless or response.status >= 400), where, str(response))

    def check_own_reads(self, who: str, api: Api) -> None:
        blocked = [Call(one, (name,)) for name in self.blocked for one in ("agents.get", "agents.explain")]
        for call in filter(self.is_read, [*self.calls(self.own), *blocked]):
            response = self.inspect(who, api, call, self.own)
            if not self.may(who, call):
                self.require(response.status == 403, self.describe(who, call), f"is not refused: {response}")
            elif call.own:
                self.require(response.status < 300 or response.status == call.also, self.describe(who, call), str(response))
                if response.status == 200 and not call.query and "continue" in self.parameters(call.operation, "query"):
                    self.check_pages(who, api, call)

    def check_pages(self, who: str, api: Api, call: Call) -> None:
        """An empty page before the last one would show where foreign objects are."""
        query: dict[str, object] = {"limit": 1, "consistency": "stale"}
        for _ in range(5):
            response = self.inspect(who, api, replace(call, query=query), self.own)
            page = response.json()
            is_full = response.status == 200 and (page["items"] or not page.get("continue"))
            self.require(is_full, f"{who}: a page of {call.operation}", str(response))
            if not page.get("continue"):
                return
            query = query | {"continue": page["continue"]}

    def check_own_changes(self, api: Api) -> None:
        for call in self.calls(self.own):
            if call.own and not self.is_read(call):
                response = self.inspect("operator", api, call, self.own)
                self.require(
                    response.status < 300 or response.status == call.also, self.describe("operator", call), str(response)
                )

    def check_counts(self) -> None:
        """No total changes when foreign objects are added."""
        api = self.admin.create_token("counting", "viewer", OWN)
        totals = {
            "tables.agents": ("total",),
            "tables.mailboxes": ("total",),
            "cluster.summary": ("agents", "replicas", "hub"),
            "hub.stats": ("inboxes", "subscriptions", "dead_letters"),
        }

        def read() -> dict[str, Any]:
            found = {}
            for name in filter(self.is_scoped, totals):
                body = self.send(api, Call(name)).json()
                for field in totals[name]:
                    value = body.get(field)
                    found[f"{field} of {name}"] = value.get("total", value.get("inboxes")) if isinstance(value, dict) else value
            return found

        before = read()
        for one in self.others:
            self.admin.call(
                "POST", "agents", UNPLACED | {"name": f"{one.prefix}-counted", "subscribe": [f"{one.prefix}.counted"]}
            )
            self.admin.call("PUT", f"hub/inboxes/{one.prefix}-counted", {})
        for what, value in read().items():
            self.require(value == before[what], what, f"counts foreign objects: {before[what]} became {value}")

    def check_streams(self) -> None:
        for who, role, scope in (("admin", "admin", ()), ("operator", "operator", (OWN,)), ("viewer", "viewer", (OWN,))):
            request = {"name": f"streaming-{who}", "role": role, "namespaces": scope, "logs": role == "viewer"}
            token = self.admin.call("POST", "tokens", request)
            opened = self.open_streams(who, self.admin.with_token(token["token"]))
            # The own changes come last. Once a stream shows one of them, it has passed the foreign changes.
            for one in (*self.others, self.own):
                self.change(one.prefix, f"{SENTINEL if one is self.own else 'change'}-{who}")
            texts = [self.read_until_sentinel(raw, who) if has_sentinel else "" for _, _, _, raw, has_sentinel in opened]
            # Revoking the token ends the streams that have no sentinel.
            self.admin.call("DELETE", f"tokens/{token['id']}")
            for (call, objects, connection, raw, has_sentinel), text in zip(opened, texts, strict=True):
                where = self.describe(who, call)
                with closing(connection):
                    self.require(not has_sentinel or f"{SENTINEL}-{who}" in text, where, "lacks the own change")
                    if who == "admin":
                        is_unfiltered = not call.path and call.query in ({"watch": "true"}, {"topic": ">"})
                        self.require(not is_unfiltered or f"{FOREIGN}-change" in text, where, "lacks the foreign change")
                    elif not has_sentinel:
                        text += raw.read().decode()
                if who != "admin":
                    self.require_no_marks(where, without_echo(f"{raw.getheaders()} {text}", call, objects))

    def open_streams(self, who: str, api: Api) -> list[tuple[Call, Objects, Any, Any, bool]]:
        """Returns each open stream with its connection, its response, and whether it must show an own change."""
        opened = []
        everyone = (self.own, NOTHING, *self.others)
        for row in zip(*map(streams, everyone), strict=True):
            statuses = []
            for call, objects in zip(row[: 1 if row[0] == row[1] or who == "admin" else None], everyone, strict=False):
                connection, raw = api.open("GET", call.target(self.operations[call.operation]["template"]))
                statuses.append(raw.status)
                # A pattern that spans namespaces may be rejected instead of filtered.
                is_wide = call.query.get("topic") in (">", "*.live", "cluster.>") and who != "admin"
                if objects is self.own and not is_wide:
                    self.require(raw.status == (200 if self.may(who, call) else 403), self.describe(who, call), str(raw.status))
                is_quiet = "object" in call.query or call.query.get("topic") == "cluster.>"
                opened.append((call, objects, connection, raw, objects is self.own and raw.status == 200 and not is_quiet))
            self.require(len(set(statuses[1:])) < 2, self.describe(who, row[2]), f"differs from its twin: {statuses[1:]}")
        return opened

    def change(self, prefix: str, word: str) -> None:
        """Causes an event, a message, a new value of a config and a line in a log, each with this word."""
        text = f"{prefix}-{word}"
        self.admin.call("POST", "agents", UNPLACED | {"name": text})
        self.admin.call("POST", "hub/send", {"to": f"topic:{prefix}.live", "text": text})
        self.admin.call("PUT", f"configs/{prefix}-spare", text.encode())
        until(f"{prefix}-web serves", lambda: self.admin.send("GET", f"agents/{prefix}-web/proxy/{text}").status == 200)

    def read_until_sentinel(self, raw: Any, who: str) -> str:
        lines: list[str] = []

        def has_ended() -> bool:
            # A silent stream sends a comment every few seconds, so `until` can end a hang.
            while (line := raw.readline().decode()) and f"{SENTINEL}-{who}" not in line:
                lines.append(line)
                if line.startswith((":", "event: bookmark")):
                    return False
            lines.append(line)
            return True

        try:
            until("the stream shows the own change", has_ended)
        except (AssertionError, TimeoutError):
            lines.append("(timed out)")
        return "".join(lines)
