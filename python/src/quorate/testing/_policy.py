"""The syntax of addresses, and the fields of a spec that decide what an agent may do."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from fnmatch import fnmatchcase

from .._errors import Invalid
from .._message import covers

NAME = r"[a-z0-9]([a-z0-9._-]{0,61}[a-z0-9])?"
TOKEN = r"[A-Za-z0-9_-]+"
AGENT = rf"(agent:)?{NAME}(/([1-9][0-9]{{0,2}}|1000)|@[\s\S]+)?"
ADDRESS = rf"{AGENT}|(inbox|container):{NAME}|topic:({TOKEN}\.){{0,7}}{TOKEN}|reply:[0-9]+"
TOPICS = rf"(({TOKEN}|\*)\.){{0,7}}({TOKEN}|\*|>)"


def unsupported(what: str) -> NotImplementedError:
    return NotImplementedError(f"quorate.testing does not simulate {what}: use a mock, or test with `quorate dev`")


def invalid(detail: str) -> Invalid:
    return Invalid("invalid_request", detail)


def check(text: str, pattern: str, what: str) -> str:
    """Returns `text` if it matches `pattern`."""
    if not re.fullmatch(pattern, text):
        raise Invalid("invalid_request", f"`{text}` is not {what}")
    return text


def check_topics(topics: Sequence[str]) -> set[str]:
    if isinstance(topics, str):
        raise TypeError(f'subscriptions are a list, such as ["{topics}"]')
    return {check(one, TOPICS, "a topic pattern: use up to 8 tokens, `*` for any one, and a final `>`") for one in topics}


def check_keys(given: Mapping[str, object], known: Sequence[str], field: str) -> None:
    if unknown := sorted(set(given) - set(known)):
        raise Invalid("invalid_request", f"`{field}` has no field `{unknown[0]}`: use {', '.join(known)}")


def split(address: str) -> tuple[str, str]:
    """The kind of an address or address pattern, and the rest of it."""
    if address == "all":
        return "all", ""
    if "@" in address:
        return "agent", address.removeprefix("agent:")
    kind, _, rest = address.rpartition(":")
    return kind or "agent", rest


def _prefix(name: str) -> str:
    return re.split("[-.]", name)[0]


def _allows(pattern: str, name: str, key: str) -> bool:
    names, _, keys = pattern.partition("@")
    has_key = not keys or key == keys or bool(key and keys.endswith("*") and key.startswith(keys[:-1]))
    return has_key and fnmatchcase(name, names)


@dataclass(frozen=True)
class Policy:
    """The permissions of an agent."""

    name: str
    subscribe: set[str]
    allow: Mapping[str, Sequence[str]]
    configs: Sequence[str]
    secrets: Sequence[str]

    def may_send(self, address: str) -> bool:
        kind, target = split(address)
        allowed = [pattern for of, pattern in map(split, self.allow.get("send", ())) if of == kind]
        if kind == "topic":
            is_own = target.partition(".")[0] == _prefix(self.name)
            return is_own or any(covers(pattern, target) for pattern in (*allowed, *self.subscribe))
        name, _, key = target.partition("@")
        name = name.partition("/")[0]
        is_own = kind == "reply" or (kind == "agent" and _prefix(name) == _prefix(self.name))
        return is_own or any(_allows(pattern, name, key) for pattern in allowed)

    def may_read(self, topics: str) -> bool:
        is_own = topics.partition(".")[0] == _prefix(self.name) != "cluster"
        return is_own or any(covers(pattern, topics) for pattern in (*self.allow.get("read", ()), *self.subscribe))
