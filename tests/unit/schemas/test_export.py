"""The OpenAPI export: the document is valid, and its schemas accept the same payloads as the originals."""

import json

import pytest
from jsonschema import Draft202012Validator, validators
from openapi_spec_validator import OpenAPIV31SpecValidator
from referencing import Registry

from relay.model.endpoints import CatalogTopic
from relay.rules.schemas.openapi import export_catalog
from tests.support.endpoints.policy import POLICY
from tests.support.schema_dialects import CASES as DIALECTS
from tests.support.topic_schemas import ORDER, load_valid

INTEGER = {"type": "integer"}
DRAFT_4, DRAFT_7 = (f"http://json-schema.org/draft-0{n}/schema#" for n in (4, 7))
# Each case has a schema, a valid payload and an invalid payload.
CASES = {
    "recursive definition": (
        ORDER,
        {"order_id": 1, "items": [{"sku": "a", "parts": [{"sku": "b"}]}]},
        {"order_id": 1, "items": [{"sku": "a", "parts": [{}]}]},
    ),
    "recursive root": ({"type": "array", "items": {"$ref": "#"}}, [[[]]], [[1]]),
    "pointer to a field": ({"properties": {"a": INTEGER, "b": {"$ref": "#/properties/a"}}}, {"b": 1}, {"b": ""}),
    "escaped pointer": ({"$ref": "#/$defs/a~1b%20c", "$defs": {"a/b c": INTEGER}}, 1, ""),
    "anchor": ({"$ref": "#n", "$defs": {"a": {"$anchor": "n", **INTEGER}}}, 1, ""),
    "own id": ({"$id": "https://a.example/s", "$ref": "https://a.example/s#/$defs/a", "$defs": {"a": INTEGER}}, 1, ""),
    "urn": ({"$id": "urn:shop:order", "$ref": "#/$defs/a", "$defs": {"a": INTEGER}}, 1, ""),
    "embedded resource": (
        {"$ref": "b", "$defs": {"a": {}, "b": {"$id": "b", "$ref": "#/$defs/a", "$defs": {"a": INTEGER}}}},
        1,
        "",
    ),
    "keywords as field names": ({"properties": {"$id": INTEGER, "definitions": INTEGER}}, {}, {"definitions": ""}),
    "reference as data": ({"const": {"$ref": "#/a"}}, {"$ref": "#/a"}, {}),
    "draft 7 tuple": ({"$schema": DRAFT_7, "items": [INTEGER], "additionalItems": False}, [1], [1, 2]),
    "draft 7 open tuple": ({"$schema": DRAFT_7, "items": [INTEGER]}, [1, ""], [""]),
    "draft 7 siblings": (
        {"$schema": DRAFT_7, "$ref": "#/definitions/a", "minimum": 5, "definitions": {"a": INTEGER}},
        1,
        "",
    ),
    "draft 7 dependencies": ({"$schema": DRAFT_7, "type": "object", "dependencies": {"a": ["b"]}}, {}, {"a": 1}),
    "draft 4 bound": ({"$schema": DRAFT_4, "type": "number", "minimum": 0, "exclusiveMinimum": True}, 1, 0),
}


def export(schemas):
    topics = [CatalogTopic(name, "", None) for name in schemas]
    return json.loads(export_catalog("Shop", topics, load_valid(schemas), POLICY))


def accepts(document, topic, payload):
    schema = document["webhooks"][topic]["post"]["requestBody"]["content"]["application/json"]["schema"]
    return Draft202012Validator(schema | {"components": document["components"]}, registry=Registry()).is_valid(payload)


@pytest.mark.parametrize("case", CASES)
def test_exported_schema_accepts_the_same_payloads_as_the_original(case):
    schema, *payloads = CASES[case]
    original, document = validators.validator_for(schema)(schema, registry=Registry()), export({"a": schema})
    assert [original.is_valid(each) for each in payloads] == [True, False]
    assert [accepts(document, "a", each) for each in payloads] == [True, False]


@pytest.mark.parametrize("case", DIALECTS)
def test_exported_schema_has_the_meaning_that_its_source_intended(case):
    schema, valid, invalid = DIALECTS[case]
    document = export({"a": schema})
    assert [each for each in valid + invalid if accepts(document, "a", each)] == valid


def test_document_is_valid_openapi():
    schemas = {name.replace(" ", "/"): schema for name, (schema, *_) in (CASES | DIALECTS).items()}
    OpenAPIV31SpecValidator(export(schemas | {"no.schema": None, "3:d": INTEGER, "_": INTEGER})).validate()


def test_topics_with_similar_names_keep_their_own_schemas():
    document = export({"order.paid": INTEGER, "order_paid": {"type": "string"}})
    assert [accepts(document, topic, 1) for topic in ("order.paid", "order_paid")] == [True, False]


def test_discriminator_mapping_refers_to_the_exported_components():
    union = {"oneOf": [{"$ref": "#/$defs/Card"}], "$defs": {"Card": {"type": "object"}}}
    document = export({"paid": union | {"discriminator": {"propertyName": "by", "mapping": {"card": "#/$defs/Card"}}}})
    schema = document["components"]["schemas"]["Paid"]
    assert schema["discriminator"]["mapping"] == {"card": schema["oneOf"][0]["$ref"]}


@pytest.mark.parametrize("case", ["no mapping", "mapping by name", "inheritance", "base lists its subtypes"])
def test_discriminator_maps_the_original_tags_to_the_renamed_components(case):
    schemas = export({"paid": DIALECTS[case].schema})["components"]["schemas"].values()
    [mapping] = [each["discriminator"]["mapping"] for each in schemas if "discriminator" in each]
    assert mapping == {tag: f"#/components/schemas/Paid{tag}" for tag in ("Card", "Transfer")}


def test_access_modes_are_not_exported_because_tools_omit_read_only_fields_from_requests():
    assert "Only" not in json.dumps(export({"a": DIALECTS["access modes"].schema}))


def test_other_subtypes_of_the_payloads_base_are_not_exported():
    assert "iban" not in json.dumps(export({"a": DIALECTS["one subtype"].schema}))


def test_rest_of_an_openapi_document_is_not_exported():
    schema = {"openapi": "3.0.3", "paths": {"/internal": {}}, "$ref": "#/components/schemas/A"}
    assert "internal" not in json.dumps(export({"a": schema | {"components": {"schemas": {"A": INTEGER}}}}))


def test_comments_and_unused_definitions_are_not_exported():
    document = export({"a": {"type": "object", "$comment": "internal", "$defs": {"internal": INTEGER}}})
    assert "internal" not in json.dumps(document).lower()


@pytest.mark.parametrize("case", ["base without a mapping", "base and one of its subtypes"])
def test_subtype_that_the_schema_does_not_name_is_not_exported(case):
    assert "iban" not in json.dumps(export({"a": DIALECTS[case].schema}))


@pytest.mark.parametrize("section", ["paths", "webhooks"])
def test_reference_into_an_openapi_document_exports_only_its_target(section):
    operations = {"/orders": {"schema": INTEGER, "summary": "internal"}, "/internal": {}}
    document = export({"a": {"openapi": "3.1.0", section: operations, "$ref": f"#/{section}/~1orders/schema"}})
    assert [accepts(document, "a", each) for each in (1, "")] == [True, False]
    assert "internal" not in json.dumps(document)


def test_one_of_with_nullable_members_still_rejects_other_values_that_match_twice():
    document = export({"a": {"oneOf": [{"type": kind, "nullable": True} for kind in ("integer", "number")]}})
    assert [accepts(document, "a", each) for each in (None, 1.5, 1)] == [True, True, False]


def test_one_of_without_nullable_keeps_its_standard_meaning():
    assert not accepts(export({"a": {"oneOf": [{"type": ["string", "null"]}, {"type": "null"}]}}), "a", None)
