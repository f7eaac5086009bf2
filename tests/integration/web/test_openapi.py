"""Forward compatibility: the current OpenAPI document accepts keys and codes that a later release may add."""

import json

import pytest
from jsonschema import Draft202012Validator  # type: ignore[import-untyped]

from relay.web.admin.openapi import document

DOCUMENT = document(multidb=True)


def test_no_response_schema_forbids_additional_properties() -> None:
    responses = [operation["responses"] for item in DOCUMENT["paths"].values() for operation in item.values()]
    assert json.dumps([responses, DOCUMENT["components"]]).count('"additionalProperties": false') == 0


@pytest.mark.parametrize(
    ("schema", "key"),
    [("Finding", "code"), ("EndpointWarning", "code"), ("CaptureProblem", "kind"), ("VacuumHolder", "kind")],
)
def test_enum_like_fields_accept_unknown_values_and_list_known_ones_as_examples(schema: str, key: str) -> None:
    described = DOCUMENT["components"]["schemas"][schema]["properties"][key]
    assert Draft202012Validator(described).is_valid("of_a_later_release")
    assert described["examples"]
