"""Converts a JSON value or a JSON schema into baseline entries, one per key."""

import functools
import operator
from collections.abc import Iterator, Mapping
from typing import Any

# Clients compare the values of these keys with fixed strings, so the values are part of the public interface.
_ENUM_KEYS = frozenset({"breaker", "error_class", "level", "status", "subject", "type", "verb", "was"})
_TYPES = {bool: "boolean", int: "number", float: "number", str: "string", list: "array", dict: "object"}


def describe_value(value: object, path: str = "") -> Iterator[str]:
    """Yields an entry such as `a.b[].c: number` for each key in a value. For null, the entry is only the path."""
    if path:
        yield path if value is None else f"{path}: {_TYPES[type(value)]}"
    match value:
        case dict():
            for key, item in value.items():
                yield from describe_value(item, _below(path, key))
        case list():
            for item in value:
                yield from describe_value(item, f"{path}[]")
        case str() if path.rpartition(".")[2] in _ENUM_KEYS:
            yield f"{path}: string: {value}"


def describe_schema(schema: Mapping[str, Any], root: Mapping[str, Any], path: str = "") -> Iterator[str]:
    """Yields each key that a schema allows, with its types, its choices and its default. `*` stands for any name."""
    if "$ref" in schema:
        yield from describe_schema(resolve_ref(schema, root), root, path)
    for option in (*schema.get("anyOf", ()), *schema.get("oneOf", ()), *schema.get("allOf", ())):
        yield from describe_schema(option, root, path)
    if path:
        yield from _facts(schema, path)
    for key, item in schema.get("properties", {}).items():
        yield from describe_schema(item, root, _below(path, key))
    for item in (schema.get("additionalProperties"), *schema.get("patternProperties", {}).values()):
        if isinstance(item, dict):
            yield from describe_schema(item, root, _below(path, "*"))
    if "items" in schema:
        yield from describe_schema(schema["items"], root, f"{path}[]")


def resolve_ref(node: Mapping[str, Any], root: Mapping[str, Any]) -> Mapping[str, Any]:
    """Returns the part of `root` that `node` refers to, or `node` itself if it has no `$ref`."""
    return functools.reduce(operator.getitem, node["$ref"].split("/")[1:], root) if "$ref" in node else node


def _facts(schema: Mapping[str, Any], path: str) -> Iterator[str]:
    yield path
    kinds = schema.get("type", [])
    for kind in [kinds] if isinstance(kinds, str) else kinds:
        # Skip the descriptive type names of some settings, because their wording may change.
        if kind in {*_TYPES.values(), "integer", "null"}:
            yield f"{path}: {'number' if kind == 'integer' else kind}"
    for choice in schema.get("enum", ()):
        yield f"{path}: choice {choice}"
    match schema.get("default"):
        case bool(default):
            yield f"{path}: default {str(default).lower()}"
        case int(default) | float(default):
            yield f"{path}: default {default:.15g}"
        case str(default) if default:
            yield f"{path}: default {default}"


def _below(path: str, key: str) -> str:
    return f"{path}.{key}" if path else key
