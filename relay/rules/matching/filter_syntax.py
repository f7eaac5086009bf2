"""Parses and validates a payload filter that was loaded from YAML or JSON.

    filter = {all: [filter, …]} | {any: [filter, …]} | {not: filter} | {path: PATH, OPERATOR: value, …}

`success_when` also accepts the condition {contains: TEXT}, and the key `statuses` at its top level.

A PATH selects at most one value (see `relay.rules.matching.json_path`). The limits below therefore bound the cost of
evaluating any filter against any payload.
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

# The example in error messages is JSON, because tenants write filters in JSON, and JSON is also valid YAML.
_EXAMPLE = '{"path": "$.total", "gte": 100}'

#: The position of a value in a filter or body template, as a sequence of keys and list indexes.
Location = tuple[str | int, ...]


class FilterError(ValueError):
    """A syntax error at `location` in a filter. The message never includes a value from the filter."""

    def __init__(self, location: Location, message: str) -> None:
        super().__init__(message)
        self.location = location


def parse_filter(raw: object) -> Filter:
    """Parses a `filter` setting. Raises FilterError if it is invalid."""
    predicate = _Parser().predicate(raw, (), level=1)
    return Filter(write_json(raw, ensure_ascii=False), predicate)


def parse_response_check(raw: object) -> ResponseCheck:
    """Parses a `success_when` setting. Raises FilterError if it is invalid."""
    if not isinstance(raw, dict) or raw.keys() <= {"statuses"}:
        raise FilterError((), "expected a condition such as {path: $.ok, eq: true} or {contains: accepted}")
    condition = {key: value for key, value in raw.items() if key != "statuses"}
    predicate = _Parser(is_response_check=True).predicate(condition, (), level=1)
    statuses = _parse_statuses(raw["statuses"]) if "statuses" in raw else frozenset()
    return ResponseCheck(write_json(raw, ensure_ascii=False), predicate, statuses)


def _parse_statuses(raw: object) -> frozenset[int]:
    if not isinstance(raw, list) or not raw:
        raise FilterError(("statuses",), "expected a list of at least one HTTP status code, such as [404]")
    for index, status in enumerate(raw):
        if not isinstance(status, int) or not 200 <= status <= 499:
            raise FilterError(("statuses", index), "expected an HTTP status code from 200 to 499")
        if status in BODILESS_STATUSES:
            raise FilterError(("statuses", index), "a response with this status has no body to check; remove it")
    return frozenset(raw)


class _Parser:
    """Recursive parser for one filter. Enforces the limits on conditions, values and nesting depth."""

    def __init__(self, *, is_response_check: bool = False) -> None:
        self._is_response_check = is_response_check
        self._condition_count = 0
        self._value_count = 0

    def predicate(self, raw: object, location: Location, *, level: int) -> Predicate:
        """Parses a filter or nested filter into a predicate."""
        if not isinstance(raw, dict) or not raw:
            raise FilterError(location, f"expected a condition such as {_EXAMPLE}, or one of the keys all, any and not")
        if isinstance(raw, DuplicateKeyDict):
            raise FilterError(location, "has the same key twice; list the conditions under all or any")
        if level > MAX_DEPTH:
            raise FilterError(location, f"more than {MAX_DEPTH} levels of nesting; simplify the filter")
        self._check_keys(raw, location)
        kind = next((key for key in raw if key in (*JUNCTIONS, "contains")), None)
        if kind is None:
            return self._parse_path_conditions(raw, location)
        if len(raw) > 1:
            raise FilterError(
                (*location, kind), "must be the only key of its mapping; to combine conditions, list them under all"
            )
        if kind == "contains":
            return self._parse_condition((), kind, raw[kind], (*location, kind))
        return self._parse_junction(kind, raw[kind], (*location, kind), level=level)

    def _check_keys(self, raw: dict[str, object], location: Location) -> None:
        allowed_keys = [*JUNCTIONS, "path", *OPERATORS]
        if self._is_response_check:
            allowed_keys += ["contains"] if location else ["contains", "statuses"]
        for key in raw:
            if key not in allowed_keys:
                raise FilterError((*location, str(key)), f"unknown key; the keys here are {', '.join(allowed_keys)}")
        if "contains" in raw and "path" in raw:
            raise FilterError((*location, "contains"), "searches the whole body; remove path, or use eq or prefix")

    def _parse_junction(self, kind: str, raw: object, location: Location, *, level: int) -> Junction:
        if kind == "not":
            return Junction("not", (self.predicate(raw, location, level=level + 1),))
        if not isinstance(raw, list) or not raw:
            raise FilterError(location, f"expected a list of at least one filter, such as [{_EXAMPLE}]")
        parts = tuple(self.predicate(item, (*location, index), level=level + 1) for index, item in enumerate(raw))
        return Junction("all" if kind == "all" else "any", parts)

    def _parse_path_conditions(self, raw: dict[str, object], location: Location) -> Predicate:
        operators = [key for key in raw if key != "path"]
        if "path" not in raw:
            raise FilterError(location, f"has no path; write a condition such as {_EXAMPLE}")
        if not operators:
            raise FilterError(location, f"has only a path; add one of {', '.join(OPERATORS)}")
        path = _parse_path(raw["path"], (*location, "path"))
        conditions = tuple(self._parse_condition(path, key, raw[key], (*location, key)) for key in operators)
        return conditions[0] if len(conditions) == 1 else Junction("all", conditions)

    def _parse_condition(self, path: JsonPath, operator: str, operand: object, location: Location) -> Predicate:
        self._condition_count += 1
        if self._condition_count > MAX_CONDITIONS:
            raise FilterError(
                location, f"more than {MAX_CONDITIONS} conditions; use `in` to match multiple values in one condition"
            )
        match operator:
            case "eq":
                return _one_of(path, [self._parse_value(operand, location)])
            case "in" if isinstance(operand, list) and operand:
                return _one_of(
                    path, [self._parse_value(item, (*location, index)) for index, item in enumerate(operand)]
                )
            case "in":
                raise FilterError(location, 'expected a list of at least one value, such as ["EUR", "USD"]')
            case "exists" if isinstance(operand, bool):
                return Exists(path, operand)
            case "exists":
                raise FilterError(location, "expected true or false")
            case "lt" | "lte" | "gt" | "gte":
                if isinstance(bound := self._parse_value(operand, location), Decimal | str):
                    return Comparison(path, operator, bound)
                raise FilterError(location, "expected a number or text")
        if isinstance(text := self._parse_value(operand, location), str) and text:
            return Contains(text) if operator == "contains" else Prefix(path, text)
        raise FilterError(location, "expected a non-empty string; put numbers in quotes")

    def _parse_value(self, raw: object, location: Location) -> Decimal | str | bool | None:
        self._value_count += 1
        if self._value_count > MAX_VALUES:
            raise FilterError(location, f"more than {MAX_VALUES:,} values in one filter")
        match raw:
            case None | bool():
                return raw
            case str() if len(raw) <= MAX_TEXT_LENGTH:
                return raw
            case int() if abs(raw) < 10**MAX_TEXT_LENGTH:
                return Decimal(raw)
            case float() if math.isfinite(raw):
                # repr() restores the number as the user wrote it: 19.99 rather than 19.989999….
                return Decimal(repr(raw))
            case RawNumber() if math.isfinite(float(raw.text)):
                with contextlib.suppress(ArithmeticError):  # the exponent is out of range for Decimal
                    return Decimal(raw.text)
        expected = f"text of at most {MAX_TEXT_LENGTH} characters, a finite number, true, false or null"
        raise FilterError(location, f"expected {expected}")


def _one_of(path: JsonPath, values: list[Decimal | str | bool | None]) -> OneOf:
    numbers = frozenset(value for value in values if isinstance(value, Decimal))
    return OneOf(path, numbers, frozenset(value for value in values if not isinstance(value, Decimal)))


def _parse_path(raw: object, location: Location) -> JsonPath:
    if not isinstance(raw, str) or not raw.startswith("$"):
        raise FilterError(location, json_path.SYNTAX_HINT)
    if len(raw) > MAX_TEXT_LENGTH:
        raise FilterError(location, f"longer than {MAX_TEXT_LENGTH} characters")
    path, end = json_path.parse_path(raw, 0)
    if end < len(raw):
        raise FilterError(location, f"at character {end + 1}: {json_path.SYNTAX_HINT}")
    return path
