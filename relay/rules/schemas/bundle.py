"""Converts a topic's JSON Schema to OpenAPI components, which the portal, the export and validation all use.

Inside an OpenAPI document, `#/$defs/item` would refer to the document's root, and many generators ignore `$id`. The
target of each `$ref` therefore becomes a component. A `$ref` is only ever looked up in the schema itself.
"""

import contextlib
import graphlib
import itertools
import re
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any
from urllib.parse import quote, unquote, urljoin

from relay.rules.schemas.discriminators import DiscriminatorResolver, tag_field
from relay.rules.schemas.drafts import detect_draft, upgrade
from relay.rules.schemas.portability import allow_null_in_unions, convert_nullable, remove_access_modes, separate_fields
from relay.rules.schemas.traversal import COMBINATORS, COMPONENTS, as_list, map_subschemas, referenced_name, walk

# Customers see neither comments nor unused definitions, which may describe internal topics.
_OMITTED = {"$schema", "$id", "$anchor", "$dynamicAnchor", "$comment", "$defs", "definitions", "components"}
# The rest of an OpenAPI document to which a `$ref` was added. It describes the sender's own API.
_DOCUMENT_KEYS = {"openapi", "info", "servers", "paths", "webhooks", "security", "tags", "externalDocs"}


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


def bundle(
    topic: str, schema: dict[str, Any], taken: set[str], *, use_discriminators: bool = True, use_modifiers: bool = True
) -> TopicSchema:
    """Converts `schema`, avoiding the component names in `taken`. Raises ValueError for an unusable `$ref` or draft.

    Without `use_modifiers`, OpenAPI's `nullable` and `writeOnly` have no effect, as in plain JSON Schema.
    """
    if {"type", "properties", "items", "enum", "const", "$ref", *COMBINATORS}.isdisjoint(schema):
        raise ValueError("describes no payload; write a JSON Schema, such as {type: object, properties: {...}}")
    bundler = _Bundler(schema, unique_name(topic, taken), taken, use_modifiers=use_modifiers)
    result = bundler.run(use_discriminators=use_discriminators)
    try:
        graph = {name: set(_direct_references(component)) for name, component in result.components.items()}
        graphlib.TopologicalSorter(graph).prepare()
    except graphlib.CycleError as error:
        location = result.locations[error.args[1][0]]
        raise ValueError(f"$ref {location!r} refers to itself endlessly; recurse inside properties or items") from None
    return result


class _Bundler:
    def __init__(self, schema: dict[str, Any], root: str, taken: set[str], *, use_modifiers: bool) -> None:
        self._draft = detect_draft(schema)
        self._omitted = _OMITTED if use_modifiers else _OMITTED | {"nullable", "writeOnly"}
        self._taken = taken
        self._result = TopicSchema(root, {}, {root: "#"})
        # The schemas that have a URI or an anchor, by (URI, anchor), and the base URI of each schema object.
        self._targets: dict[tuple[str, str], Any] = {("", ""): schema}
        self._bases: dict[int, str] = {}
        self._names = {id(schema): root}
        self._pending: list[Any] = [schema]
        self._index(schema, "")
        self._root_base = self._bases[id(schema)]
        definitions = list(_find_definitions(schema))
        self._definitions = [(name, definition) for name, _, definition in definitions]
        self._definition_links = {name: link for name, link, _ in definitions}

    def run(self, *, use_discriminators: bool) -> TopicSchema:
        components, sources = self._result.components, list[Any]()
        while self._pending:
            sources.append(schema := self._pending.pop())
            components[self._names[id(schema)]] = self._convert(schema)
        if use_discriminators and any(map(tag_field, walk(*components.values()))):
            names = {self._names[id(each)]: name for name, each in self._definitions if id(each) in self._names}
            parents, mapped_tags = set(self._find_parents()), self._find_mapped_tags(sources)
            DiscriminatorResolver(components, names, parents, mapped_tags, self._derive_name).run()
        remove_access_modes(components)
        allow_null_in_unions(components)
        for node in walk(*components.values()):
            separate_fields(node)
            if not (use_discriminators and tag_field(node)):
                node.pop("discriminator", None)
        _remove_unused(self._result)
        return self._result

    def _find_parents(self) -> Iterator[str]:
        """Yields the components that a definition extends, even if that definition is unused and stays private."""
        for _, definition in self._definitions:
            for member in as_list(definition.get("allOf")):
                with contextlib.suppress(ValueError):  # an unused definition may be broken
                    if isinstance(member, dict) and "$ref" in member:
                        parent = self._find(member["$ref"], self._bases.get(id(definition), self._root_base))
                        if id(parent) in self._names:
                            yield self._names[id(parent)]

    def _find_mapped_tags(self, sources: list[Any]) -> dict[str, list[tuple[str, str]]]:
        """Returns each field's (tag, component) pairs from all mappings in `sources` and in unused definitions."""
        found = defaultdict[str, dict[tuple[str, str], None]](dict)
        for node in walk(*sources, *(definition for _, definition in self._definitions)):
            if (field := tag_field(node)) and isinstance(mapping := node["discriminator"].get("mapping"), dict):
                for tag, link in mapping.items():
                    with contextlib.suppress(ValueError):  # an unused definition may be broken
                        target = self._find(*self._locate_tag(link, self._bases.get(id(node), self._root_base)))
                        if id(target) in self._names:
                            found[field][tag, self._names[id(target)]] = None
        return {field: list(pairs) for field, pairs in found.items()}

    def _derive_name(self, component: str, suffix: str) -> str:
        name = unique_name(f"{component} {suffix}", self._taken)
        self._result.locations[name] = self._result.locations[component]
        return name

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
        map_subschemas(schema, lambda child: self._index(child, base))

    def _convert(self, schema: Any) -> Any:
        if not isinstance(schema, dict):
            return schema
        if keywords := schema.keys() & {"$dynamicRef", "$recursiveRef"}:
            raise ValueError(f"{min(keywords)} is not supported; use $ref")
        omitted = self._omitted | _DOCUMENT_KEYS if "openapi" in schema else self._omitted
        kept = {key: value for key, value in upgrade(schema, self._draft).items() if key not in omitted}
        result, base = map_subschemas(kept, self._convert), self._bases[id(schema)]
        if "$ref" in result:
            result["$ref"] = self._link(result["$ref"], base)
        match result.get("discriminator"):
            case {"mapping": dict(mapping)}:
                # For a nested union, Pydantic writes a schema in place of the reference.
                links = {
                    tag: self._link(*self._locate_tag(to, base))
                    for tag, to in mapping.items()
                    if not isinstance(to, dict)
                }
                result["discriminator"] = {**result["discriminator"], "mapping": links}
        separate_fields(result)
        return convert_nullable(result)

    def _locate_tag(self, target: Any, base: str) -> tuple[Any, str]:
        """Returns the reference and base URI for a value in a mapping, which may also be the name of a definition."""
        if isinstance(target, str) and target in self._definition_links:
            return self._definition_links[target], self._root_base
        return target, base

    def _link(self, reference: Any, base: str) -> str:
        """Makes the target of `reference` a component, and returns the new reference."""
        target = self._find(reference, base)
        uri, fragment = _split_uri(base, reference)
        return COMPONENTS + self._add(target, (fragment or uri).rpartition("/")[2], reference, uri)

    def _add(self, target: Any, label: str, location: str, base: str) -> str:
        if id(target) not in self._names:
            name = unique_name(f"{self._result.root} {label}", self._taken)
            self._names[id(target)], self._result.locations[name] = name, location
            self._index(target, base)
            self._pending.append(target)
        return self._names[id(target)]

    def _find(self, reference: Any, base: str) -> Any:
        if not isinstance(reference, str):
            raise ValueError(  # noqa: TRY004 - reported like any other mistake in the schema
                'a reference is empty or not text; in YAML, # starts a comment, so write it in quotes: "#/$defs/item"'
            )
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
        return target


def _find_definitions(schema: dict[str, Any]) -> Iterator[tuple[str, str, dict[str, Any]]]:
    """Yields the name, the reference and the schema of each named definition."""
    for path in ("definitions", "$defs", "components/schemas"):
        section: Any = schema
        for key in path.split("/"):
            section = section.get(key) if isinstance(section, dict) else None
        for name, definition in section.items() if isinstance(section, dict) else ():
            if isinstance(definition, dict):
                yield name, f"#/{path}/{quote(name.replace('~', '~0').replace('/', '~1'))}", definition


def _remove_unused(schema: TopicSchema) -> None:
    """Removes the components that only a discriminator referred to, such as the other subtypes of a base."""
    used, stack = {""}, [schema.root]
    while stack:
        if (name := stack.pop()) not in used:
            used.add(name)
            stack += map(referenced_name, walk(schema.components[name]))
    for name in schema.components.keys() - used:
        del schema.components[name]


def _split_uri(base: str, reference: str) -> tuple[str, str]:
    uri, _, fragment = reference.partition("#")
    return urljoin(base, uri), unquote(fragment)


def _direct_references(schema: Any) -> Iterator[str]:
    """Yields the components that apply to the same value as `schema`, rather than to a field or an item."""
    if isinstance(schema, list):
        for item in schema:
            yield from _direct_references(item)
    elif isinstance(schema, dict):
        if isinstance(reference := schema.get("$ref"), str):
            yield reference.removeprefix(COMPONENTS)
        yield from _direct_references([schema.get(key) for key in COMBINATORS])
