"""Lists a payload's fields for the portal. The schema may be invalid, because validating it is optional."""

import json
from collections import deque
from collections.abc import Iterator
from typing import Any, NamedTuple

from relay.rules.schemas.bundle import TopicSchema
from relay.rules.schemas.traversal import (
    Node,
    allowed_values,
    as_list,
    is_required,
    listed_values,
    properties_of,
    referenced_name,
)
from relay.rules.schemas.variants import Alternative, Condition, Shape, find_shape, label_union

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


class Variant(NamedTuple):
    """The fields that a union has only if all `conditions` hold. A nested union has several conditions."""

    conditions: tuple[Condition, ...]
    description: str
    fields: list[Field]


class FieldList(NamedTuple):
    """The payload itself, followed by its fields in schema order. A truncated list omits the most nested fields."""

    fields: list[Field]
    variants: list[Variant]
    is_truncated: bool


class _Place(NamedTuple):
    """Where a row belongs: its sort key, its variant's sort key, and its ancestors' paths by structure."""

    position: tuple[int, ...]
    table: tuple[int, ...]
    ancestors: dict[frozenset[int], str]


class _PendingField(NamedTuple):
    place: _Place
    path: str
    node: Any
    is_required: bool


class _PendingVariant(NamedTuple):
    """`inherited` are the schemas of the enclosing object, and `shared` the fields that its table already lists."""

    place: _Place
    prefix: str
    alternative: Alternative
    inherited: list[Node]
    shared: list[str]


class _Parts(NamedTuple):
    """The schema objects that describe one value: those that always apply, and the alternatives of a union."""

    always: list[dict[str, Any]]
    alternatives: list[dict[str, Any]]

    def get(self, keyword: str, kind: type) -> list[Any]:
        return [part[keyword] for part in self.always + self.alternatives if isinstance(part.get(keyword), kind)]

    def items(self) -> Node:
        """Returns the combined schema of the array's items."""
        always, alternatives = ([p["items"] for p in parts if isinstance(p.get("items"), dict)] for parts in self)
        return {"allOf": always, "anyOf": alternatives}


def list_fields(schema: TopicSchema) -> FieldList:
    """Returns the fields that `schema` describes, following references, unions, arrays and nested objects."""
    return _Lister(schema).run()


class _Lister:
    """Visits the fields breadth first, so that truncation keeps the top levels."""

    def __init__(self, schema: TopicSchema) -> None:
        self._schema = schema
        self._rows: dict[tuple[int, ...], tuple[tuple[int, ...], Field]] = {}
        self._tables: dict[tuple[int, ...], Variant] = {(): Variant((), "", [])}
        self._queue = deque[_PendingField | _PendingVariant]()

    def run(self) -> FieldList:
        self._queue.append(
            _PendingField(_Place((), (), {}), "", self._schema.components[self._schema.root], is_required=False)
        )
        omits_variants = False
        while self._queue and len(self._rows) <= MAX_FIELDS:
            entry = self._queue.popleft()
            if isinstance(entry, _PendingField):
                self._add_field(entry)
            elif len(self._tables) <= MAX_FIELDS:
                self._add_variant(entry)
            else:
                omits_variants = True
        for _, (table, field) in sorted(self._rows.items()):
            self._tables[table].fields.append(field)
        unfinished = {entry.place.table for entry in self._queue}
        # A truncated variant without rows would seem to have no fields.
        variants = [
            each for key, each in sorted(self._tables.items()) if key and (each.fields or key not in unfinished)
        ]
        return FieldList(self._tables[()].fields, variants, omits_variants or bool(self._queue))

    def _add_field(self, entry: _PendingField) -> None:
        place, nodes, levels = entry.place, [entry.node], [_expand(entry.node, self._schema)]
        while levels[-1].get("items", dict) and len(levels) <= _MAX_ARRAY_DEPTH:
            nodes.append(levels[-1].items())
            levels.append(_expand(nodes[-1], self._schema))
        parts, prefix = levels[-1], entry.path + "[]" * (len(levels) - 1)
        shape = find_shape(nodes[-1], self._schema.components)
        structure = frozenset(map(id, parts.get("properties", dict) + parts.get("additionalProperties", dict)))
        # A variant's description does not describe the whole union.
        described = [*levels[:-1], _Parts(shape.parts, []) if shape.unions else parts]
        description = next((text for level in described for text in level.get("description", str)), "")
        description = "\n".join(filter(None, [description, *_describe_choices(shape)]))
        same_as = place.ancestors.get(structure) if structure else None
        field = Field(entry.path, _describe_type(levels), entry.is_required, description, _values(parts), same_as)
        self._rows[place.position] = place.table, field
        if same_as is None:
            self._queue_children(place._replace(ancestors=place.ancestors | {structure: prefix}), prefix, shape, [], [])

    def _add_variant(self, entry: _PendingVariant) -> None:
        place, (shape, conditions) = entry.place, entry.alternative
        description = next(iter(_Parts(shape.parts, []).get("description", str)), "")
        description = "\n".join(filter(None, [description, *_describe_choices(shape)]))
        self._tables[place.position] = Variant(self._tables[place.table].conditions + conditions, description, [])
        self._queue_children(place._replace(table=place.position), entry.prefix, shape, entry.inherited, entry.shared)

    def _queue_children(
        self, place: _Place, prefix: str, shape: Shape, inherited: list[Node], shared: list[str]
    ) -> None:
        parts = shape.parts + inherited
        children = {name: (_field_schema(parts, name), is_required(parts, name)) for name in shape.field_names()}
        variants = list[tuple[Alternative, list[str]]]()
        for shapes in shape.unions:
            alternatives, common = label_union(shapes, prefix, self._schema.components)
            for name, tags in common.items():
                merged = _field_schema(parts + shapes[0].parts, name)
                if tags:
                    merged = self._describe_tag(
                        tags, _field_schema(parts, name), [_field_schema(each.parts, name) for each in shapes]
                    )
                children[name] = (
                    merged,
                    is_required(parts, name) or all(is_required(each.parts, name) for each in shapes),
                )
            variants += [(alternative, list(common)) for alternative in alternatives]
        if any(others := _Parts(shape.parts, []).get("additionalProperties", dict)):
            children["*"] = {"allOf": others}, False
        names = [name for name in children if name not in shared][: MAX_FIELDS + 1]
        for index, name in enumerate(names):
            path = f"{prefix}.{name}" if prefix else name
            self._queue.append(_PendingField(place._replace(position=(*place.position, index)), path, *children[name]))
        for index, (alternative, listed) in enumerate(variants[: MAX_FIELDS + 1], len(names)):
            child = place._replace(position=(*place.position, index))
            self._queue.append(_PendingVariant(child, prefix, alternative, parts, shared + listed))

    def _describe_tag(self, tags: list[Any], declared: Node, by_variant: list[Node]) -> Node:
        """Returns a schema with all `tags`, and with the variants' description of the field if they agree on one."""
        first, *others = (_expand(each, self._schema).get("description", str) for each in by_variant)
        common = [{"description": text} for text in first if all(text in texts for texts in others)]
        return {"allOf": [{"enum": tags}, declared, *common]}


def _describe_choices(shape: Shape) -> Iterator[str]:
    """Explains each union whose members only require fields, which are optional individually."""
    for part in shape.parts:
        for keyword, amount in (("anyOf", "at least"), ("oneOf", "exactly")):
            members = as_list(part.get(keyword))
            if members and all(isinstance(m, dict) and m.get("required") and not properties_of(m) for m in members):
                choices = (" and ".join(map(str, as_list(each["required"]))) for each in members)
                yield f"Requires {amount} one of: {'; '.join(choices)}."


def _field_schema(parts: list[Node], name: str) -> Node:
    return {"allOf": [properties_of(part)[name] for part in parts if name in properties_of(part)]}


def _expand(node: Any, schema: TopicSchema) -> _Parts:
    parts, seen, stack = _Parts([], []), set[int](), [(node, False)]
    while stack:
        node, is_alternative = stack.pop()
        if not isinstance(node, dict) or id(node) in seen:
            continue
        seen.add(id(node))
        (parts.alternatives if is_alternative else parts.always).append(node)
        target = schema.components.get(referenced_name(node))
        children = [(child, is_alternative) for child in (target, *as_list(node.get("allOf")))]
        children += [(child, True) for key in ("anyOf", "oneOf") for child in as_list(node.get(key))]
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
    implied = implied or [_JSON_TYPES.get(type(value), "object") for value in listed_values(part)]
    suffix = f" ({part['format']})" if "format" in part else ""
    return [str(name) + ("" if name == "null" else suffix) for name in as_list(part.get("type", implied))]


def _values(parts: _Parts) -> tuple[str, ...]:
    # An alternative that accepts any value of its type makes the other alternatives' values mere examples.
    is_open = any(not listed_values(part) and part.get("type", "null") != "null" for part in parts.alternatives)
    alternatives = [] if is_open else [value for part in parts.alternatives for value in listed_values(part)]
    values = allowed_values(parts.always) or alternatives
    return tuple(dict.fromkeys(json.dumps(value, ensure_ascii=False) for value in values))
