"""The prefix that a namespace adds to names. The rule is that of the command line, in docs/reference/cli-conventions.md."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any

NAMESPACE = re.compile("[a-z0-9]([a-z0-9_]{0,30}[a-z0-9])?")
# The last of the 13 digits has only four bits.
AGENT_ID = re.compile("a-[a-z2-7]{12}[acegikmoqsuwy246]")
# Tells the runner the prefix, so that the program can use its names without it: for files, and in the local API.
INPUT_PREFIX = "QUORATE_INPUT_PREFIX"
# The fields of a spec that name an object. `*` stands for each entry of a list or a map.
NAMES = (
    "name secrets.*.name configs.*.name affinity.*.agent anti_affinity.*.agent depends_on.*.agent expose.signature.secret "
    "expose.signature.verify_token allow.call.* links.*.agent container.project container.secrets.* container.networks.*"
)
TOPICS = "subscribe.* allow.read.*"


@dataclass(frozen=True)
class Prefix:
    """Adds a namespace's prefix to names that lack it. A leading `/` marks a full name, and is removed."""

    namespace: str | None = None

    def __post_init__(self) -> None:
        if self.namespace is not None and not NAMESPACE.fullmatch(self.namespace):
            raise ValueError(
                f"`{self.namespace}` is not a namespace name: use 1 to 32 characters of a-z, 0-9 and `_`, "
                "starting and ending with a letter or digit"
            )

    def _add(self, text: str, separator: str) -> str:
        if text.startswith("/"):
            return text[1:]
        if not self.namespace or not text or re.split("[-.]", text)[0] == self.namespace:
            return text
        return self.namespace + separator + text

    def name(self, name: str) -> str:
        """`web` becomes `staging-web`."""
        return self._add(name, "-")

    def name_or_id(self, text: str) -> str:
        """As `name`, where an agent's id is accepted too."""
        return text if AGENT_ID.fullmatch(text) else self.name(text)

    def topic(self, topic: str) -> str:
        """`orders.>` becomes `staging.orders.>`. The cluster's own topics stay."""
        return topic if topic.partition(".")[0] == "cluster" else self._add(topic, ".")

    def address(self, address: str) -> str:
        """An address or a pattern of addresses."""
        if address.startswith("/"):
            return address[1:]
        # A key may contain any character.
        head, at, key = address.partition("@")
        kind, colon, rest = head.rpartition(":")
        if address == "all" or kind not in ("", "agent", "inbox", "topic"):
            return address
        name, slash, replica = rest.partition("/")
        return kind + colon + (self.topic(name) if kind == "topic" else self.name(name)) + slash + replica + at + key

    def require_own(self, what: str, owner: str) -> None:
        """Rejects an id or a number whose `owner`, a name or an address, is in another namespace."""
        if self.address(owner) != owner:
            raise ValueError(f'{what} ({owner}) is not in namespace {self.namespace}: use a client with `namespace=""`')

    def spec(self, spec: Mapping[str, Any]) -> dict[str, Any]:
        """Returns a copy of a spec, with the prefix on its name and its references."""
        whole = dict(spec)
        for paths, rule in ((NAMES, self.name), (TOPICS, self.topic), ("allow.send.*", self.address)):
            for path in paths.split():
                whole = _rewritten(whole, path.split("."), rule)
        container = whole.get("container")
        if isinstance(container, dict) and container.get("mounts"):
            # The other volumes belong to the project, and a host path is not a name.
            container["mounts"] = [
                _rewritten(mount, ["source"], self.name) if mount.get("kind") in ("named", "external") else mount
                for mount in container["mounts"]
            ]
        inputs = [one for field in ("secrets", "configs") for one in whole.get(field) or () if isinstance(one, Mapping)]
        start = f"{self.namespace}-"
        if self.namespace:
            whole["env"] = {INPUT_PREFIX: start, **(whole.get("env") or {})}
            if any(not one.get("env") and str(one.get("name")).startswith(start) for one in inputs):
                whole["env"][INPUT_PREFIX] = start
        return whole


def _rewritten(value: Any, path: list[str], rule: Callable[[str], str]) -> Any:
    """Values of another type are left for the manager to reject."""
    if not path:
        return rule(value) if isinstance(value, str) else value
    if isinstance(value, Mapping):
        return {key: _rewritten(one, path[1:], rule) if path[0] in ("*", key) else one for key, one in value.items()}
    if isinstance(value, (list, tuple)) and path[0] == "*":
        return [_rewritten(one, path[1:], rule) for one in value]
    return value
