"""The list of fields that the portal derives from a schema."""

import pytest

from relay.rules.schemas.bundle import bundle
from relay.rules.schemas.fields import MAX_FIELDS, list_fields
from tests.support.topic_schemas import ORDER

STRING = {"type": "string"}


def fields(schema):
    return list_fields(bundle("a", schema, set()))


def summary(schema):
    return [(each.path, each.type, each.is_required) for each in fields(schema).fields[1:]]


def test_fields_are_listed_in_schema_order_until_they_recurse():
    assert fields(ORDER).fields == [
        ("", "object", False, "", (), None),
        ("order_id", "integer", True, "The order's number.", (), None),
        ("paid_at", "string (date-time) or null", False, "When the payment arrived.", (), None),
        ("method", "string", False, "", ('"card"', '"transfer"'), None),
        ("items", "array of object", True, "The products in the order.", (), None),
        ("items[].sku", "string", True, "The product's stock keeping unit.", (), None),
        ("items[].count", "integer", False, "", (), None),
        ("items[].parts", "array of object", False, "", (), "items[]"),
    ]


def test_nullable_object_keeps_its_required_fields():
    address = {"properties": {"city": STRING}, "required": ["city"]}
    schema = {"properties": {"to": {"anyOf": [{"$ref": "#/$defs/a"}, {"type": "null"}]}}, "$defs": {"a": address}}
    assert summary(schema) == [("to", "object or null", False), ("to.city", "string", True)]


def test_field_of_a_union_is_required_only_if_every_variant_requires_it():
    variants = [{"properties": {"kind": STRING, name: STRING}, "required": ["kind", name]} for name in ("a", "b")]
    assert summary({"oneOf": variants}) == [("kind", "string", True), ("a", "string", False), ("b", "string", False)]


def test_all_of_combines_fields():
    schema = {"allOf": [{"properties": {"a": STRING}}, {"additionalProperties": STRING, "required": ["a"]}]}
    assert summary(schema) == [("a", "string", True), ("*", "string", False)]


def test_enum_without_a_type_gets_the_type_of_its_values():
    assert summary({"properties": {"a": {"enum": ["x", 1, None]}}}) == [("a", "string or integer or null", False)]


def test_exponentially_large_schema_is_truncated_but_keeps_its_top_level_fields():
    levels = {str(n): {"properties": {key: {"$ref": f"#/$defs/{n + 1}"} for key in "abc"}} for n in range(40)}
    listed = fields({"$ref": "#/$defs/0", "$defs": levels | {"40": STRING}})
    assert (listed.is_truncated, len(listed.fields[1:])) == (True, MAX_FIELDS)
    assert {"a", "b", "c"} <= {each.path for each in listed.fields}


@pytest.mark.parametrize("value", [None, True, 7, "text", [[]], {"a": []}])
def test_invalid_keywords_are_tolerated_because_validation_is_optional(value):
    keywords = ("type", "properties", "items", "required", "enum", "anyOf", "allOf", "description", "format")
    assert summary({"properties": {"a": dict.fromkeys(keywords, value)}})[0][0] == "a"
