"""Evaluates conditions on the structure of a payload, to find the results that its jobs can produce."""

import re
from collections.abc import Iterator
from dataclasses import replace
from decimal import Decimal

from relay.model.filter import Comparison, Condition, Contains, Exists, JsonPath, Junction, OneOf, Predicate, Prefix
from relay.operator.captures.payload_check.payloads import Payload, Value
from relay.rules.matching.filters import matches_predicate, possible_results

#: A condition that compares the value at its path.
ValueTest = OneOf | Comparison | Prefix

# to_jsonb encodes these numeric values as JSON strings.
_NOT_FINITE = frozenset({"NaN", "Infinity", "-Infinity"})
_TIME_START = re.compile(r"[0-9]|-?infinity|$")


def can_match(predicate: Predicate, payload: Payload, *, without: JsonPath | None = None) -> bool:
    """Whether some job with this payload can match the predicate. `without` selects the jobs that lack that path."""

    def results_of(test: Condition) -> set[bool]:
        if isinstance(test, Contains):
            return {True, False}
        is_excluded = without is not None and test.path[: len(without)] == without
        return _test_results(test, None if is_excluded else payload.find(test.path))

    return True in possible_results(predicate, results_of)


def path_tests(predicate: Predicate) -> Iterator[Exists | ValueTest]:
    """Yields the conditions in the predicate that read a path."""
    if isinstance(predicate, Junction):
        for part in predicate.parts:
            yield from path_tests(part)
    elif not isinstance(predicate, Contains):
        yield predicate


def can_accept(test: ValueTest, value: Value) -> bool:
    """Whether the comparison is true for some of the values that `value` describes."""
    return True in _test_results(test, value)


def _test_results(test: Exists | ValueTest, value: Value | None) -> set[bool]:
    if value is None:
        return {isinstance(test, Exists) and not test.wanted}
    if isinstance(test, Exists):
        return {test.wanted} if value.presence == "always" else {True, False}
    if value.choices:
        return {matches_predicate(replace(test, path=()), choice) for choice in value.choices}
    return {True, False} if any(_can_match_operand(operand, value) for operand in _operands(test)) else {False}


def _operands(test: ValueTest) -> list[Decimal | str | bool | None]:
    if isinstance(test, OneOf):
        return [*test.numbers, *test.others]
    return [test.start if isinstance(test, Prefix) else test.bound]


def _can_match_operand(operand: Decimal | str | bool | None, value: Value) -> bool:  # noqa: FBT001
    if value.kind is None:
        return True
    if operand is None:
        return value.is_nullable
    if isinstance(operand, bool):
        return value.kind == "boolean"
    if isinstance(operand, Decimal):
        return value.kind in ("number", "string")  # a numeric string also matches as a number
    is_time = value.kind == "timestamp" and _TIME_START.match(operand) is not None
    return value.kind == "string" or is_time or (value.kind == "number" and operand in _NOT_FINITE)
