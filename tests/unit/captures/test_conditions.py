"""`relay check` warns about `when` conditions that do not fit the payloads of a captured table."""

from dataclasses import replace

import pytest

from relay.model.captures import CaptureDefinition
from relay.model.destination import Destination, RequestTemplate
from relay.operator.captures.conditions import mismatched_conditions
from relay.rules.matching.filter_syntax import parse_filter

CAPTURE = CaptureDefinition("public.pages", "pages", ["id"], None, None, None, "row", None)
COLUMNS = {"id": "number", "public": "boolean", "title": "string", "extra": None}
PUBLIC, QUOTED = ({"path": "$.public", "eq": value} for value in (True, "true"))


def warnings(when, options):
    entry = RequestTemplate("*", when=parse_filter(when))
    search = Destination("search", "https://search.example/", topics=("pages.*",), requests=(entry,))
    return [each.sentence for each in mismatched_conditions(search, replace(CAPTURE, **options), COLUMNS)]


@pytest.mark.parametrize(
    ("when", "options", "fix"),
    [
        ({"not": QUOTED}, {}, "true or false, without quotes"),
        ({"path": "$.id", "gt": "5"}, {}, "a number, without quotes"),
        ({"path": "$.title", "eq": True}, {}, "in quotes"),
        ({"path": "$.nope", "eq": 1}, {}, "correct the path"),
        (PUBLIC, {"columns": ["title"]}, "include the column"),
        (PUBLIC, {"shape": "change"}, 'use $.row.public, or capture the table with shape "row"'),
        (PUBLIC, {"shape": "supabase"}, "use $.record.public"),
        ({"path": "$.row.public", "eq": True}, {}, "use $.public"),
    ],
)
def test_condition_that_mismatches_the_captured_payload_gets_a_warning_with_a_fix(when, options, fix):
    [warning] = warnings(when, options)
    assert fix in warning


@pytest.mark.parametrize(
    ("when", "options"),
    [
        (PUBLIC, {}),
        (QUOTED, {"topic": "users"}),
        ({"any": [PUBLIC, QUOTED]}, {}),
        ({"path": "$.public", "eq": None}, {}),
        ({"path": "$.nope", "exists": False}, {}),
        ({"path": "$.extra.tags[0]", "eq": 1}, {}),
        ({"path": "$.title", "gt": 5}, {}),
        ({"path": "$.id", "eq": "NaN"}, {}),
        ({"path": "$.id", "eq": "5"}, {"as_text": ["id"]}),
        ({"path": "$.key.id", "eq": 5}, {"shape": "change", "columns": ["title"]}),
        ({"path": "$.old_record", "eq": None}, {"shape": "supabase"}),
    ],
)
def test_condition_compatible_with_the_captured_payload_gets_no_warning(when, options):
    assert warnings(when, options) == []
