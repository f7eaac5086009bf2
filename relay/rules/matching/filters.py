"""Decides whether a payload passes a filter.

A test is false if the payload has no value at its path, or one of another type. The exception is text that spells a
number, which also counts as that number: producers are told to write money and large integers as text. Numbers are
compared as exact decimals.
"""

import json
import operator
import re
from collections.abc import Callable, Container, Iterator, Mapping
from decimal import Decimal
from typing import Any, NoReturn

from relay.model.filter import (
    Comparison,
    Condition,
    Contains,
    Exists,
    Filter,
    JsonPath,
    Junction,
    OneOf,
    Predicate,
    Prefix,
)
from relay.rules.matching.filter_syntax import MAX_TEXT_LENGTH

#: The result of `parse_payload` for a payload that is not JSON. None would mean JSON null.
UNREADABLE = object()
_MISSING = object()
_NUMBER = re.compile(r"-?(0|[1-9][0-9]*)(\.[0-9]+)?([eE][-+]?[0-9]{1,9})?")
_OPERATORS = {"lt": operator.lt, "lte": operator.le, "gt": operator.gt, "gte": operator.ge}


def _refuse(constant: str) -> NoReturn:
    raise ValueError(f"{constant} is not JSON")


_decode = json.JSONDecoder(parse_float=Decimal, parse_constant=_refuse).decode


def evaluate(payload_filter: Filter, body: bytes) -> bool | None:
    """Returns whether the payload passes; None if it is not JSON in UTF-8, or too deep or otherwise unreadable."""
    payload = parse_payload(body)
    return None if payload is UNREADABLE else matches_predicate(payload_filter.predicate, payload)


def parse_payload(body: bytes) -> object:
    """Returns the payload with exact numbers, or UNREADABLE."""
    try:
        return _decode(body.decode())
    except (ValueError, ArithmeticError, RecursionError):
        return UNREADABLE


def missing_paths(predicate: Predicate, payload: object) -> Iterator[JsonPath]:
    """Yields the compared paths that the payload lacks, even if they do not affect the result. `exists` is exempt."""
    if isinstance(predicate, Junction):
        for part in predicate.parts:
            yield from missing_paths(part, payload)
    elif not isinstance(predicate, Exists | Contains) and _at(predicate.path, payload) is _MISSING:
        yield predicate.path


def evaluate_text(predicate: Predicate, text: str) -> bool | None:
    """Returns whether a response body passes, or None if that depends on a path and the text is not JSON."""
    try:
        document = _decode(text)
    except (ValueError, ArithmeticError, RecursionError):
        document = _MISSING

    def results_of(test: Condition) -> set[bool]:
        if isinstance(test, Contains):
            return {matches_predicate(test, text)}
        return {True, False} if document is _MISSING else {matches_predicate(test, document)}

    results = possible_results(predicate, results_of)
    return results.pop() if len(results) == 1 else None


def rejects(payload_filter: Filter | None, body: bytes) -> bool:
    """Whether a job with this payload is not to be sent. One that cannot be evaluated is sent."""
    return payload_filter is not None and evaluate(payload_filter, body) is False


def may_pass(payload_filter: Filter, known: Mapping[str, object], unknown: Container[str | int]) -> bool:
    """Whether an object can pass that has the `known` values, and any values at the `unknown` keys."""

    def results_of(test: Condition) -> set[bool]:
        is_unknown = isinstance(test, Contains) or not test.path or test.path[0] in unknown
        return {True, False} if is_unknown else {matches_predicate(test, dict(known))}

    return True in possible_results(payload_filter.predicate, results_of)


def possible_results(predicate: Predicate, results_of: Callable[[Condition], set[bool]]) -> set[bool]:
    """Returns the possible results of a predicate, given the possible results of each of its conditions."""
    if not isinstance(predicate, Junction):
        return results_of(predicate)
    parts = [possible_results(each, results_of) for each in predicate.parts]
    combine = all if predicate.kind == "all" else any
    results = {combine(map(min, parts)), combine(map(max, parts))}
    return {not each for each in results} if predicate.kind == "not" else results


def matches_predicate(predicate: Predicate, payload: object) -> bool:
    """Whether a parsed payload matches the predicate."""
    if isinstance(predicate, Junction):
        results = (matches_predicate(each, payload) for each in predicate.parts)
        return all(results) if predicate.kind == "all" else any(results) == (predicate.kind == "any")
    if isinstance(predicate, Contains):
        return isinstance(payload, str) and predicate.substring in payload
    value = _at(predicate.path, payload)
    match predicate:
        case Exists(_, wanted):
            return (value is not _MISSING) == wanted
        case Prefix(_, start):
            return isinstance(value, str) and value.startswith(start)
        case OneOf(_, numbers, others):
            is_other = (value is None or isinstance(value, str | bool)) and value in others
            return is_other or (bool(numbers) and _number(value) in numbers)
        case Comparison(_, name, bound):
            comparable = _number(value) if isinstance(bound, Decimal) else value
            return isinstance(comparable, type(bound)) and bool(_OPERATORS[name](comparable, bound))


def _at(path: JsonPath, value: Any) -> object:
    for step in path:
        if isinstance(step, str) and isinstance(value, dict):
            value = value.get(step, _MISSING)
        elif isinstance(step, int) and isinstance(value, list) and -len(value) <= step < len(value):
            value = value[step]
        else:
            return _MISSING
    return value


def _number(value: object) -> Decimal | None:
    if isinstance(value, str):
        return Decimal(value) if len(value) <= MAX_TEXT_LENGTH and _NUMBER.fullmatch(value) else None
    return Decimal(value) if isinstance(value, int | Decimal) and not isinstance(value, bool) else None
