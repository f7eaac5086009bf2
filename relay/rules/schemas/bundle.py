"""Converts a topic's JSON Schema to OpenAPI components, which the portal, the export and validation all use.

Inside an OpenAPI document, `#/$defs/item` would refer to the document's root, and many generators ignore `$id`. The
target of each `$ref` therefore becomes a component. A `$ref` is only ever looked up in the schema itself.
"""

import graphlib
import itertools
import re
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Any
from urllib.parse import unquote, urljoin

from relay.rules.schemas.drafts import detect_draft, upgrade

COMPONENTS = "#/components/schemas/"

# The keywords whose value is a schema or a list of schemas, and those whose value maps names to schemas. Any other
# value, such as a `default`, is data even if it contains the key `$ref`.
_COMBINATORS = ("allOf", "anyOf", "oneOf", "not", "if", "then", "else")
_SUBSCHEMAS = {
    *_COMBINATORS,
    *("items", "prefixItems", "additionalItems", "unevaluatedItems", "contains", "contentSchema"),
    *("additionalProperties", "unevaluatedProperties", "propertyNames"),
}
_SCHEMA_MAPS = {"properties", "patternProperties", "dependentSchemas", "dependencies", "$defs", "definitions"}
# Customers see neither comments nor unused definitions, which may describe internal topics.
_OMITTED = {"$schema", "$id", "$anchor", "$dynamicAnchor", "$comment", "$defs", "definitions", "components"}


@dataclass(frozen=True, slots=True)
class TopicSchema:
    """A schema in draft 2020-12, as components that refer only to each other. `root` names the payload's component.

    `locations` maps each component's name to its `$ref` in the original schema, for error messages.
    """

    root: str
    components: dict[str, Any]
    locations: dict[str, str]


def unique_name(text: str, taken: set[str]) -> str:
    """Returns an identifier such as `OrderPaid` for `order.paid`, and adds it to `taken`. Duplicates get a number."""
    stem = "".join(word[0].upper() + word[1:] for word in re.findall("[A-Za-z0-9]+", text))
    stem = stem if stem[:1].isalpha() else f"Topic{stem}"
    name = next(name for n in itertools.count(1) if (name := f"{stem}{n}" if n > 1 else stem) not in taken)
    taken.add(name)
    return name


def bundle(topic: str, schema: dict[str, Any], taken: set[str]) -> TopicSchema:
    """Converts `schema`, avoiding the component names in `taken`. Raises ValueError for an unusable `$ref` or draft."""
    if {"type", "properties", "items", "enum", "const", "$ref", *_COMBINATORS}.isdisjoint(schema):
        raise ValueError("describes no payload; write a JSON Schema, such as {type: object, properties: {...}}")
    result = _Bundler(schema, unique_name(topic, taken), taken).run()
    try:
        graph = {name: set(_direct_references(component)) for name, component in result.components.items()}
        graphlib.TopologicalSorter(graph).prepare()
    except graphlib.CycleError as error:
        location = result.locations[error.args[1][0]]
        raise ValueError(f"$ref {location!r} refers to itself endlessly; recurse inside properties or items") from None
    return result


class _Bundler:
    def __init__(self, schema: dict[str, Any], root: str, taken: set[str]) -> None:
        self._draft = detect_draft(schema)
        self._taken = taken
        self._result = TopicSchema(root, {}, {root: "#"})
        # The schemas that have a URI or an anchor, by (URI, anchor), and the base URI of each schema object.
        self._targets: dict[tuple[str, str], Any] = {("", ""): schema}
        self._bases: dict[int, str] = {}
        self._names = {id(schema): root}
        self._pending: list[Any] = [schema]
        self._index(schema, "")

    def run(self) -> TopicSchema:
        while self._pending:
            schema = self._pending.pop()
            self._result.components[self._names[id(schema)]] = self._convert(schema)
        return self._result

    def _index(self, schema: Any, base: str) -> None:
        if not isinstance(schema, dict) or id(schema) in self._bases:
            return
        identifier = schema.get("id" if self._draft == 4 else "$id")
        # Older drafts ignore an id next to a $ref. Generators write both at the root, and expect the id to apply there.
        is_ignored = self._draft <= 7 and "$ref" in schema and schema is not self._targets["", ""]
        if isinstance(identifier, str) and not is_ignored:
            base, anchor = _split_uri(base, identifier)
            self._targets.setdefault((base, anchor), schema)
        if isinstance(name := schema.get("$anchor", schema.get("$dynamicAnchor")), str):
            self._targets[base, name] = schema
        self._bases[id(schema)] = base
        _map_subschemas(schema, lambda child: self._index(child, base))

    def _convert(self, schema: Any) -> Any:
        if not isinstance(schema, dict):
            return schema
        if keywords := schema.keys() & {"$dynamicRef", "$recursiveRef"}:
            raise ValueError(f"{min(keywords)} is not supported; use $ref")
        kept = {key: value for key, value in upgrade(schema, self._draft).items() if key not in _OMITTED}
        result, base = _map_subschemas(kept, self._convert), self._bases[id(schema)]
        if "$ref" in result:
            result["$ref"] = self._link(str(result["$ref"]), base)
        match result.get("discriminator"):  # an OpenAPI keyword, which Pydantic writes for tagged unions
            case {"mapping": dict(mapping)}:
                links = {tag: self._link(str(reference), base) for tag, reference in mapping.items()}
                result["discriminator"] = {**result["discriminator"], "mapping": links}
        return result

    def _link(self, reference: str, base: str) -> str:
        """Makes the target of `reference` a component, and returns the new reference."""
        uri, fragment = _split_uri(base, reference)
        if (uri, "") not in self._targets:
            raise ValueError(
                f"$ref {reference!r} is outside this schema, and the relay never reads other files or URLs; copy the "
                "definition into $defs"
            )
        anchor, *steps = fragment.split("/")
        target = self._targets.get((uri, anchor))
        for step in steps:
            children = {str(n): item for n, item in enumerate(target)} if isinstance(target, list) else target
            target = children.get(step.replace("~1", "/").replace("~0", "~")) if isinstance(children, dict) else None
        if not isinstance(target, dict | bool):
            raise ValueError(f"$ref {reference!r} matches no schema; correct it, or add the definition")  # noqa: TRY004
        if id(target) not in self._names:
            name = unique_name(f"{self._result.root} {(fragment or uri).rpartition('/')[2]}", self._taken)
            self._names[id(target)], self._result.locations[name] = name, reference
            self._index(target, uri)
            self._pending.append(target)
        return COMPONENTS + self._names[id(target)]


def _split_uri(base: str, reference: str) -> tuple[str, str]:
    uri, _, fragment = reference.partition("#")
    return urljoin(base, uri), unquote(fragment)


def _map_subschemas(schema: dict[str, Any], function: Callable[[Any], Any]) -> dict[str, Any]:
    result = dict(schema)
    for key, value in schema.items():
        if key in _SUBSCHEMAS:
            result[key] = list(map(function, value)) if isinstance(value, list) else function(value)
        elif key in _SCHEMA_MAPS and isinstance(value, dict):
            result[key] = {name: function(child) for name, child in value.items()}
    return result


def _direct_references(schema: Any) -> Iterator[str]:
    """Yields the components that apply to the same value as `schema`, rather than to a field or an item."""
    if isinstance(schema, list):
        for item in schema:
            yield from _direct_references(item)
    elif isinstance(schema, dict):
        if isinstance(reference := schema.get("$ref"), str):
            yield reference.removeprefix(COMPONENTS)
        yield from _direct_references([schema.get(key) for key in _COMBINATORS])
