"""Which payloads a filter matches, and which filter definitions are rejected."""

import json
from functools import reduce

import pytest
from hypothesis import given, seed, settings
from hypothesis import strategies as st

from relay.rules.matching.filter_syntax import JUNCTIONS, OPERATORS, FilterError, parse_filter
from relay.rules.matching.filters import evaluate, rejects

ORDER = b"""
{"total": 19.99, "price": "120.50", "id": 9007199254740993, "currency": "EUR", "paid": true, "count": 1,
 "coupon": null, "at": "2026-03-01T10:00:00Z", "items": [{"sku": "A-1"}, {"sku": "B-2"}], "a.b": {"c": 0}}
"""
YES, NO = {"path": "$.paid", "eq": True}, {"path": "$.paid", "eq": False}


@pytest.mark.parametrize(
    ("written", "passes"),
    [
        ({"path": "$.currency", "eq": "EUR"}, True),
        ({"path": "$.currency", "eq": "eur"}, False),
        ({"path": "$.total", "eq": 19.99}, True),
        ({"path": "$.count", "eq": 1.0}, True),
        ({"path": "$.id", "eq": 9007199254740993}, True),
        ({"path": "$.id", "eq": 9007199254740992}, False),
        ({"path": "$.paid", "eq": 1}, False),
        ({"path": "$.count", "eq": True}, False),
        ({"path": "$.count", "eq": "1"}, False),
        ({"path": "$.coupon", "eq": None}, True),
        ({"path": "$.missing", "eq": None}, False),
        ({"path": "$.items", "eq": None}, False),
        ({"path": "$.currency", "in": ["USD", "EUR", 1]}, True),
        ({"path": "$.currency", "in": ["USD"]}, False),
        ({"path": "$.total", "gte": 19.99}, True),
        ({"path": "$.total", "gt": 19.99}, False),
        ({"path": "$.total", "lte": 19.99}, True),
        ({"path": "$.total", "lt": 19.99}, False),
        ({"path": "$.total", "gt": 10, "lt": 20}, True),
        ({"path": "$.total", "gt": 10, "lt": 15}, False),
        ({"path": "$.price", "gt": 99}, True),
        ({"path": "$.price", "eq": 120.5}, True),
        ({"path": "$.currency", "gt": 0}, False),
        ({"path": "$.paid", "gt": 0}, False),
        ({"path": "$.total", "gt": "1"}, False),
        ({"path": "$.at", "gte": "2026-03"}, True),
        ({"path": "$.items[0].sku", "prefix": "A-"}, True),
        ({"path": "$.items[-1].sku", "prefix": "A-"}, False),
        ({"path": "$.total", "prefix": "19"}, False),
        ({"path": "$.coupon", "exists": True}, True),
        ({"path": "$.items[2]", "exists": False}, True),
        ({"path": "$.currency[0]", "exists": True}, False),
        ({"path": "$.total.cents", "exists": True}, False),
        ({"path": "$['a.b'].c", "eq": 0}, True),
        ({"path": '$["a\\u002eb"]["c"]', "eq": 0}, True),
        ({"all": [YES, YES]}, True),
        ({"all": [YES, NO]}, False),
        ({"any": [NO, YES]}, True),
        ({"any": [NO, NO]}, False),
        ({"not": YES}, False),
        ({"not": {"path": "$.missing", "gt": 1}}, True),
    ],
    ids=json.dumps,
)
def test_filter_operators_evaluate_against_the_payload(written: object, *, passes: bool) -> None:
    assert evaluate(parse_filter(written), ORDER) is passes
    assert rejects(parse_filter(written), ORDER) is not passes


@pytest.mark.parametrize(
    "body",
    [b"", b"<a/>", b"\xff", b'{"paid": NaN}', b"{} {}", b"[" * 500_000 + b"]" * 500_000, b"1e" + b"9" * 30],
    ids=["empty", "XML", "not UTF-8", "NaN", "two values", "too deep", "too large"],
)
def test_payload_that_cannot_be_evaluated_is_never_filtered_out(body: bytes) -> None:
    for written in (YES, {"not": YES}):
        assert evaluate(parse_filter(written), body) is None
        assert not rejects(parse_filter(written), body)


@pytest.mark.parametrize(
    ("written", "place", "words"),
    [
        ("$.total > 1", (), "expected a condition such as"),
        ({}, (), "expected a condition such as"),
        ({"path": "$.a"}, (), "has only a path"),
        ({"eq": 1}, (), "has no path"),
        ({"path": "$.a", "matches": "(a+)+"}, ("matches",), "unknown key"),
        ({"all": [YES], "path": "$.a"}, ("all",), "must be the only key"),
        ({"any": []}, ("any",), "at least one filter"),
        ({"not": [YES]}, ("not",), "expected a condition such as"),
        ({"all": [YES, {"path": "total", "eq": 1}]}, ("all", 1, "path"), "expected a path such as"),
        ({"path": "$..a", "eq": 1}, ("path",), "at character 2"),
        ({"path": "$.a[*]", "eq": 1}, ("path",), "at character 4"),
        ({"path": '$["\\x"]', "eq": 1}, ("path",), "at character 2"),
        ({"path": "$.a", "eq": [1]}, ("eq",), "expected text"),
        ({"path": "$.a", "eq": float("nan")}, ("eq",), "a finite number"),
        ({"path": "$.a", "in": "EUR"}, ("in",), "expected a list"),
        ({"path": "$.a", "gt": True}, ("gt",), "expected a number or text"),
        ({"path": "$.a", "prefix": 4}, ("prefix",), "put numbers in quotes"),
        ({"path": "$.a", "exists": "yes"}, ("exists",), "expected true or false"),
    ],
)
def test_invalid_filter_is_rejected_with_the_location_of_the_error(
    written: object, place: tuple[object, ...], words: str
) -> None:
    with pytest.raises(FilterError, match=words) as refused:
        parse_filter(written)
    assert refused.value.location == place


@pytest.mark.parametrize(
    ("of_size", "most"),
    [
        (lambda size: {"any": [YES] * size}, 100),
        (lambda size: {"path": "$.a", "in": list(range(size))}, 1_000),
        (lambda size: reduce(lambda inner, _: {"not": inner}, range(size - 1), YES), 7),
        (lambda size: {"path": "$.a", "eq": "x" * size}, 255),
        (lambda size: {"path": "$." + "a" * (size - 2), "eq": 1}, 255),
    ],
    ids=["tests", "values", "levels", "text", "path"],
)
def test_filter_is_accepted_at_each_size_limit_and_rejected_above_it(of_size, most: int) -> None:
    parse_filter(of_size(most))
    with pytest.raises(FilterError, match=f"{most:,}"):
        parse_filter(of_size(most + 1))


def test_filters_for_1_and_true_are_not_equal() -> None:
    assert parse_filter({"path": "$.a", "eq": 1}) != parse_filter({"path": "$.a", "eq": True})


SCALARS = st.none() | st.booleans() | st.integers() | st.floats() | st.sampled_from(["", "a", "1", "-1e9", "$.a"])
VALUES = st.recursive(SCALARS, lambda each: st.lists(each) | st.dictionaries(st.just("a"), each), max_leaves=4)
TESTS = st.builds(
    lambda path, operator, operand: {"path": path, operator: operand},
    st.sampled_from(["$", "$.a", "$[0]", "$.a[-1].a"]),
    st.sampled_from((*OPERATORS, *JUNCTIONS)),
    VALUES,
)


@seed(1)
@settings(max_examples=150, deadline=None, database=None)
@given(TESTS, VALUES)
def test_any_valid_condition_evaluates_to_the_opposite_of_its_negation(written: object, payload: object) -> None:
    try:
        plain, negated = parse_filter(written), parse_filter({"not": written})
    except FilterError:
        return
    body = json.dumps(payload).encode()
    assert (evaluate(plain, body), evaluate(negated, body)) in {(True, False), (False, True), (None, None)}
