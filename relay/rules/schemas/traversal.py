"""Walks JSON Schemas. A schema may be invalid, because validating it is optional."""

from collections.abc import Callable, Iterator, Mapping
from typing import Any

COMPONENTS = "#/components/schemas/"
UNIONS = ("oneOf", "anyOf")
COMBINATORS = ("allOf", *UNIONS, "not", "if", "then", "else")

# The keywords whose value is a schema or a list of schemas, and those whose value maps names to schemas. Any other
# value, such as a `default`, is data even if it contains the key `$ref`.
_SUBSCHEMAS = {
    *COMBINATORS,
    *("items", "prefixItems", "additionalItems", "unevaluatedItems", "contains", "contentSchema"),
    *("additionalProperties", "unevaluatedProperties", "propertyNames"),
}
_SCHEMA_MAPS = {"properties", "patternProperties", "dependentSchemas", "dependencies", "$defs", "definitions"}

Node = dict[str, Any]


def map_subschemas(schema: Node, function: Callable[[Any], Any]) -> Node:
    """Returns a copy of `schema` in which `function` has replaced each directly nested schema."""
    result = dict(schema)
    for key, value in schema.items():
        if key in _SUBSCHEMAS:
            result[key] = list(map(function, value)) if isinstance(value, list) else function(value)
        elif key in _SCHEMA_MAPS and isinstance(value, dict):
            result[key] = {name: function(child) for name, child in value.items()}
    return result


def walk(*schemas: Any) -> Iterator[Node]:
    """Yields these schemas and all nested ones, without following references."""
    stack = list(schemas)
    while stack:
        if isinstance(node := stack.pop(), dict):
            map_subschemas(node, stack.append)
            yield node


def referenced_name(node: Any) -> str:
    """Returns the name of the component that `node` refers to, or an empty string."""
    return str(node.get("$ref", "")).removeprefix(COMPONENTS) if isinstance(node, dict) else ""


def collect_parts(node: Any, components: Mapping[str, Any]) -> list[Node]:
    """Returns `node` and the schemas that `$ref` and `allOf` add to it. A valid value matches all of them."""
    parts, stack = dict[int, Node](), [node]
    while stack:
        if isinstance(node := stack.pop(), dict) and id(node) not in parts:
            parts[id(node)] = node
            stack += reversed([components.get(referenced_name(node)), *as_list(node.get("allOf"))])
    return list(parts.values())


def properties_of(node: Node) -> Node:
    """Returns the schemas of the fields that `node` itself declares."""
    return properties if isinstance(properties := node.get("properties"), dict) else {}


def is_required(parts: list[Node], name: str) -> bool:
    """Whether one of `parts` requires the field."""
    return any(name in as_list(part.get("required")) for part in parts)


def listed_values(node: Node) -> list[Any]:
    """Returns the values in `const` or `enum`."""
    return [node["const"]] if "const" in node else as_list(node.get("enum"))


def allowed_values(parts: list[Node]) -> list[Any]:
    """Returns the values that all of `parts` allow, or an empty list if none of them lists values."""
    first, *others = list(filter(None, map(listed_values, parts))) or [[]]
    return [value for value in first if all(value in values for values in others)]


def field_values(parts: list[Node], name: str, components: Mapping[str, Any]) -> list[Any]:
    """Returns the `allowed_values` of a field of the object that `parts` describe."""
    return allowed_values(collect_parts({"allOf": [properties_of(part).get(name) for part in parts]}, components))


def as_list(value: Any) -> list[Any]:
    """Returns a keyword's values, whether it has none, one or a list."""
    return value if isinstance(value, list) else [] if value is None else [value]
