"""Reads a filter from the plain values of YAML or JSON.

    filter = {all: [filter, …]} | {any: [filter, …]} | {not: filter} | {path: PATH, OPERATOR: value, …}

`success_when` also accepts the condition {contains: TEXT}, and the key `statuses` at its top level.

A PATH selects at most one value (`relay.rules.matching.json_path`). The limits below therefore bound the cost of every
filter, whoever writes it and whatever the payload is.
"""

import contextlib
import math
from decimal import Decimal

from relay.model.filter import (
    Comparison,
    Contains,
    Exists,
    Filter,
    JsonPath,
    Junction,
    OneOf,
    Predicate,
    Prefix,
    ResponseCheck,
)
from relay.rules.matching import json_path
from relay.text.json_text import DuplicateKeyDict, RawNumber, write_json

MAX_CONDITIONS = 100
MAX_VALUES = 1_000
MAX_DEPTH = 7
MAX_TEXT_LENGTH = 255
JUNCTIONS = ("all", "any", "not")
OPERATORS = ("eq", "in", "lt", "lte", "gt", "gte", "prefix", "exists")
#: HTTP forbids a body with these statuses, so `success_when` never applies to them.
BODILESS_STATUSES = frozenset({204, 205, 304})

# Examples are JSON, which tenants must write and which is YAML too.
_EXAMPLE = '{"path": "$.total", "gte": 100}'

#: The keys and indexes that lead to a part of a filter or a body.
Location = tuple[str | int, ...]


class FilterError(ValueError):
    """What is wrong with the part of a filter at `place`. The text quotes no value."""

    def __init__(self, location: Location, sentence: str) -> None:
        super().__init__(sentence)
        self.location = location


def parse_filter(written: object) -> Filter:
    """Returns the filter. Raises FilterError."""
    predicate = _Reader().predicate(written, (), level=1)
    return Filter(write_json(written, ensure_ascii=False), predicate)


def parse_response_check(written: object) -> ResponseCheck:
    """Returns the setting `success_when`. Raises FilterError."""
    if not isinstance(written, dict) or written.keys() <= {"statuses"}:
        raise FilterError((), "expected a condition such as {path: $.ok, eq: true} or {contains: accepted}")
    condition = {key: value for key, value in written.items() if key != "statuses"}
    predicate = _Reader(of_response=True).predicate(condition, (), level=1)
    statuses = _statuses(written["statuses"]) if "statuses" in written else frozenset()
    return ResponseCheck(write_json(written, ensure_ascii=False), predicate, statuses)


def _statuses(written: object) -> frozenset[int]:
    if not isinstance(written, list) or not written:
        raise FilterError(("statuses",), "expected a list of at least one HTTP status code, such as [404]")
    for index, status in enumerate(written):
        if not isinstance(status, int) or not 200 <= status <= 499:
            raise FilterError(("statuses", index), "expected an HTTP status code from 200 to 499")
        if status in BODILESS_STATUSES:
            raise FilterError(("statuses", index), "a response with this status has no body to check; remove it")
    return frozenset(written)


class _Reader:
    """Counts tests and values while it reads, and stops at the limits."""

    def __init__(self, *, of_response: bool = False) -> None:
        self._of_response = of_response
        self._tests = 0
        self._values = 0

    def predicate(self, written: object, place: Location, *, level: int) -> Predicate:
        """Returns the predicate of a filter, or of a part of one."""
        if not isinstance(written, dict) or not written:
            raise FilterError(place, f"expected a condition such as {_EXAMPLE}, or one of the keys all, any and not")
        if isinstance(written, DuplicateKeyDict):
            raise FilterError(place, "has the same key twice; list the conditions under all or any")
        if level > MAX_DEPTH:
            raise FilterError(place, f"more than {MAX_DEPTH} levels of nesting; simplify the filter")
        self._check_keys(written, place)
        kind = next((key for key in written if key in (*JUNCTIONS, "contains")), None)
        if kind is None:
            return self._tests_of_path(written, place)
        if len(written) > 1:
            raise FilterError(
                (*place, kind), "must be the only key of its mapping; to combine conditions, list them under all"
            )
        if kind == "contains":
            return self._test((), kind, written[kind], (*place, kind))
        return self._junction(kind, written[kind], (*place, kind), level=level)

    def _check_keys(self, written: dict[str, object], place: Location) -> None:
        known = [*JUNCTIONS, "path", *OPERATORS]
        if self._of_response:
            known += ["contains"] if place else ["contains", "statuses"]
        for key in written:
            if key not in known:
                raise FilterError((*place, str(key)), f"unknown key; the keys here are {', '.join(known)}")
        if "contains" in written and "path" in written:
            raise FilterError((*place, "contains"), "searches the whole body; remove path, or use eq or prefix")

    def _junction(self, kind: str, written: object, place: Location, *, level: int) -> Junction:
        if kind == "not":
            return Junction("not", (self.predicate(written, place, level=level + 1),))
        if not isinstance(written, list) or not written:
            raise FilterError(place, f"expected a list of at least one filter, such as [{_EXAMPLE}]")
        parts = tuple(self.predicate(each, (*place, index), level=level + 1) for index, each in enumerate(written))
        return Junction("all" if kind == "all" else "any", parts)

    def _tests_of_path(self, written: dict[str, object], place: Location) -> Predicate:
        operators = [key for key in written if key != "path"]
        if "path" not in written:
            raise FilterError(place, f"has no path; write a condition such as {_EXAMPLE}")
        if not operators:
            raise FilterError(place, f"has only a path; add one of {', '.join(OPERATORS)}")
        path = _path(written["path"], (*place, "path"))
        tests = tuple(self._test(path, key, written[key], (*place, key)) for key in operators)
        return tests[0] if len(tests) == 1 else Junction("all", tests)

    def _test(self, path: JsonPath, operator: str, operand: object, place: Location) -> Predicate:
        self._tests += 1
        if self._tests > MAX_CONDITIONS:
            raise FilterError(
                place, f"more than {MAX_CONDITIONS} conditions; use `in` to match multiple values in one condition"
            )
        match operator:
            case "eq":
                return _one_of(path, [self._value(operand, place)])
            case "in" if isinstance(operand, list) and operand:
                return _one_of(path, [self._value(each, (*place, index)) for index, each in enumerate(operand)])
            case "in":
                raise FilterError(place, 'expected a list of at least one value, such as ["EUR", "USD"]')
            case "exists" if isinstance(operand, bool):
                return Exists(path, operand)
            case "exists":
                raise FilterError(place, "expected true or false")
            case "lt" | "lte" | "gt" | "gte":
                if isinstance(bound := self._value(operand, place), Decimal | str):
                    return Comparison(path, operator, bound)
                raise FilterError(place, "expected a number or text")
        if isinstance(text := self._value(operand, place), str) and text:
            return Contains(text) if operator == "contains" else Prefix(path, text)
        raise FilterError(place, "expected a non-empty string; put numbers in quotes")

    def _value(self, written: object, place: Location) -> Decimal | str | bool | None:
        self._values += 1
        if self._values > MAX_VALUES:
            raise FilterError(place, f"more than {MAX_VALUES:,} values in one filter")
        match written:
            case None | bool():
                return written
            case str() if len(written) <= MAX_TEXT_LENGTH:
                return written
            case int() if abs(written) < 10**MAX_TEXT_LENGTH:
                return Decimal(written)
            case float() if math.isfinite(written):
                # The shortest text of a float is the number that was written: 19.99, and not 19.989999….
                return Decimal(repr(written))
            case RawNumber() if math.isfinite(float(written.text)):
                with contextlib.suppress(ArithmeticError):  # an exponent that not even a Decimal can have
                    return Decimal(written.text)
        expected = f"text of at most {MAX_TEXT_LENGTH} characters, a finite number, true, false or null"
        raise FilterError(place, f"expected {expected}")


def _one_of(path: JsonPath, values: list[Decimal | str | bool | None]) -> OneOf:
    numbers = frozenset(each for each in values if isinstance(each, Decimal))
    return OneOf(path, numbers, frozenset(each for each in values if not isinstance(each, Decimal)))


def _path(written: object, place: Location) -> JsonPath:
    if not isinstance(written, str) or not written.startswith("$"):
        raise FilterError(place, json_path.SYNTAX_HINT)
    if len(written) > MAX_TEXT_LENGTH:
        raise FilterError(place, f"longer than {MAX_TEXT_LENGTH} characters")
    path, end = json_path.parse_path(written, 0)
    if end < len(written):
        raise FilterError(place, f"at character {end + 1}: {json_path.SYNTAX_HINT}")
    return path
