"""Merges the rustdoc JSON of a crate and of the member crates behind it, as if that crate defined all their items.

Rustdoc describes an item of another crate only by its kind and the path of its definition. Neither `signatures` nor
cargo-semver-checks follows such a reference: https://github.com/obi1kenobi/cargo-semver-checks/issues/638

The root modules of the members are not attached to the merged crate, so their items are public only through its re-exports.
"""

import json
from collections.abc import Callable, Hashable, Sequence
from functools import partial
from pathlib import Path
from typing import Any

from harness import require

Item = dict[str, Any]

# A number under one of these keys, alone or in a list, is the id of an item. The crate `rustdoc-types` defines the format.
ID_KEYS = {"id", "parent", "items", "fields", "tuple", "variants", "impls", "implementations"}


def renumbered(value: Any, new_id: Callable[[int], int], key: str = "") -> Any:
    if isinstance(value, dict):
        return {name: renumbered(one, new_id, name) for name, one in value.items()}
    if isinstance(value, list):
        return [renumbered(one, new_id, key) for one in value]
    return new_id(value) if key in ID_KEYS and isinstance(value, int) else value


def definition(summary: Item) -> Hashable:
    """Identifies an item across crates. The kind tells a module from a function or a macro of the same name."""
    return summary["kind"], *summary["path"]


class Workspace:
    """The items of several crates under common ids. All members have the crate id 0, and the name of the first one."""

    def __init__(self, documents: dict[str, Item]) -> None:
        self._documents = documents
        self._name = next(iter(documents))
        self._definitions = {
            definition(summary): (name, int(old))
            for name, document in documents.items()
            for old, summary in document["paths"].items()
            if summary["crate_id"] == 0
        }
        self._ids: dict[Hashable, int] = {}
        self._index: dict[int, Item] = {}
        self._paths: dict[int, Item] = {}
        self._crate_ids: dict[str, int] = {}
        self._external_crates: dict[int, Item] = {}

    def merged(self) -> Item:
        for name in self._documents:
            self._add(name)
        for item in self._index.values():
            if "impl" in item["inner"]:
                self._attach(item)
        first = self._documents[self._name]
        root = self._id(self._name, first["root"])
        return first | {"root": root, "index": self._index, "paths": self._paths, "external_crates": self._external_crates}

    def _id(self, name: str, old: int) -> int:
        key: Hashable = (name, old)
        summary = self._documents[name]["paths"].get(str(old))
        if summary and summary["crate_id"] != 0:
            key = self._definitions.get(definition(summary), definition(summary))
        return self._ids.setdefault(key, len(self._ids))

    def _crate_id(self, name: str, old: int) -> int:
        crate = self._documents[name]["external_crates"].get(str(old))
        if crate is None or crate["name"] in self._documents:
            return 0
        new = self._crate_ids.setdefault(crate["name"], len(self._crate_ids) + 1)
        self._external_crates[new] = crate
        return new

    def _add(self, name: str) -> None:
        document, new_id = self._documents[name], partial(self._id, name)
        for old, summary in document["paths"].items():
            crate_id = self._crate_id(name, summary["crate_id"])
            path = summary["path"] if crate_id else [self._name, *summary["path"][1:]]
            self._paths[new_id(int(old))] = summary | {"crate_id": crate_id, "path": path}
        for item in document["index"].values():
            if use := item["inner"].get("use"):
                self._require_definition(document["paths"].get(str(use["id"])))
            # No check reads the links in the documentation.
            new = renumbered(item, new_id) | {"crate_id": self._crate_id(name, item["crate_id"]), "links": {}}
            if item["crate_id"] == 0 or new["id"] not in self._index:
                self._index[new["id"]] = new
        self._index[new_id(document["root"])]["inner"]["module"]["is_crate"] = name == self._name

    def _require_definition(self, summary: Item | None) -> None:
        """An unresolved re-export in a release would hide its items from the checks."""
        if summary and summary["path"][0] in self._documents:
            path = "::".join(summary["path"])
            require(definition(summary) in self._definitions, f"{path} is re-exported, but its crate's rustdoc JSON lacks it")

    def _attach(self, item: Item) -> None:
        """Lists an impl with its type and its trait, whose crates do not know the impls in the crates above them."""
        block = item["inner"]["impl"]
        for path, key in ((block["for"].get("resolved_path"), "impls"), (block["trait"], "implementations")):
            if path and path["id"] in self._index and not block["blanket_impl"]:
                (owner,) = self._index[path["id"]]["inner"].values()
                if key in owner and item["id"] not in owner[key]:
                    owner[key].append(item["id"])


def load(rustdoc: Path) -> Item:
    """Reads a document without the blanket impls of other libraries' traits, such as `impl<T> Any for T`.

    Rustdoc repeats them for every type, so they are most of the document. They follow from the impls that the checks compare.
    """
    document: Item = json.loads(rustdoc.read_text())

    def is_needed(item: Item) -> bool:
        block = item["inner"].get("impl")
        trait = block and block["blanket_impl"] and document["paths"].get(str(block["trait"]["id"]))
        return not trait or trait["path"][0].startswith("quorate")

    index = document["index"] = {key: item for key, item in document["index"].items() if is_needed(item)}
    for item in index.values():
        for kind, key in (("struct", "impls"), ("enum", "impls"), ("union", "impls"), ("trait", "implementations")):
            if owner := item["inner"].get(kind):
                owner[key] = [one for one in owner[key] if str(one) in index]
    return document


def merge(rustdocs: Sequence[Path], output: Path) -> None:
    """Writes the merged document. Each file is named after its crate, and the first crate re-exports the others."""
    workspace = Workspace({rustdoc.stem: load(rustdoc) for rustdoc in rustdocs})
    output.write_text(json.dumps(workspace.merged()))
