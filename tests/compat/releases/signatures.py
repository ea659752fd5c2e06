"""Finds public Rust items that were removed or have another type. cargo-semver-checks does not compare types.

It compares the types of fields, parameters, results, constants and type aliases in two files of rustdoc JSON. Lifetimes and
the bounds of named type parameters are ignored.
"""

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

Item = dict[str, Any]

# Renamed types that appear in public signatures and have no alias, by the private path of their definition in a release.
# No program could name those of `cli`. The public path of `Digest` is among the exceptions of 0d13ebb.
RENAMED = {
    "quorate::cli::agent::Verb": "AgentCommand",
    "quorate::cli::cluster::Verb": "ClusterCommand",
    "quorate::cli::completion::Asked": "CompletionArgs",
    "quorate::cli::config::Verb": "ConfigCommand",
    "quorate::cli::confirm::Sure": "ConfirmArgs",
    "quorate::cli::container::Verb": "ContainerCommand",
    "quorate::cli::discovery::Verb": "DiscoveryCommand",
    "quorate::cli::engine::Verb": "EngineCommand",
    "quorate::cli::events::Asked": "EventsArgs",
    "quorate::cli::hub::Verb": "HubCommand",
    "quorate::cli::login::Asked": "LoginArgs",
    "quorate::cli::login::Verb": "ContextCommand",
    "quorate::cli::migration::Verb": "MigrationCommand",
    "quorate::cli::pool::Verb": "PoolCommand",
    "quorate::cli::secret::Verb": "SecretCommand",
    "quorate::cli::token::Verb": "TokenCommand",
    "quorate::cli::version::Asked": "VersionArgs",
    "quorate::consensus::handle::Digest": "HeartbeatBatch",
}


def variant_of(value: Item) -> tuple[str, Any]:
    """Splits the JSON of a Rust enum into the variant's name and its content."""
    return next(iter(value.items()))


class Crate:
    """The public items of a crate by path. A path of a plain type alias leads to the type that it stands for."""

    def __init__(self, rustdoc: Path) -> None:
        document = json.loads(rustdoc.read_text())
        self._index: dict[int, Item] = {item["id"]: item for item in document["index"].values()}
        paths = {int(key): summary["path"] for key, summary in document["paths"].items()}
        self._names = {key: RENAMED.get("::".join(path), path[-1]) for key, path in paths.items()}
        self.items = dict(self._exports(self._index[document["root"]], ""))

    def _exports(self, module: Item, prefix: str) -> Iterator[tuple[str, Item]]:
        for item in (self._index[one] for one in module["inner"]["module"]["items"]):
            if item["visibility"] != "public" or "doc(hidden)" in str(item["attrs"]) and not item["deprecation"]:
                continue
            name, use = item["name"], item["inner"].get("use")
            if use:
                if use["id"] not in self._index:
                    continue
                name, item = use["name"], self._index[use["id"]]
            if "module" in item["inner"]:
                yield from self._exports(item, prefix if use and use["is_glob"] else f"{prefix}{name}::")
            else:
                yield prefix + name, self._behind_alias(item)

    def _behind_alias(self, item: Item) -> Item:
        path = item["inner"].get("type_alias", {}).get("type", {}).get("resolved_path")
        if path and path["id"] in self._index and not path["args"]:
            return self._behind_alias(self._index[path["id"]])
        return item

    def use_names_of(self, newer: "Crate") -> None:
        """Calls each type by its name in a newer crate, so that a rename with an alias is not a change."""
        for path in sorted(self.items.keys() & newer.items.keys()):
            self._names[self.items[path]["id"]] = newer.items[path]["name"]

    def signatures(self, path: str, item: Item) -> Iterator[tuple[str, str]]:
        """Yields the path and the type of an item, and of each of its members."""
        kind, inner = variant_of(item["inner"])
        if kind == "function":
            # The parentheses tell a method from a field of the same name.
            yield f"{path}()", ("async " if inner["header"]["is_async"] else "") + self._function(inner["sig"])
        elif kind == "struct_field":
            yield path, self._type(inner)
        elif kind in ("constant", "assoc_const") and "array" in inner["type"]:
            # A list such as `ObjectKind::ALL` grows with each added variant.
            yield path, f"[{self._type(inner['type']['array']['type'])}; _]"
        elif kind in ("constant", "assoc_const", "static", "type_alias"):
            yield path, self._type(inner["type"])
        elif kind in ("struct", "enum", "variant", "trait"):
            yield path, kind
            for member in self._members(inner):
                # Only the fields of a struct can be private here.
                if kind != "struct" or member["visibility"] == "public":
                    yield from self.signatures(f"{path}::{member['name']}", member)

    def _members(self, inner: Item) -> list[Item]:
        members = [*inner.get("variants", []), *inner.get("items", [])]
        if isinstance(inner.get("kind"), dict):
            shape, fields = variant_of(inner["kind"])
            members += fields if shape == "tuple" else fields["fields"]
        for block in (self._index[one]["inner"]["impl"] for one in inner.get("impls", [])):
            if block["trait"] is None:
                members += [one for one in block["items"] if self._index[one]["visibility"] == "public"]
        return [self._index[member] for member in members if member in self._index]

    def _function(self, signature: Item) -> str:
        inputs = ", ".join(self._type(type_) for _, type_ in signature["inputs"])
        return f"fn({inputs})" + (f" -> {self._type(signature['output'])}" if signature["output"] else "")

    def _type(self, type_: Item | str) -> str:
        if isinstance(type_, str):
            return "_"
        kind, inner = variant_of(type_)
        match kind:
            case "resolved_path":
                return self._path(inner)
            case "borrowed_ref" | "raw_pointer":
                pointer = "&" if kind == "borrowed_ref" else "*"
                return f"{pointer}{'mut ' if inner['is_mutable'] else ''}{self._type(inner['type'])}"
            case "tuple":
                return f"({', '.join(map(self._type, inner))})"
            case "slice":
                return f"[{self._type(inner)}]"
            case "array":
                return f"[{self._type(inner['type'])}; {inner['len']}]"
            case "impl_trait":
                return "impl " + " + ".join(self._path(one["trait_bound"]["trait"]) for one in inner if "trait_bound" in one)
            case "dyn_trait":
                return "dyn " + " + ".join(self._path(one["trait"]) for one in inner["traits"])
            case "function_pointer":
                return self._function(inner["sig"])
            case "qualified_path":
                return f"{self._type(inner['self_type'])}::{inner['name']}"
            case _:
                return str(inner)

    def _path(self, path: Item) -> str:
        alias = self._index.get(path["id"], {}).get("inner", {}).get("type_alias")
        if alias and not alias["generics"]["params"]:
            return self._type(alias["type"])
        name: str = self._names.get(path["id"], path["path"].rpartition("::")[2])
        if not isinstance(path["args"], dict):
            return name
        kind, args = variant_of(path["args"])
        if kind == "parenthesized":
            return name + self._function({"inputs": enumerate(args["inputs"]), "output": args["output"]}).removeprefix("fn")
        types = [self._type(one["type"]) for one in args["args"] if "type" in one]
        equal = [one for one in args["constraints"] if "type" in one["binding"].get("equality", {})]
        types += [f"{one['name']} = {self._type(one['binding']['equality']['type'])}" for one in equal]
        return f"{name}<{', '.join(types)}>" if types else name


def changes(baseline: Path, current: Path) -> dict[str, str]:
    """Returns what was removed or has another type, by its path in the baseline. Members of a removed item are left out."""
    old, new = Crate(baseline), Crate(current)
    old.use_names_of(new)
    found = {}
    for path, item in old.items.items():
        now = dict(new.signatures(path, new.items[path])) if path in new.items else {}
        for member, before in old.signatures(path, item):
            if member in now:
                if now[member] != before:
                    found[member] = f"was `{before}`, is `{now[member]}`"
            elif member in (path, f"{path}()") or member.rpartition("::")[0] in now:
                found[member] = "was removed"
    return found
