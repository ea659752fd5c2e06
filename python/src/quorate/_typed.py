"""Converts between JSON and typed values: dataclasses, Pydantic models, `TypedDict`s, collections, unions, literals, enums and dates."""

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

from ._http import is_model, model_json

_hints = lru_cache(maxsize=1024)(get_type_hints)

# Names the class of an object where its fields alone do not identify one member of a union.
TAG = "__class__"

_COLLECTIONS = (list, Sequence, set, frozenset, tuple)


def dump(value: object) -> Any:
    """Returns a copy that consists of JSON values. A value of an unknown type is kept, and fails when it is encoded."""
    if isinstance(value, Enum):
        return dump(value.value)
    if isinstance(value, (str, int, float, NoneType)):
        return value
    if isinstance(value, Mapping):
        return _distinct({str(dump(key)): dump(item) for key, item in value.items()}, value)
    if isinstance(value, (list, tuple)):
        return [dump(item) for item in value]
    if isinstance(value, (set, frozenset)):
        return sorted(map(dump, value), key=json.dumps)
    if is_dataclass(value):
        return {field.name: dump(getattr(value, field.name)) for field in fields(value)}
    if is_model(type(value)):
        return model_json(value)
    return value.isoformat() if isinstance(value, date) else value


def save(kind: Any, value: Any, path: str = "state") -> Any:
    """As `dump`, for a value that `load` will read as `kind`. Raises `TypeError` if it would come back as something else."""
    origin, arguments = get_origin(kind) or kind, get_args(kind)
    if isinstance(kind, NewType):
        return save(kind.__supertype__, value, path)
    if origin in (Union, UnionType):
        return _save_union(kind, value, path)
    if _is_record(kind) and _is_record(type(value)):
        return _save_record(kind, value, path)
    if is_typeddict(kind) and isinstance(value, Mapping):
        return {name: save(_hints(kind).get(name, Any), item, f"{path}.{name}") for name, item in value.items()}
    if origin in (dict, Mapping) and arguments and isinstance(value, Mapping):
        keys, items = arguments
        return _distinct(
            {_save_key(keys, key, path): save(items, item, f"{path}[{key!r}]") for key, item in value.items()}, value
        )
    if origin in _COLLECTIONS and isinstance(value, (list, tuple, set, frozenset)):
        kinds = _item_types(origin, arguments, len(value), path)
        saved = [save(one, item, f"{path}[{index}]") for index, (one, item) in enumerate(zip(kinds, value, strict=True))]
        return sorted(saved, key=json.dumps) if isinstance(value, (set, frozenset)) else saved
    # The JSON of a date is a string, which each of these types would read as its own.
    if isinstance(value, date) and kind in (str, datetime) and not isinstance(value, kind):
        raise _mismatch(kind, value, path)
    return dump(value)


def _is_record(kind: Any) -> bool:
    return is_dataclass(kind) or is_model(kind)


def _distinct(saved: dict[str, Any], mapping: Mapping[Any, Any]) -> dict[str, Any]:
    if len(saved) != len(mapping):
        raise TypeError("two keys of a dict are the same in JSON, such as 1 and '1'")
    return saved


def _changed(value: object, path: str, advice: str) -> TypeError:
    return TypeError(f"`{path}` is a {type(value).__name__} that would not come back as it is: {advice}")


def _save_key(kind: Any, key: object, path: str) -> str:
    text = str(dump(key))
    if get_origin(kind) in (Union, UnionType, Literal) and not _identical(_dict_key(kind, text, path), key):
        raise _changed(key, f"a key of {path}", "give all keys one type")
    return text


def _save_record(kind: Any, value: Any, path: str) -> Any:
    if type(value) is not kind:
        raise _changed(value, path, f"it is declared as {kind.__name__}; declare a union that names both classes")
    if is_dataclass(kind):
        hints = _hints(kind)
        return {field.name: save(hints[field.name], getattr(value, field.name), f"{path}.{field.name}") for field in fields(kind)}
    saved = model_json(value)
    if not _identical(load(kind, saved, path), value):
        raise _changed(value, path, "check its excluded fields, and give its unions a discriminator")
    return saved


def _save_union(kind: Any, value: Any, path: str) -> Any:
    members = [member for member in get_args(kind) if member is not NoneType]
    if value is None or len(members) == 1:
        return value if value is None else save(members[0], value, path)
    saved, expected = _as_member(kind, members, value, path)
    if _is_record(type(value)) and isinstance(saved, dict) and not _identical(_union(kind, saved, path), expected):
        saved = {**saved, TAG: type(value).__name__}
    if not _identical(_union(kind, saved, path), expected):
        raise _changed(value, path, "another member of its union has the same JSON; wrap one of them in a dataclass")
    return saved


def _as_member(kind: Any, members: list[Any], value: Any, path: str) -> tuple[Any, Any]:
    """The JSON of a value as the first member of a union that can hold it, and what that member reads from it."""
    for member in members:
        origin, arguments = get_origin(member) or member, get_args(member)
        # A record has checked its own fields, and the items of an untyped collection become plain JSON.
        is_checked = _is_record(member) or origin in (dict, list) and arguments[-1:] in ((), (Any,))
        if is_checked and type(value) is origin:
            saved = save(member, value, path)
            return saved, load(member, saved, path)
        with suppress(TypeError):
            saved = save(member, value, path)
            if _identical(load(member, saved, path), value):
                return saved, value
    # As outside a union, an equivalent such as a `defaultdict` or a tuple is converted to the declared type.
    saved = dump(value)
    loaded = _union(kind, saved, path)
    if not _identical(_plain(loaded), _plain(value)):
        raise _mismatch(kind, value, path)
    return saved, loaded


def _plain(value: Any) -> Any:
    """Replaces mappings, tuples and enums of strings with their built-in equivalents."""
    if isinstance(value, Mapping):
        return {key: _plain(item) for key, item in value.items()}
    if isinstance(value, (list, tuple)):
        return [_plain(item) for item in value]
    return dump(value) if isinstance(value, str) else value


def _identical(one: Any, other: Any) -> bool:
    """Whether two values are equal, and have the same types throughout."""
    if type(one) is not type(other):
        return False
    if is_dataclass(one):
        return all(_identical(getattr(one, field.name), getattr(other, field.name)) for field in fields(one))
    if is_model(type(one)):
        # Pydantic converts an int in a float field, so only equality is required within a model. It includes the classes.
        return bool(dict(one) == dict(other))
    if isinstance(one, Mapping):
        return _identical(set(one), set(other)) and all(_identical(item, other[key]) for key, item in one.items())
    if isinstance(one, (list, tuple)):
        return len(one) == len(other) and all(map(_identical, one, other))
    if isinstance(one, (set, frozenset)):
        return {(type(item), item) for item in one} == {(type(item), item) for item in other}
    return bool(one == other)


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
    if is_model(kind):
        try:
            return kind.model_validate_json(json.dumps(value))
        except ValueError as error:
            raise TypeError(f"`{path}` is not a valid {kind.__name__}: {error}") from None
    if is_dataclass(kind) or is_typeddict(kind):
        return _record(kind, _expect(dict, value, path), path)
    if origin in (dict, Mapping):
        keys, items = arguments or (Any, Any)
        pairs = _expect(dict, value, path).items()
        return {_dict_key(keys, key, path): load(items, item, f"{path}[{key!r}]") for key, item in pairs}
    if origin in _COLLECTIONS:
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
        return load(members[0], _untagged(members[0], value), path)
    for member in members:
        if (untagged := _untagged(member, value)) is not value:
            return load(member, untagged, path)
    fitting = []
    for member in members:
        with suppress(TypeError):
            fitting.append(load(member, value, path))
    if not fitting:
        raise _mismatch(kind, value, path)
    # A dataclass whose fields have defaults fits any object, so a member that loses nothing takes precedence.
    return next((one for one in fitting if dump(one) == value), fitting[0])


def _untagged(kind: Any, value: Any) -> Any:
    """A copy of an object without its tag, if the tag names `kind`. Any other value is returned itself."""
    if _is_record(kind) and isinstance(value, dict) and value.get(TAG) == kind.__name__:
        return {name: item for name, item in value.items() if name != TAG}
    return value


def _item_types(origin: Any, arguments: tuple[Any, ...], count: int, path: str) -> tuple[Any, ...]:
    if origin is not tuple or not arguments or arguments[-1] is ...:
        return (arguments[:1] or (Any,)) * count
    if len(arguments) != count:
        raise TypeError(f"`{path}` must have {len(arguments)} items, but has {count}")
    return arguments


def _collection(origin: Any, arguments: tuple[Any, ...], items: list[Any], path: str) -> Any:
    arguments = _item_types(origin, arguments, len(items), path)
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
