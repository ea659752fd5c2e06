"""Public names and signatures of the Python package."""

import ast
import dataclasses
import importlib
import inspect
import re
import sys
import textwrap
from collections.abc import Callable, Iterator
from typing import Any

from .release import Entries, Release

Pairs = Iterator[tuple[str, str]]


def annotation(value: object) -> str:
    """The package's annotations are strings, which read the same in every version of Python."""
    return value if isinstance(value, str) else "unannotated"


def function(name: str, callee: Callable[..., Any]) -> Pairs:
    """A parameter may be added if it has a default and moves no positional one."""
    signature = inspect.signature(callee)
    form = "async function" if inspect.iscoroutinefunction(callee) else "function"
    yield name, f"{form} -> {annotation(signature.return_annotation)}"
    required = []
    parameters = [one for one in signature.parameters.values() if one.name != "self"]
    for at, one in enumerate(parameters, 1):
        positional = one.kind in (one.POSITIONAL_ONLY, one.POSITIONAL_OR_KEYWORD)
        place = f"position {at}" if positional else one.kind.name.lower()
        if unpacked := re.fullmatch(r"Unpack\[(\w+)\]", annotation(one.annotation)):
            options = inspect.unwrap(callee).__globals__[unpacked[1]]
            for key, kind in options.__annotations__.items():
                yield f"{name}({key})", f"keyword_only: {kind.__forward_arg__}"
            continue
        yield f"{name}({one.name})", f"{place}: {annotation(one.annotation)}"
        if one.default is one.empty and one.kind not in (one.VAR_POSITIONAL, one.VAR_KEYWORD):
            required.append(one.name)
    yield f"{name} requires", " ".join(required) or "nothing"


def attributes(owner: type) -> Iterator[str]:
    """The attributes that the methods of a class assign."""
    for node in ast.walk(ast.parse(textwrap.dedent(inspect.getsource(owner)))):
        match node:
            case ast.Attribute(value=ast.Name(id="self"), ctx=ast.Store(), attr=name):
                yield name


def members(name: str, cls: type) -> Pairs:
    yield name, "class"
    for base in cls.__mro__[1:-1]:
        if not base.__name__.startswith("_"):
            yield f"{name} is a {base.__name__}", "base"
    protocols = ["init", "call", "enter", "exit", "aenter", "aexit", "iter", "next", "aiter", "anext"]
    dunders = {f"__{protocol}__" for protocol in protocols}
    for owner in reversed(cls.__mro__):
        if not owner.__module__.startswith("quorate"):
            continue
        found: dict[str, Any] = dict.fromkeys(attributes(owner)) | dict(vars(owner))
        fields = inspect.get_annotations(owner)
        for member, value in (dict.fromkeys(fields) | found).items():
            entry = f"{name}.{member}"
            if member.startswith("_") and member not in dunders:
                continue
            if member in fields:
                yield entry, f"attribute: {annotation(fields[member])}"
            elif isinstance(value, property) and value.fget:
                yield entry, f"attribute: {annotation(value.fget.__annotations__.get('return'))}"
            elif member == "__init__" and dataclasses.is_dataclass(owner):
                # The annotations of a generated method differ between versions of Python.
                for at, field in enumerate(dataclasses.fields(owner), 1):
                    yield f"{entry}({field.name})", f"position {at}"
            elif inspect.isroutine(value):
                yield from function(entry, getattr(owner, member))
            else:
                yield entry, "attribute"


def names_and_signatures(release: Release) -> Entries:
    sys.path.insert(0, str(release.source / "python/src"))
    entries: Entries = {}
    for module, prefix in (("quorate", ""), ("quorate.testing", "testing.")):
        package = importlib.import_module(module)
        for name in package.__all__:
            value = getattr(package, name)
            if inspect.isclass(value):
                entries.update(members(prefix + name, value))
            elif callable(value):
                entries.update(function(prefix + name, value))
            else:
                entries[prefix + name] = type(value).__name__
    return entries
