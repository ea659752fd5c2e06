"""The public API, for operators and their programs. Objects are the JSON that `/docs` of a manager describes."""

from __future__ import annotations

import os
import secrets
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from datetime import datetime, timedelta
from os import PathLike
from typing import Any

from ._connect import File, to_managers
from ._deploy import Progress, deploy_project, download_bundle, upload_bundle
from ._errors import DangerousChange, Forbidden, NotFound, OutcomeUnknown, QuorateError, RolloutFailed, Unavailable
from ._http import JSON, Call, Transport, encode, segment
from ._hub import ROUND_SECONDS, Mailbox, Sender
from ._message import Message
from ._namespace import AGENT_ID, INPUT_PREFIX, Prefix
from ._saves import Restore, download_file
from ._stream import Stream
from ._threads import pause
from ._wait import Deployment

API = "/api/v1/"
HUB = API + "hub/"
KEYS_PAGE = 500
NAMESPACED_KINDS = ("agent", "config", "secret", "placement", "checkpoint", "migration", "mailbox", "message")

Object = dict[str, Any]
SaveChoice = int | str | datetime | timedelta


class Inbox(Mailbox):
    """The mailbox of an operator's program. It keeps messages while its one reader is away, who goes on at any manager.

    A loop over it never ends, and acknowledges each message when it asks for the next one. So the message at which a loop
    is left, or fails, comes again.
    """

    def __init__(self, transport: Transport, name: str, prefix: Prefix | None = None) -> None:
        super().__init__(transport, HUB, name)
        self.name, self._prefix = name, prefix or Prefix()
        self._at_hand: list[Message] = []

    def __iter__(self) -> Iterator[Message]:
        self._rewind()
        while True:
            yield self._next()

    def _rewind(self) -> None:
        self._cursor, self._at_hand = 0, []

    def _next(self) -> Message:
        while True:
            self._at_hand = self.receive(1, ROUND_SECONDS, ack=self._at_hand)
            if self._at_hand:
                return self._at_hand[0]

    def nack(self, *messages: Message, delay_seconds: int = 0, dead: bool = False, reason: str = "") -> None:
        """Gives messages back for later or, with `dead`, for good. A loop does not acknowledge them then."""
        self._at_hand = [one for one in self._at_hand if one not in messages]
        super().nack(*messages, delay_seconds=delay_seconds, dead=dead, reason=reason)

    def delete(self) -> None:
        """Deletes the inbox. What waits in it becomes dead letters."""
        self._transport.call(Call("DELETE", self._mailbox.rstrip("/"), headers=_once()))


def _save_choice(save: SaveChoice | None) -> str | None:
    if isinstance(save, timedelta):
        return f"{round(save.total_seconds() * 1000)}ms ago"
    if isinstance(save, datetime):
        return save.astimezone().isoformat()
    return None if save is None else str(save)


def _once() -> dict[str, str]:
    """Gives a change one effect, however often it is repeated."""
    return {"Idempotency-Key": secrets.token_hex(16)}


def _state_call(method: str, address: str, if_version: int | None = None, body: bytes | None = None) -> Call:
    name, is_key, owner = address.removeprefix("agent:").partition("@")
    if not is_key:
        name, _, owner = name.partition("/")
    if not name or not owner:
        raise ValueError(f"`{address}` has no state: use the address of a key (AGENT@KEY) or of a replica (AGENT/1)")
    headers = {} if method == "GET" else {**_once(), **(JSON if body else {})}
    if if_version is not None:
        headers["If-Match"] = f'"{if_version}"'
    return Call(method, f"{API}agents/{segment(name)}/state", {"key" if is_key else "replica": owner}, body, headers)


class Client(Sender):
    """A cluster, as the holder of a token sees it. A manager that does not answer is passed over. Threads may share it."""

    def __init__(
        self,
        endpoints: str | Sequence[str] | None = None,
        *,
        token: str | None = None,
        ca: File | None = None,
        directory: File | None = None,
        patience: float = 30,
        namespace: str | None = None,
    ) -> None:
        """Makes no call yet.

        What is not given comes from `QUORATE_ENDPOINT`, `QUORATE_TOKEN` or `QUORATE_TOKEN_FILE`, and `QUORATE_CA`. The
        `directory` of a `quorate dev`, or `QUORATE_DIR`, has all three. Only the CA in the file `ca` is trusted. A call is
        repeated for `patience` seconds.

        With a `namespace`, or `QUORATE_NAMESPACE`, names and addresses get its prefix, and lists have only its objects. An
        empty one turns that off. `api` is not affected.
        """
        self._prefix = Prefix((os.environ.get("QUORATE_NAMESPACE", "").strip() if namespace is None else namespace) or None)
        super().__init__(to_managers(endpoints, token, ca, directory, patience), HUB)

    def __enter__(self) -> Client:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Closes the connections that are idle."""
        self._transport.close()

    def api(self, method: str, path: str, /, body: object = None, **query: object) -> Any:
        """Makes any call below `/api/v1/`, and gives its JSON. A body of `bytes` is sent as it is, and any other as JSON."""
        # The proxy passes a key on to a program that may ignore it, so such a call must not be repeated.
        repeatable = method == "GET" or path.split("/")[2:3] != ["proxy"]
        headers = {} if method == "GET" else _once()
        if body is not None and not isinstance(body, bytes):
            body, headers = encode(body), {**headers, **JSON}
        return self._transport.call(Call(method, API + path, query, body, headers, repeatable=repeatable)).json()

    def _all(self, path: str, /, at_most: int | None = None, **query: object) -> list[Object]:
        items: list[Object] = []
        while True:
            page = self.api("GET", path, **query)
            items += page["items"]
            if not page["continue"] or at_most is not None and len(items) >= at_most:
                return items[:at_most]
            query["continue"] = page["continue"]

    def agents(self) -> list[Object]:
        """All agents."""
        return self._all("agents", namespace=self._prefix.namespace)

    def agent(self, name: str) -> Object:
        """An agent, with its state and its replicas."""
        return dict(self.api("GET", self._agent_path(name)))

    def _agent_path(self, name: str) -> str:
        path = f"agents/{segment(self._prefix.name_or_id(name))}"
        if self._prefix.namespace and AGENT_ID.fullmatch(name):
            self._prefix.require_own(f"the id {name}", self.api("GET", path)["name"])
        return path

    def deploy(
        self,
        spec: Mapping[str, Any] | File,
        *,
        wait: float = 0,
        allow: Sequence[str] = (),
        command: Sequence[str] = (),
        options: Sequence[str] = (),
        program: File | None = None,
    ) -> Object:
        """Creates or updates an agent from a spec, or from the path of a project.

        With a spec, it waits up to `wait` seconds until a service has settled or a job has ended, and returns the agent. An update
        that would widen access or lose data raises `DangerousChange`, unless `allow` names its dangers, such as `["public"]`.

        With a path, it runs `quorate deploy PATH OPTIONS -- COMMAND` against this client's cluster, and returns
        `{"agents": [...]}` with the command's result for each. It waits up to `wait` seconds for each agent to become healthy,
        or 15 minutes without `wait`. `program` names the `quorate` binary if that is not on the PATH. A failure raises
        `DeployFailed`, with the agent's output.
        """
        if isinstance(allow, str):
            raise TypeError('`allow` is a list of words, such as ["public"]')
        if isinstance(spec, (str, PathLike)):
            if allow:
                raise ValueError('`allow` applies only to a spec: for a path, pass a flag, as in `options=["--discard-data"]`')
            return deploy_project(self._transport, self._prefix.namespace, spec, wait, command, options, program)
        if command or options or program:
            raise ValueError("`command`, `options` and `program` apply only to the path of a project: set the spec's fields")
        spec = self._unchanged_job(self._prefix.spec(spec))
        name, deadline = spec["name"], time.monotonic() + wait
        # A dry run fills in the defaults. A read after the change might show another client's spec already.
        wanted = self._put_agent(spec, allow, dry_run=True)["agent"]["spec"] if wait else {}
        answer = self._put_agent(spec, allow)
        agent = self._deployed(name, deadline)
        change = answer.get("revision") or answer["version"]
        deployment = Deployment(change, answer.get("id", agent["id"]), wanted, self._pool_grows)
        while wait and not deployment.is_done(agent, time.monotonic()):
            if time.monotonic() >= deadline:
                raise TimeoutError(f"agent {name} is not running after {wait} s; the change continues: {agent['reason']}")
            pause(0.1)
            agent = self._deployed(name, deadline)
        return agent

    def upload_bundle(self, archive: File, *, progress: Progress | None = None) -> str:
        """Uploads a tar archive, plain or compressed with gzip or zstd, and returns its id for the `bundles` of a spec.

        Only the part that the cluster lacks is sent, so a second call resumes an interrupted upload. `progress` is called
        with the bytes that the cluster has, and the total. A bundle that no agent uses is deleted after an hour.
        """
        return upload_bundle(self._transport, archive, progress)

    def download_bundle(self, sha256: str, to: File, *, progress: Progress | None = None) -> None:
        """Downloads the archive of a bundle, and replaces the file `to` once the checksum is verified.

        Until then the data is in a `.part` file beside it, from which a second call resumes an interrupted download.
        """
        download_bundle(self._transport, sha256, to, progress)

    def _pool_grows(self) -> bool:
        try:
            return any(pool["state"] == "growing" for pool in self._all("pools"))
        except (Unavailable, OutcomeUnknown):
            # Not knowing is no reason to give the deployment up.
            return True
        except Forbidden:
            return False

    def _unchanged_job(self, spec: Mapping[str, Any]) -> Mapping[str, Any]:
        """Leaves the prefix out of a job that an earlier release deployed without it. The variable alone would run the job again."""
        if spec.get("kind") != "job" or not self._prefix.namespace:
            return spec
        without = {**spec, "env": {name: value for name, value in spec["env"].items() if name != INPUT_PREFIX}}
        with suppress(NotFound, DangerousChange):
            current = self.api("GET", f"agents/{segment(spec['name'])}")["spec"]
            if current == self._put_agent(without, dry_run=True)["agent"]["spec"]:
                return without
        return spec

    def _put_agent(self, spec: Mapping[str, Any], allow: Sequence[str] = (), **query: object) -> Any:
        path = f"agents/{segment(spec['name'])}"
        with suppress(NotFound):
            return self.api("PUT", path, dict(spec), allow=",".join(allow) or None, **query)
        try:
            return self.api("POST", "agents", dict(spec), **query)
        except QuorateError as error:
            if error.code != "already_exists":
                raise
        # Another client has created it in between.
        return self.api("PUT", path, dict(spec), allow=",".join(allow) or None, **query)

    def _deployed(self, name: str, deadline: float) -> Object:
        """Reads an agent whose spec was accepted. `NotFound` and `Unavailable` would claim that nothing was changed."""
        while True:
            try:
                return dict(self.api("GET", f"agents/{segment(name)}"))
            except NotFound as error:
                raise RolloutFailed("rollout_failed", f"agent {name} was removed before this change completed") from error
            except (Unavailable, OutcomeUnknown) as error:
                if time.monotonic() >= deadline:
                    detail = f"the spec of agent {name} was accepted, but its state cannot be read: {error.detail}"
                    raise OutcomeUnknown("outcome_unknown", detail) from error
                pause(0.1)

    def remove(self, name: str) -> None:
        """Stops an agent, and forgets it with its checkpoints."""
        self.api("DELETE", self._agent_path(name))

    def saves(self, name: str, *, replica: int | None = None) -> list[Object]:
        """The saves and other checkpoints of an agent, or of one of its replicas, oldest first."""
        return self._all(f"{self._agent_path(name)}/checkpoints", digests=False, replica=replica, limit=1000)

    def restore(self, name: str, to: SaveChoice, *, replica: int | None = None, wait: float = 900) -> Object:
        """Restarts a replica from an earlier save, and waits up to `wait` seconds until it runs. With 0, it does not wait.

        `to` is a version, a `datetime`, an age as a `timedelta`, or a text such as `"10m ago"`. A time outside the history raises
        `NotFound`, which names the nearest saves. The result has the chosen `save` and, after a wait, the version of the `replaced`
        one, whose restore undoes this. A job or a stopped replica is restored at its next start.
        """
        path, choice, deadline = self._agent_path(name), _save_choice(to), time.monotonic() + wait
        agent = self.api("GET", path)
        if replica is None and agent["spec"]["replicas"] > 1 and not str(choice).isdigit():
            raise ValueError(f"agent {name} has several replicas, each with its own files: choose one with `replica`")
        accepted = dict(self.api("POST", f"{path}/restore", {"to": choice, "replica": replica}))
        restore = Restore(accepted)
        if not wait or not restore.restarts(agent):
            return accepted
        while not restore.is_done(agent := self._deployed(agent["id"], deadline), time.monotonic()):
            if time.monotonic() >= deadline:
                raise TimeoutError(f"agent {name} is not restored after {wait} s; the restore continues: {agent['reason']}")
            pause(0.1)
        return {**accepted, "replaced": restore.replaced(self.saves(name, replica=accepted["save"]["replica"]))}

    def files(self, name: str, path: str = "", *, at: SaveChoice | None = None, replica: int | None = None) -> list[Object]:
        """The entries at and below `path` in a save. `at` chooses it as in `restore`, and defaults to the latest."""
        return self._all(f"{self._agent_path(name)}/files", path=path, at=_save_choice(at), replica=replica, limit=1000)

    def download_file(self, name: str, path: str, to: File, *, at: SaveChoice | None = None, replica: int | None = None) -> int:
        """Writes a file of a save, or a tar archive of a directory, to the file `to`. Returns the version of the save."""
        query = {"path": path, "at": _save_choice(at), "replica": replica}
        return download_file(self._transport, f"{API}{self._agent_path(name)}/files/content", query, to)

    def emergency_stop(self, reason: str, *, selector: str = "", all: bool = False, dry_run: bool = False) -> Object:
        """Pauses the agents that match `selector`, or `all` agents. It returns before their processes have stopped.

        The result has the stop's `id`. With `dry_run` nothing changes, and the result counts and names the matching agents.
        """
        self._require_confined("an emergency stop")
        body = {"selector": selector, "all": all, "reason": reason}
        result: Object = self.api("POST", "emergency-stops", body, dry_run=dry_run)
        return result

    def emergency_stops(self) -> list[Object]:
        """Returns the active emergency stops, newest first."""
        return self._all("emergency-stops")

    def resume_emergency_stop(self, id: str) -> int:
        """Resumes the agents that an emergency stop paused, and returns their number."""
        self._require_confined("an emergency stop")
        return int(self.api("POST", f"emergency-stops/{segment(id)}/resume")["resumed"])

    def namespaces(self) -> list[Object]:
        """Returns the namespaces that the token covers, with their `spec` and `usage`."""
        return self._all("namespaces")

    def namespace(self, name: str) -> Object:
        """Returns a namespace, with the objects that it `captures`."""
        return dict(self.api("GET", f"namespaces/{segment(name)}"))

    def put_namespace(self, name: str, spec: Mapping[str, Any] | None = None) -> None:
        """Creates a namespace, or replaces all its settings. A `spec` is, for example, `{"quota": {"agents": 20}}`."""
        self.api("PUT", f"namespaces/{segment(name)}", dict(spec or {}))

    def delete_namespace(self, name: str) -> None:
        """Deletes a namespace that no token names. Its objects stay."""
        self.api("DELETE", f"namespaces/{segment(name)}")

    def create_token(
        self, name: str, role: str, *, namespaces: Sequence[str] = (), logs: bool = False, expires_in_seconds: int | None = None
    ) -> Object:
        """Creates an API token, and returns its `id` and its `token`, which cannot be read again.

        It is limited to `namespaces` if any are given; the client's own namespace has no effect. `logs` lets a viewer read logs.
        """
        if isinstance(namespaces, str):
            raise TypeError('`namespaces` is a list of names, such as ["shop"]')
        scope = {"namespaces": list(namespaces), "logs": logs}
        return dict(self.api("POST", "tokens", {"name": name, "role": role, "expires_in_seconds": expires_in_seconds, **scope}))

    def revoke_token(self, name: str) -> None:
        """Revokes an API token, by name or id."""
        self.api("DELETE", f"tokens/{segment(name)}")

    def put_config(self, name: str, value: str | bytes) -> None:
        """Makes a config, or gives it another value."""
        self.api("PUT", f"configs/{segment(self._prefix.name(name))}", value.encode() if isinstance(value, str) else value)

    def put_secret(self, name: str, value: str | bytes) -> None:
        """Makes a secret, or gives it another value."""
        self.api("PUT", f"secrets/{segment(self._prefix.name(name))}", value.encode() if isinstance(value, str) else value)

    def logs(
        self,
        name: str,
        *,
        replica: int | None = None,
        follow: bool = False,
        previous: bool = False,
        tail: int | None = None,
    ) -> Stream[Object]:
        """The lines that a replica has printed, each with `at`, `source` and `text`."""
        query = {"replica": replica, "follow": follow, "previous": previous, "tail": tail}
        return Stream(self._transport, Call("GET", f"{API}{self._agent_path(name)}/logs", query), dict)

    def events(self, *, kind: str | None = None, object: str | None = None, after: str | None = None) -> Stream[Object]:
        """The cluster's events from now on, or those `after` an id. Each comes once, and none is left out."""
        prefix = self._prefix if kind is None or kind in NAMESPACED_KINDS else Prefix()
        object = object and prefix.name_or_id(object)
        query = {"watch": True, "kind": kind, "object": object, "after": after, "namespace": prefix.namespace}
        return Stream(self._transport, Call("GET", API + "events", query), dict)

    def watch(self, topics: str) -> Stream[Message]:
        """The messages on some topics from now on. It misses what is sent while it changes managers; an inbox does not."""
        return Stream(self._transport, Call("GET", HUB + "watch", {"topic": self._prefix.topic(topics)}), Message.of)

    def inbox(self, name: str, *, subscribe: Sequence[str] | None = None, mailbox: Mapping[str, int] | None = None) -> Inbox:
        """Makes an inbox, or gives it these subscriptions and these fields of `mailbox`. What is not given stays as it is."""
        mailboxes, name = self.mailboxes(name), self._prefix.name(name)
        known: Object = next((one for one in mailboxes if one["address"] == f"inbox:{name}"), {})
        topics = known.get("subscriptions", []) if subscribe is None else [self._prefix.topic(one) for one in subscribe]
        policy = {**known.get("policy", {}), **(mailbox or {})}
        self.api("PUT", f"hub/inboxes/{segment(name)}", {"subscribe": topics, "mailbox": policy})
        return Inbox(self._transport, name, self._prefix)

    def keys(self, name: str, *, prefix: str = "", limit: int | None = None) -> list[Object]:
        """The keys of an agent that start with `prefix`, in order and without their states: all, or the first `limit`."""
        if limit is not None and limit < 1:
            raise ValueError("`limit` must be at least 1: omit it to list all keys")
        page = min(limit or KEYS_PAGE, KEYS_PAGE)
        return self._all(f"{self._agent_path(name)}/keys", limit, prefix=prefix or None, limit=page)

    def read_state(self, address: str) -> Object:
        """The `state`, `version`, `timers` and first waiting `messages` of a key (`x@alice`) or a replica (`x/2`)."""
        return dict(self._transport.call(_state_call("GET", self._prefix.address(address))).json())

    def put_state(self, address: str, state: object, *, if_version: int | None = None) -> int:
        """Replaces or creates the state of a key or a replica, and returns its new version. Its timers stay."""
        call = _state_call("PUT", self._prefix.address(address), if_version, encode({"state": state}))
        return int(self._transport.call(call).json()["version"])

    def delete_state(self, address: str, *, if_version: int | None = None) -> None:
        """Deletes the state and the timers of a key or a replica. Waiting messages stay."""
        self._transport.call(_state_call("DELETE", self._prefix.address(address), if_version))

    def mailboxes(self, name: str | None = None) -> list[Object]:
        """What waits in each mailbox, or in those of one agent or inbox."""
        return self._all("hub/mailboxes", name=name and self._prefix.name(name), namespace=self._prefix.namespace)

    def purge_mailbox(self, address: str) -> int:
        """Drops the messages that wait for `x` and its replicas, for `x/2`, or for `inbox:x`. Returns their number."""
        return int(self.api("POST", "hub/mailboxes/purge", {"address": self._prefix.address(address)})["count"])

    def stats(self) -> Object:
        """What the hub of the whole cluster holds."""
        return dict(self.api("GET", "hub/stats"))

    def dead_letters(self, name: str | None = None) -> list[Object]:
        """The dead letters, or those of one agent or inbox, the oldest first. `Message.of` reads their `message`."""
        return self._all("hub/dead-letters", name=name and self._prefix.name(name), namespace=self._prefix.namespace)

    def resend_dead_letters(self, *numbers: int, all: bool = False, name: str | None = None) -> int:
        """Sends dead letters again: those with these numbers, or `all`, or all of one `name`. Gives how many it were."""
        return self._change_dead_letters("resend", numbers, all, name)

    def purge_dead_letters(self, *numbers: int, all: bool = False, name: str | None = None) -> int:
        """Removes dead letters for good. They are named as for `resend_dead_letters`."""
        return self._change_dead_letters("purge", numbers, all, name)

    def _change_dead_letters(self, verb: str, numbers: Sequence[int], all: bool, name: str | None) -> int:
        if all and name is None:
            self._require_confined("`all` without `name`")
        for number in numbers if self._prefix.namespace else ():
            # The call below skips a number that does not exist.
            with suppress(NotFound):
                self._prefix.require_own(f"dead letter {number}", self.api("GET", f"hub/dead-letters/{number}")["mailbox"])
        name = name and self._prefix.name(name)
        return int(self.api("POST", f"hub/dead-letters/{verb}", {"numbers": numbers, "all": all, "name": name})["count"])
