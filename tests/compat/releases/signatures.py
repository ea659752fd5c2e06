"""Finds public Rust items that were removed or have another type. cargo-semver-checks does not compare types.

It compares the types of fields, parameters, results, constants and type aliases in two files of rustdoc JSON, and the trait
impls, of which cargo-semver-checks compares only derived and automatic ones. Lifetimes and the bounds of named type parameters
are ignored. An item that is `#[doc(hidden)]` is not public, unless it is also deprecated.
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


def is_hidden(item: Item) -> bool:
    return "doc(hidden)" in str(item["attrs"]) and not item["deprecation"]


def mentioned(value: Any) -> Iterator[int]:
    """Yields the ids of the types and traits that the JSON of a type names, outermost first."""
    if isinstance(value, dict):
        if "id" in value:
            yield value["id"]
        value = list(value.values())
    if isinstance(value, list):
        for one in value:
            yield from mentioned(one)


class Crate:
    """The public items of a crate by path. A path of a plain type alias leads to the type that it stands for."""

    def __init__(self, rustdoc: Path) -> None:
        document = json.loads(rustdoc.read_text())
        self._index: dict[int, Item] = {item["id"]: item for item in document["index"].values()}
        paths = {int(key): summary["path"] for key, summary in document["paths"].items()}
        self._names = {key: RENAMED.get("::".join(path), path[-1]) for key, path in paths.items()}
        self.items = dict(self._exports(self._index[document["root"]], ""))
        self._trait_impls = self._public_trait_impls()

    def _exports(self, module: Item, prefix: str) -> Iterator[tuple[str, Item]]:
        for item in (self._index[one] for one in module["inner"]["module"]["items"]):
            if item["visibility"] != "public" or is_hidden(item):
                continue
            name, use = item["name"], item["inner"].get("use")
            if use:
                # The re-export of a dependency's item stands for that item, which the document does not describe.
                name, item = use["name"], self._index.get(use["id"], item)
                if is_hidden(item):
                    continue
            if "module" in item["inner"]:
                yield from self._exports(item, prefix if use and use["is_glob"] else f"{prefix}{name}::")
            else:
                yield prefix + name, self._behind_alias(item)

    def _behind_alias(self, item: Item) -> Item:
        path = item["inner"].get("type_alias", {}).get("type", {}).get("resolved_path")
        if path and path["id"] in self._index and not path["args"]:
            return self._behind_alias(self._index[path["id"]])
        return item

    def _public_trait_impls(self) -> dict[int, list[Item]]:
        """Groups the impls that name only public items by the first of them, which is their type unless that is foreign."""
        public = {item["id"] for item in self.items.values()}
        impls: dict[int, list[Item]] = {}
        for item in self._index.values():
            block = item["inner"].get("impl")
            if not block or not block["trait"] or block["is_synthetic"] or block["blanket_impl"] or is_hidden(item):
                continue
            named = [self._index[one] for one in mentioned([block["for"], block["trait"]]) if one in self._index]
            local = [self._behind_alias(one) for one in named if one["crate_id"] == 0]
            # A private alias does not make an impl private.
            local_ids = [one["id"] for one in local if one["id"] in public or "type_alias" not in one["inner"]]
            if local_ids and public.issuperset(local_ids):
                impls.setdefault(local_ids[0], []).append(block)
        return impls

    def use_names_of(self, newer: "Crate") -> None:
        """Calls each type by its name in a newer crate, so that a rename with an alias is not a change."""
        for path in sorted(self.items.keys() & newer.items.keys()):
            self._names[self.items[path]["id"]] = newer.items[path]["name"]

    def signatures(self, path: str, item: Item) -> Iterator[tuple[str, str]]:
        """Yields the path and the type of an item, and of each of its members."""
        kind, inner = variant_of(item["inner"])
        for block in self._trait_impls.get(item["id"], []):
            yield f"{path}::<impl {self._path(block['trait'])} for {self._type(block['for'])}>", self._associated_types(block)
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
        elif kind == "use":
            yield path, self._names.get(inner["id"], inner["source"])
        elif kind == "macro":
            yield f"{path}!", kind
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
        for item in (self._index[one] for one in inner.get("impls", [])):
            block = item["inner"]["impl"]
            if block["trait"] is None and not is_hidden(item):
                members += [one for one in block["items"] if self._index[one]["visibility"] == "public"]
        return [self._index[member] for member in members if member in self._index and not is_hidden(self._index[member])]

    def _associated_types(self, block: Item) -> str:
        types = {item["name"]: item["inner"].get("assoc_type") for item in (self._index[one] for one in block["items"])}
        return ", ".join(f"{name} = {self._type(one['type'])}" for name, one in sorted(types.items()) if one)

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


def parent(member: str) -> str:
    """Returns the path of the item to which a member or a trait impl belongs."""
    return member.partition("::<")[0] if "::<" in member else member.rpartition("::")[0]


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
            elif member in (path, f"{path}()", f"{path}!") or parent(member) in now:
                found[member] = "was removed or hidden"
    return found
