"""Rewrites keywords that validators and type generators would interpret differently in an OpenAPI 3.1 webhook."""

from collections.abc import Iterator
from typing import Any

from relay.rules.schemas.drafts import ANNOTATIONS
from relay.rules.schemas.traversal import COMBINATORS, UNIONS, Node, as_list, collect_parts, properties_of, walk


def convert_nullable(node: Node) -> Node:
    """Adds the type `null` for OpenAPI 3.0's `nullable`, which validators ignore.

    `nullable: true` remains as a marker until `allow_null_in_unions` removes it.
    """
    node = _convert_nullable_members(node)
    result = {key: value for key, value in node.items() if key != "nullable"}
    if node.get("nullable") is not True:
        return result
    if not result.keys().isdisjoint({"$ref", "const", *COMBINATORS}):
        annotations = {key: result.pop(key) for key in node if key in ANNOTATIONS}
        return {**annotations, "anyOf": [result, {"type": "null"}], "nullable": True}
    for key, null in (("type", "null"), ("enum", None)):
        if result.get(key) and null not in as_list(result[key]):
            result[key] = [*as_list(result[key]), null]
    return result | {"nullable": True}


def _convert_nullable_members(node: Node) -> Node:
    """Reads a member `{nullable: true}` of `allOf` or `oneOf` as "or null", which is how zod-to-openapi means it.

    In `anyOf`, the same member can also stand for any value, so it is unchanged.
    """
    if any(map(_is_only_nullable, members := as_list(node.get("oneOf")))):
        node = node | {"oneOf": [each | {"type": "null"} if _is_only_nullable(each) else each for each in members]}
    members = as_list(node.get("allOf"))
    if others := [each for each in members if not _is_only_nullable(each)]:
        for member in filter(_is_only_nullable, members):
            node = member | node | {"allOf": others}
    return node


def _is_only_nullable(node: Any) -> bool:
    return isinstance(node, dict) and node.keys() - ANNOTATIONS == {"nullable"}


def allow_null_in_unions(components: dict[str, Any]) -> None:
    """Makes a `oneOf` with a `nullable` member accept null, which it rejects if null also matches another member."""
    nodes = list(walk(*components.values()))
    for node in nodes if any("nullable" in node for node in nodes) else ():
        members = [each for each in as_list(node.get("oneOf")) if _types_allow_null(collect_parts(each, components))]
        if len(members) > 1 and _has_nullable(members, components):
            union = {key: node.pop(key) for key in ("oneOf", "discriminator") if key in node}
            choice = {"anyOf": [union, {"type": "null"}]}
            node.update({"allOf": [*as_list(node.get("allOf")), choice]} if "anyOf" in node else choice)
    for node in nodes:
        node.pop("nullable", None)


def _types_allow_null(parts: list[Node]) -> bool:
    return all("null" in as_list(part.get("type", "null")) for part in parts)


def _has_nullable(members: list[Any], components: dict[str, Any]) -> bool:
    """Whether one of a union's `members`, or a member of a nested union, accepts null because of `nullable`."""
    seen, stack = set[int](), list(members)
    while stack:
        if id(member := stack.pop()) not in seen and _types_allow_null(parts := collect_parts(member, components)):
            if any("nullable" in part for part in parts):
                return True
            seen.add(id(member))
            stack += [each for part in parts for key in UNIONS for each in as_list(part.get(key))]
    return False


def separate_fields(node: Node) -> None:
    """Moves a `$ref` or `anyOf` into `allOf` if `node` also declares fields, which means the same.

    Generators ignore the fields next to a `$ref`, and take the fields next to `anyOf` for one more alternative.
    """
    for key, fields in (("$ref", {"properties", "required"}), ("anyOf", {"properties"})):
        if key in node and not fields.isdisjoint(node):
            node["allOf"] = [{key: node.pop(key)}, *as_list(node.get("allOf"))]


def remove_access_modes(components: dict[str, Any]) -> None:
    """Removes `readOnly` and `writeOnly`, and makes write-only fields optional.

    A payload corresponds to a response of the sender's API, but OpenAPI describes it as a request, from which tools
    omit read-only fields such as `id`. A write-only field is not removed, because the producer may send it anyway.
    """
    nodes = list(walk(*components.values()))
    if any(node.get("writeOnly") is True for node in nodes):
        # In a condition, `required` tests for a field instead of demanding it.
        conditions = {id(each) for node in nodes for each in walk(node.get("if"), node.get("not"))}
        loosened = {id(part) for node in nodes if id(node) not in conditions for part in _unrequire(node, components)}
        for node in nodes:
            parts = collect_parts({"allOf": node.get("oneOf")}, components)
            if node.keys().isdisjoint({"anyOf", "discriminator"}) and not loosened.isdisjoint(map(id, parts)):
                node["anyOf"] = node.pop("oneOf")  # a payload can now match several variants
    for node in nodes:
        node.pop("readOnly", None)
        node.pop("writeOnly", None)


def _unrequire(node: Node, components: dict[str, Any]) -> Iterator[Node]:
    """Makes write-only fields optional in `node` and its inline `allOf`, and yields the schemas that it changes."""
    if not (requiring := [part for part in collect_parts(node, {}) if isinstance(part.get("required"), list)]):
        return
    names = [
        name
        for part in collect_parts(node, components)
        for name, field in properties_of(part).items()
        if any(each.get("writeOnly") is True for each in collect_parts(field, components))
    ]
    for part in requiring:
        if any(name in names for name in part["required"]):
            part["required"] = [name for name in part["required"] if name not in names]
            yield part
