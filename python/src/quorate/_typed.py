"""Converts between JSON and typed values: dataclasses, `TypedDict`s, collections, unions, literals, enums and dates."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import MISSING, fields, is_dataclass
from datetime import date, datetime
from enum import Enum
from functools import lru_cache
from types import NoneType, UnionType
from typing import Any, Literal, NewType, Union, get_args, get_origin, get_type_hints, is_typeddict

_hints = lru_cache(maxsize=1024)(get_type_hints)


def dump(value: object) -> Any:
    """Returns a copy that consists of JSON values. A value of an unknown type is kept, and fails when it is encoded."""
    if isinstance(value, Enum):
        return dump(value.value)
    if isinstance(value, (str, int, float, NoneType)):
        return value
    if isinstance(value, Mapping):
        return {str(dump(key)): dump(item) for key, item in value.items()}
    if isinstance(value, (list, tuple)):
        return [dump(item) for item in value]
    if isinstance(value, (set, frozenset)):
        return sorted(map(dump, value), key=json.dumps)
    if is_dataclass(value):
        return {field.name: dump(getattr(value, field.name)) for field in fields(value)}
    return value.isoformat() if isinstance(value, date) else value


def load(kind: Any, value: Any, path: str = "state") -> Any:
    """Builds a value of type `kind` from JSON. Raises `TypeError` with the path of the first part that does not fit."""
    origin, arguments = get_origin(kind) or kind, get_args(kind)
    if kind in (Any, object):
        return value
    if isinstance(kind, NewType):
        return load(kind.__supertype__, value, path)
    if origin in (Union, UnionType):
        return _union(kind, value, path)
    if origin is Literal:
        for choice in arguments:
            if dump(choice) == value:
                return choice
        raise _mismatch(kind, value, path)
    if is_dataclass(kind) or is_typeddict(kind):
        return _record(kind, _expect(dict, value, path), path)
    if origin in (dict, Mapping):
        keys, items = arguments or (Any, Any)
        pairs = _expect(dict, value, path).items()
        return {_dict_key(keys, key, path): load(items, item, f"{path}[{key!r}]") for key, item in pairs}
    if origin in (list, Sequence, set, frozenset, tuple):
        return _collection(origin, arguments, _expect(list, value, path), path)
    return _scalar(kind, value, path)


def _mismatch(kind: Any, value: object, path: str) -> TypeError:
    name = kind.__name__ if isinstance(kind, type) else kind
    return TypeError(f"`{path}` must be {name}, but this {type(value).__name__} is not")


def _expect(kind: type, value: Any, path: str) -> Any:
    if not isinstance(value, kind):
        raise _mismatch(kind, value, path)
    return value


def _scalar(kind: Any, value: Any, path: str) -> Any:
    if kind is float and isinstance(value, int):
        return value
    if kind in (str, int, float, bool, NoneType):
        return _expect(kind, value, path)
    is_enum = isinstance(kind, type) and issubclass(kind, Enum)
    if not is_enum and kind not in (date, datetime):
        raise TypeError(f"`{path}` has the unsupported type {kind}: change it, or override `decode_state` and `encode_state`")
    try:
        return kind(value) if is_enum else kind.fromisoformat(value)
    except (TypeError, ValueError):
        raise _mismatch(kind, value, path) from None


def _dict_key(kind: Any, key: str, path: str) -> Any:
    """The keys of a JSON object are strings, also if they stand for numbers."""
    with suppress(TypeError, ValueError):
        return load(kind, int(key), path) if kind not in (Any, str) else key
    return load(kind, key, f"a key of {path}")


def _union(kind: Any, value: Any, path: str) -> Any:
    members = [member for member in get_args(kind) if value is None or member is not NoneType]
    if len(members) == 1:
        return load(members[0], value, path)
    fitting = []
    for member in members:
        with suppress(TypeError):
            fitting.append(load(member, value, path))
    if not fitting:
        raise _mismatch(kind, value, path)
    # A dataclass whose fields have defaults fits any object, so a member that loses nothing takes precedence.
    return next((one for one in fitting if dump(one) == value), fitting[0])


def _collection(origin: Any, arguments: tuple[Any, ...], items: list[Any], path: str) -> Any:
    if origin is not tuple or not arguments or arguments[-1] is ...:
        arguments = (arguments[:1] or (Any,)) * len(items)
    elif len(arguments) != len(items):
        raise TypeError(f"`{path}` must have {len(arguments)} items, but has {len(items)}")
    loaded = [load(kind, item, f"{path}[{index}]") for index, (kind, item) in enumerate(zip(arguments, items, strict=True))]
    return loaded if origin is Sequence else origin(loaded)


def _record(kind: Any, value: dict[str, Any], path: str) -> Any:
    hints = _hints(kind)
    known = {name: load(hints[name], item, f"{path}.{name}") for name, item in value.items() if name in hints}
    if is_typeddict(kind):
        # With postponed annotations, `__required_keys__` overlooks `NotRequired`, so absent keys are not checked.
        return {**value, **known}
    arguments = {}
    for field in fields(kind):
        if field.init and field.name in known:
            arguments[field.name] = known.pop(field.name)
        elif field.init and field.default is MISSING and field.default_factory is MISSING:
            raise TypeError(f"`{path}.{field.name}` is missing: give this field of {kind.__name__} a default")
    record = kind(**arguments)
    for field in fields(kind):
        if field.name in known:
            object.__setattr__(record, field.name, known[field.name])
    return record
