"""The list of fields that the portal derives from a schema."""

import pytest

from relay.rules.schemas.bundle import bundle
from relay.rules.schemas.fields import MAX_FIELDS, list_fields
from tests.support.schema_dialects import CASES, record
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


def variants(schema):
    return [
        (
            [(each.path, *(each.values or [each.name])) for each in variant.conditions],
            [(each.path, each.is_required) for each in variant.fields],
        )
        for variant in fields(schema).variants
    ]


@pytest.mark.parametrize("case", ["no mapping", "tags only in the names", "inheritance", "base lists its subtypes"])
def test_tagged_union_lists_the_tag_once_and_each_variant_with_its_required_fields(case):
    schema = CASES[case].schema
    [tag] = fields(schema).fields[1:]
    assert (tag.path, tag.is_required, tag.values) == ("method", True, ('"Card"', '"Transfer"'))
    assert variants(schema) == [
        ([("method", '"Card"')], [("last4", True)]),
        ([("method", '"Transfer"')], [("iban", True)]),
    ]


def test_union_without_tags_lists_shared_fields_once_and_numbers_its_variants():
    union = {"oneOf": [record(id=STRING, a=STRING) | {"title": "Home"}, record(id=STRING, b=STRING)]}
    assert summary(union) == [("id", "string", True)]
    assert variants(union) == [([("", "Home")], [("a", True)]), ([("", "variant 2")], [("b", True)])]


def test_union_inside_a_variant_has_the_conditions_of_both():
    inner = {"anyOf": [record(by={"const": n}, **{f"f{n}": STRING}) for n in (1, 2)] + [{"type": "null"}]}
    outer = {"oneOf": [record(ok={"const": True}, rows={"items": inner}), record(ok={"const": False})]}
    assert variants(outer) == [
        ([("ok", "true")], [("rows", True), ("rows[].by", True)]),
        ([("ok", "true"), ("rows[].by", "1")], [("rows[].f1", True)]),
        ([("ok", "true"), ("rows[].by", "2")], [("rows[].f2", True)]),
        ([("ok", "false")], []),
    ]


def test_union_is_not_described_by_its_first_variant():
    union = {"oneOf": [record(a=STRING) | {"description": "First."}, record(b=STRING)]}
    listed = fields(union)
    assert (listed.fields[0].description, listed.variants[0].description) == ("", "First.")


def test_union_with_too_many_variants_shows_the_first_ones():
    listed = fields({"oneOf": [record(by={"const": n}, **{f"f{n}": STRING}) for n in range(MAX_FIELDS + 50)]})
    assert (listed.is_truncated, listed.variants[0].fields[0].path) == (True, "f0")


def test_exponentially_large_union_is_truncated():
    levels = {str(n): record(a=STRING) | {"oneOf": [{"$ref": f"#/$defs/{n + 1}"}] * 3} for n in range(40)}
    assert len(fields({"$ref": "#/$defs/0", "$defs": levels | {"40": record(b=STRING)}}).variants) <= MAX_FIELDS


def test_nullable_field_has_the_type_null():
    assert summary(record(a=STRING | {"nullable": True})) == [("a", "string or null", True)]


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
    keywords += ("oneOf", "discriminator", "nullable", "writeOnly", "title", "components", "$defs")
    assert summary({"properties": {"a": dict.fromkeys(keywords, value)}})[0][0] == "a"


@pytest.mark.parametrize(("keyword", "amount"), [("anyOf", "at least"), ("oneOf", "exactly")])
def test_object_says_which_of_its_optional_fields_it_needs(keyword, amount):
    choice = {keyword: [{"required": ["email"]}, {"required": ["phone", "country"]}]}
    schema = {"description": "A contact.", "properties": dict.fromkeys(["email", "phone", "country"], STRING), **choice}
    assert fields(schema).fields[0].description == f"A contact.\nRequires {amount} one of: email; phone and country."
