"""Lists a payload's fields for the portal. The schema may be invalid, because validating it is optional."""

import json
from collections import deque
from typing import Any, NamedTuple

from relay.rules.schemas.bundle import COMPONENTS, TopicSchema

#: A schema with a few shared definitions can expand to millions of fields.
MAX_FIELDS = 200
_MAX_ARRAY_DEPTH = 3
_JSON_TYPES = {str: "string", int: "integer", float: "number", bool: "boolean", list: "array", type(None): "null"}


class Field(NamedTuple):
    """One field. `path` is like `items[].sku`, or empty for the payload itself. `values` are the allowed values.

    In a recursive schema, `same_as` is the path of the enclosing field that has the same structure.
    """

    path: str
    type: str
    is_required: bool
    description: str
    values: tuple[str, ...]
    same_as: str | None


class FieldList(NamedTuple):
    """The payload itself, followed by its fields in schema order. A truncated list omits the most nested fields."""

    fields: list[Field]
    is_truncated: bool


class _Parts(NamedTuple):
    """The schema objects that describe one value: those that always apply, and the alternatives of a union."""

    always: list[dict[str, Any]]
    alternatives: list[dict[str, Any]]

    def get(self, keyword: str, kind: type) -> list[Any]:
        return [part[keyword] for part in self.always + self.alternatives if isinstance(part.get(keyword), kind)]

    def child(self, keyword: str, name: str | None = None) -> dict[str, Any]:
        """Returns the combined schema of `keyword`, or of its entry `name`."""
        always, alternatives = ([p[keyword] for p in parts if isinstance(p.get(keyword), dict)] for parts in self)
        if name is not None:
            always, alternatives = ([each[name] for each in maps if name in each] for maps in (always, alternatives))
        return {"allOf": always, "anyOf": alternatives}

    def is_required(self, name: str) -> bool:
        variants = [part for part in self.alternatives if "properties" in part or "required" in part]
        return any(name in _as_list(part.get("required")) for part in self.always) or (
            bool(variants) and all(name in _as_list(part.get("required")) for part in variants)
        )


def list_fields(schema: TopicSchema) -> FieldList:
    """Returns the fields that `schema` describes, following references, unions, arrays and nested objects."""
    rows: dict[tuple[int, ...], Field] = {}
    # Each entry has a sort key, a path, a schema, whether the field is required, and its ancestors' paths by structure.
    queue = deque[tuple[tuple[int, ...], str, Any, bool, dict[frozenset[int], str]]]()
    queue.append(((), "", schema.components[schema.root], False, {}))
    while queue and len(rows) <= MAX_FIELDS:
        position, path, node, is_required, ancestors = queue.popleft()
        levels = [_expand(node, schema)]
        while levels[-1].get("items", dict) and len(levels) <= _MAX_ARRAY_DEPTH:
            levels.append(_expand(levels[-1].child("items"), schema))
        parts, prefix = levels[-1], path + "[]" * (len(levels) - 1)
        structure = frozenset(map(id, parts.get("properties", dict) + parts.get("additionalProperties", dict)))
        description = next((text for level in levels for text in level.get("description", str)), "")
        same_as = ancestors.get(structure)
        rows[position] = Field(path, _describe_type(levels), is_required, description, _values(parts), same_as)
        if same_as is None:
            names = dict.fromkeys(name for properties in parts.get("properties", dict) for name in properties)
            children = [(name, parts.child("properties", name)) for name in list(names)[: MAX_FIELDS + 1]]
            if any(parts.get("additionalProperties", dict)):
                children.append(("*", parts.child("additionalProperties")))
            inherited = ancestors | {structure: prefix}
            for index, (name, child) in enumerate(children):
                child_path = f"{prefix}.{name}" if prefix else name
                queue.append(((*position, index), child_path, child, parts.is_required(name), inherited))
    return FieldList([rows[position] for position in sorted(rows)], bool(queue))


def _expand(node: Any, schema: TopicSchema) -> _Parts:
    parts, seen, stack = _Parts([], []), set[int](), [(node, False)]
    while stack:
        node, is_alternative = stack.pop()
        if not isinstance(node, dict) or id(node) in seen:
            continue
        seen.add(id(node))
        (parts.alternatives if is_alternative else parts.always).append(node)
        target = schema.components.get(str(node.get("$ref")).removeprefix(COMPONENTS)) if "$ref" in node else None
        children = [(child, is_alternative) for child in (target, *_as_list(node.get("allOf")))]
        children += [(child, True) for key in ("anyOf", "oneOf") for child in _as_list(node.get(key))]
        stack += reversed(children)
    return parts


def _describe_type(levels: list[_Parts]) -> str:
    """Returns text such as `string (uuid) or null`. `levels` describes a value, then its items, and so on."""
    parts, *items = levels
    names = next(filter(None, map(_type_names, parts.always)), None) or [
        name for part in parts.alternatives for name in _type_names(part)
    ]
    if items:
        inner = _describe_type(items)
        array = f"array of ({inner})" if " or " in inner else f"array of {inner}"
        names = [array if name == "array" else name for name in names]
    return " or ".join(dict.fromkeys(names)) or "any"


def _type_names(part: dict[str, Any]) -> list[str]:
    implied = ["object"] if "properties" in part else ["array"] if "items" in part else []
    implied = implied or [_JSON_TYPES.get(type(value), "object") for value in _listed(part)]
    suffix = f" ({part['format']})" if "format" in part else ""
    return [str(name) + ("" if name == "null" else suffix) for name in _as_list(part.get("type", implied))]


def _values(parts: _Parts) -> tuple[str, ...]:
    # An alternative that accepts any value of its type makes the other alternatives' values mere examples.
    is_open = any(not _listed(part) and part.get("type", "null") != "null" for part in parts.alternatives)
    alternatives = [] if is_open else [value for part in parts.alternatives for value in _listed(part)]
    values = next(filter(None, map(_listed, parts.always)), alternatives)
    return tuple(dict.fromkeys(json.dumps(value, ensure_ascii=False) for value in values))


def _listed(part: dict[str, Any]) -> list[Any]:
    return [part["const"]] if "const" in part else _as_list(part.get("enum"))


def _as_list(value: Any) -> list[Any]:
    return value if isinstance(value, list) else [] if value is None else [value]
