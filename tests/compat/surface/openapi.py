"""The OpenAPI description, flattened to one entry for each thing that a client relies on."""

import json
import re
from collections.abc import Iterator
from typing import Any

from .release import Entries

Pairs = Iterator[tuple[str, str]]


def type_of(schema: dict[str, Any]) -> str:
    if "$ref" in schema:
        return str(schema["$ref"].rpartition("/")[2])
    for keyword, joint in (("oneOf", " | "), ("anyOf", " | "), ("allOf", " & ")):
        if keyword in schema:
            return joint.join(sorted(type_of(one) for one in schema[keyword]))
    kinds = schema.get("type", "any")
    name = " | ".join(sorted(kinds)) if isinstance(kinds, list) else str(kinds)
    inner = schema.get("items") or schema.get("additionalProperties")
    return f"{name} of ({type_of(inner)})" if isinstance(inner, dict) else name


def members(name: str, schema: dict[str, Any], sent: bool) -> Pairs:
    """Fields and enum values. `sent` says that clients send the schema in requests."""
    required = schema.get("required", [])
    for value in schema.get("enum", []):
        yield f"{name} = {value}", "value"
    for field, inner in schema.get("properties", {}).items():
        yield f"{name}.{field}", type_of(inner)
        yield from members(f"{name}.{field}", inner, sent)
        if field in required and not sent:
            yield f"{name}.{field} is always present", "yes"
    if sent and "properties" in schema:
        yield f"{name} requires", " ".join(sorted(required)) or "nothing"
    for inner in (*schema.get("oneOf", []), *schema.get("anyOf", []), *schema.get("allOf", [])):
        yield from members(name, inner, sent)
    if "items" in schema:
        yield from members(f"{name}[]", schema["items"], sent)


def operation(name: str, described: dict[str, Any]) -> Pairs:
    yield name, described["operationId"]
    parameters = described.get("parameters", [])
    for parameter in parameters:
        entry = f"{name} {parameter['in']} {parameter['name']}"
        yield entry, type_of(parameter["schema"])
        yield from members(entry, parameter["schema"], sent=True)
    required = [one["name"] for one in parameters if one.get("required") and one["in"] != "path"]
    if described.get("requestBody", {}).get("required"):
        required.append("body")
    yield f"{name} requires", " ".join(sorted(required)) or "nothing"
    for media, body in described.get("requestBody", {}).get("content", {}).items():
        yield f"{name} body {media}", type_of(body.get("schema", {}))
    for status, response in described["responses"].items():
        # Statuses of errors are with their codes.
        if int(status) < 400:
            yield f"{name} {status}", "response"
            for media, body in response.get("content", {}).items():
                yield f"{name} {status} {media}", type_of(body.get("schema", {}))


def operations(description: dict[str, Any]) -> Iterator[tuple[str, dict[str, Any]]]:
    for path, methods in description["paths"].items():
        yield from ((f"{method.upper()} {path}", one) for method, one in methods.items())


def flatten(description: dict[str, Any]) -> Entries:
    schemas = description["components"]["schemas"]
    sent: set[str] = set()
    pending = [one.get("requestBody") for _, one in operations(description)]
    while pending:
        found = set(re.findall(r'#/components/schemas/([^"]+)', json.dumps(pending.pop()))) - sent
        sent |= found
        pending += [schemas[name] for name in found]
    entries: Entries = {}
    for name, described in operations(description):
        entries.update(operation(name, described))
    for name, schema in schemas.items():
        entries[f"schema {name}"] = type_of(schema)
        entries.update(members(f"schema {name}", schema, name in sent))
    return entries


def error_codes(description: dict[str, Any]) -> Entries:
    return {
        code: status
        for _, described in operations(description)
        for status, response in described["responses"].items()
        for code in response.get("x-codes", [])
    }
