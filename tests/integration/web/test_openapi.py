"""A client that validates responses with today's OpenAPI document accepts what a later release may add."""

import json

import pytest
from jsonschema import Draft202012Validator  # type: ignore[import-untyped]

from relay.web.admin.openapi import document

DOCUMENT = document(multidb=True)


def test_no_response_forbids_further_keys() -> None:
    responses = [operation["responses"] for item in DOCUMENT["paths"].values() for operation in item.values()]
    assert json.dumps([responses, DOCUMENT["components"]]).count('"additionalProperties": false') == 0


@pytest.mark.parametrize(
    ("schema", "key"),
    [("Finding", "code"), ("EndpointWarning", "code"), ("CaptureProblem", "kind"), ("VacuumHolder", "kind")],
)
def test_a_new_code_is_valid_and_the_known_ones_are_named(schema: str, key: str) -> None:
    described = DOCUMENT["components"]["schemas"][schema]["properties"][key]
    assert Draft202012Validator(described).is_valid("of_a_later_release")
    assert described["examples"]
