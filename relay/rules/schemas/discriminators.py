"""Writes the meaning of OpenAPI's `discriminator` into the schemas that it selects.

A *tag* is the value of the discriminator's field that selects a variant. By default it is the variant's name, which the
export changes, and validators ignore it. Afterward, each variant lists its own tags, so that validation, the portal and
generators agree. A discriminator remains only on a union, with a complete mapping.
"""

import json
from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Mapping
from typing import Any, NamedTuple

from relay.rules.schemas.traversal import (
    COMPONENTS,
    UNIONS,
    Node,
    as_list,
    collect_parts,
    field_values,
    is_required,
    properties_of,
    referenced_name,
    walk,
)


class _Variant(NamedTuple):
    """A member of a union, and the tags that select it. `tags` is empty if the schema does not determine them."""

    node: Node
    field: str
    tags: list[Any]


def tag_field(node: Any) -> str:
    """Returns the name of the field that the discriminator of `node` reads, or an empty string."""
    match node:
        case {"discriminator": {"propertyName": str(name)}}:
            return name
    return ""


class DiscriminatorResolver:
    """Changes `components` in place.

    `original_names` has the names that the components had as definitions. `parents` are the components that have
    subtypes, including unused subtypes, which are not components. `mapped_tags` has the tags and components that any
    mapping pairs, by field. `derive_name` takes a component's name and a suffix, and returns the name for a new
    component.
    """

    def __init__(
        self,
        components: dict[str, Any],
        original_names: Mapping[str, str],
        parents: set[str],
        mapped_tags: Mapping[str, list[tuple[str, str]]],
        derive_name: Callable[[str, str], str],
    ) -> None:
        self._components = components
        self._original_names = dict(original_names)
        self._parents = parents
        self._mapped_tags = mapped_tags
        self._derive_name = derive_name

    def run(self) -> None:
        children = defaultdict[str, list[str]](list)
        for name in self._original_names:
            for parent in _members(self._components[name], "allOf"):
                children[referenced_name(parent)].append(name)
        bases = {name: _descendants(name, children) for name, node in self._components.items() if tag_field(node)}
        # A subtype's discriminator is resolved with its base's discriminator, so the largest hierarchy comes first.
        for base in sorted(bases, key=lambda name: -len(bases[name])):
            if bases[base] and tag_field(self._components[base]):
                self._convert_hierarchy(base, bases[base], children)
        self._resolve_unions()

    def _convert_hierarchy(self, base: str, subtypes: list[str], children: Mapping[str, list[str]]) -> None:
        """Turns each schema that has subtypes into a union of them. Its fields move to a new component."""
        family = {name: self._components[name] for name in (base, *subtypes)}
        field, members = tag_field(family[base]), [referenced_name(each) for each in _members(family[base], *UNIONS)]
        if members and family.keys().isdisjoint(members):
            return  # an ordinary union, which other schemas extend
        if any(tag_field(node) not in {"", field} for node in family.values()):
            for node in family.values():  # a subtype's name could be the tag of either field
                node.pop("discriminator", None)
            return
        mapping = {tag: name for node in family.values() for tag, name in _mapping(node).items()}
        # A subtype's tag is written into the subtype, so it must agree with the unions outside the hierarchy.
        unmapped = family.keys() - mapping.values()
        outside = [
            (tag, name) for tag, name in self._mapped_tags.get(field, []) if name in unmapped and tag not in mapping
        ]
        for node in family.values():
            node.pop("discriminator", None)
        listed = [referenced_name(each) for node in family.values() for each in _members(node, *UNIONS)]
        if not mapping and family.keys().isdisjoint(listed):
            # Nothing lists the subtypes, so a parent must also accept the tags of those that are not exported.
            parents = self._parents | children.keys()
            self._tag_components([name for name in subtypes if name not in parents], field, outside)
            return
        concrete = self._extract_bases([name for name in family if name in children], family)
        if base not in mapping.values() and base not in members:
            del concrete[base]
        others = [name for name in dict.fromkeys([*members, *mapping.values()]) if name and name not in family]
        concrete |= {name: name for name in others}
        pairs = [(tag, concrete[name]) for tag, name in (*mapping.items(), *outside) if name in concrete]
        variants = dict(zip(concrete, self._find_tags(_links(*concrete.values()), field, pairs), strict=True))
        for name, variant in variants.items():
            if name in family and self._lacks_tags(variant):
                _write_tags(self._components[concrete[name]], variant)
        for parent in family.keys() & children.keys():
            names = [parent, *_descendants(parent, children), *(others if parent == base else [])]
            names = [name for name in names if name in concrete]
            # Variants without a tag can overlap.
            keyword = "oneOf" if all(variants[name].tags for name in names) else "anyOf"
            self._components[parent] = {
                **{key: family[parent][key] for key in ("title", "description") if key in family[parent]},
                keyword: _links(*(concrete[name] for name in names)),
                "discriminator": {"propertyName": field, "mapping": dict(pairs)},
            }

    def _tag_components(self, names: list[str], field: str, mapping: Collection[tuple[str, str]]) -> None:
        for variant in filter(self._lacks_tags, self._find_tags(_links(*names), field, mapping)):
            _write_tags(self._components[referenced_name(variant.node)], variant)

    def _extract_bases(self, parents: list[str], family: dict[str, Node]) -> dict[str, str]:
        """Moves each parent's fields to a new component. Returns the component for each type without its subtypes."""
        concrete, bases = {name: name for name in family}, dict[str, str]()
        for name in parents:
            for keyword in UNIONS:
                if any(referenced_name(each) in family for each in _members(family[name], keyword)):
                    del family[name][keyword]
            bases[name], concrete[name] = self._derive_name(name, "Base"), self._derive_name(name, "Variant")
            self._components[bases[name]] = self._components.pop(name)
            self._components[concrete[name]] = {"allOf": _links(bases[name])}
            self._original_names[concrete[name]] = self._original_names.get(name, "")
        subtypes = {id(node) for node in family.values()}
        for node in walk(*self._components.values()):
            # An `allOf` that adds no fields only annotates the reference, which still stands for any subtype.
            # The parents are not components at this point, so their own fields do not count.
            parts = collect_parts(node, self._components) if "allOf" in node else []
            if id(node) in subtypes or any(properties_of(part) or _members(part, *UNIONS) for part in parts):
                for member in _members(node, "allOf"):
                    if referenced_name(member) in bases:
                        member["$ref"] = COMPONENTS + bases[referenced_name(member)]
        return concrete

    def _resolve_unions(self) -> None:
        unions = list[tuple[Node, list[_Variant]]]()
        for node in walk(*self._components.values()):
            if field := tag_field(node):
                mapping = _mapping(node)
                targets = dict.fromkeys(mapping.values())
                is_own_target = any(self._components[name] is node for name in targets)
                if targets and not is_own_target and node.keys().isdisjoint({"$ref", "allOf", *UNIONS}):
                    node["oneOf"] = _links(*targets)
                members = _members(node, "oneOf") or _members(node, "anyOf")
                unions.append((node, self._find_tags(members, field, mapping.items())))
        self._tag_variants([variant for _, variants in unions for variant in variants])
        # Generators take any `allOf` with a discriminator in it for a subtype, and invent a tag from its name.
        extended = {
            id(part)
            for node in walk(*self._components.values())
            for member in _members(node, "allOf")
            for part in (member, self._components.get(referenced_name(member)))
        }
        for node, variants in unions:
            if id(node) not in extended and (links := _complete_mapping(variants)):
                node["discriminator"] = {"propertyName": tag_field(node), "mapping": links}
            else:
                del node["discriminator"]

    def _find_tags(self, members: list[Node], field: str, mapping: Collection[tuple[str, str]]) -> list[_Variant]:
        parts = [collect_parts(member, self._components) for member in members]
        declared = [field_values(each, field, self._components) for each in parts]
        counts = Counter(_as_key(value) for values in declared for value in values)
        variants = []
        for member, own, values in zip(members, parts, declared, strict=True):
            name = referenced_name(member)
            tags = [tag for tag, target in mapping if target == name]
            tags = tags or list(filter(None, [self._original_names.get(name)]))
            is_unshared = len(counts) > len(values) and all(counts[_as_key(value)] == 1 for value in values)
            if len(values) == 1 or (values and is_unshared):
                tags = values
            elif values:  # an enum of all tags, which the variants share
                tags = [value for value in values if _as_key(value) in tags]
            elif self._is_aliased(own, field, tags) or not _has_string_field(own, field, self._components):
                tags = []
            variants.append(_Variant(member, field, tags))
        return variants

    def _is_aliased(self, parts: list[Node], field: str, tags: list[str]) -> bool:
        """Whether `field` is undeclared and another field has its `tags`, as with Pydantic's serialization aliases.

        Any other undeclared field counts as the tag field, because some serializers add the tag themselves.
        """
        names = {name for part in parts for name in properties_of(part)}
        return field not in names and any(
            set(map(_as_key, field_values(parts, name, self._components))) == set(tags) for name in names
        )

    def _lacks_tags(self, variant: _Variant) -> bool:
        parts = collect_parts(variant.node, self._components)
        return bool(variant.tags) and not (
            is_required(parts, variant.field) and field_values(parts, variant.field, self._components) == variant.tags
        )

    def _tag_variants(self, variants: list[_Variant]) -> None:
        references = Counter(map(referenced_name, walk(*self._components.values())))
        uses = defaultdict[tuple[str, str, str], list[_Variant]](list)
        for variant in filter(self._lacks_tags, variants):
            if name := referenced_name(variant.node):
                uses[name, variant.field, json.dumps(variant.tags)].append(variant)
            else:
                _write_tags(variant.node, variant)
        for (name, *_), same in uses.items():
            target = name
            if len(same) < references[name]:  # the component is also used without these tags
                target = self._derive_name(name, "Variant")
                self._components[target] = {"allOf": _links(name)}
            _write_tags(self._components[target], same[0])
            for variant in same:
                variant.node["$ref"] = COMPONENTS + target


def _has_string_field(parts: list[Node], field: str, components: Mapping[str, Any]) -> bool:
    """Whether `parts` describe one object, rather than a nested union, whose `field` can hold a name."""
    fields = collect_parts({"allOf": [properties_of(part).get(field) for part in parts]}, components)
    is_union = any(_members(part, *UNIONS) for part in parts) and not any(map(properties_of, parts))
    is_string = all("string" in as_list(each.get("type", "string")) for each in fields)
    return bool(parts[1:]) and is_string and not is_union


def _write_tags(node: Node, variant: _Variant) -> None:
    field = properties_of(node).get(variant.field)
    field = field if isinstance(field, dict) else {}
    if "const" not in field:
        kind = {"type": "string"} if all(isinstance(tag, str) for tag in variant.tags) else {}
        annotations = {key: field[key] for key in ("title", "description") if key in field}
        node["properties"] = properties_of(node) | {variant.field: {**annotations, **kind, "enum": variant.tags}}
    if not is_required([node], variant.field):
        node["required"] = [*as_list(node.get("required")), variant.field]
    node.setdefault("type", "object")


def _complete_mapping(variants: list[_Variant]) -> dict[str, str]:
    """Returns the reference for each tag, or nothing if a mapping cannot describe the union."""
    tags = [tag for variant in variants for tag in variant.tags]
    is_complete = all(variant.tags and "$ref" in variant.node for variant in variants)
    if not (is_complete and all(isinstance(tag, str) for tag in tags) and len(set(tags)) == len(tags)):
        return {}
    return {tag: variant.node["$ref"] for variant in variants for tag in variant.tags}


def _descendants(name: str, children: Mapping[str, list[str]]) -> list[str]:
    found, stack = dict[str, None](), [name]
    while stack:
        if (current := stack.pop()) not in found:
            found[current] = None
            stack += reversed(children.get(current, []))
    return list(found)[1:]


def _mapping(node: Node) -> dict[str, str]:
    mapping = node["discriminator"].get("mapping") if tag_field(node) else None
    return {tag: link.removeprefix(COMPONENTS) for tag, link in mapping.items()} if isinstance(mapping, dict) else {}


def _members(node: Any, *keywords: str) -> list[Node]:
    members = [each for key in keywords for each in as_list(node.get(key))] if isinstance(node, dict) else []
    return [each for each in members if isinstance(each, dict)]


def _links(*names: str) -> list[Node]:
    return [{"$ref": COMPONENTS + name} for name in names]


def _as_key(value: Any) -> str:
    """Returns a tag as a key of `mapping`, which is always a string."""
    return value if isinstance(value, str) else json.dumps(value)
