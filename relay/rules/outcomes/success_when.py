"""Checks the body of an otherwise successful response against the `success_when` setting."""

from relay.model.delivery import BodyCheckError, Response
from relay.model.destination import Destination, RequestTemplate
from relay.model.filter import (
    Comparison,
    Condition,
    Contains,
    Exists,
    Junction,
    OneOf,
    Predicate,
    Prefix,
    ResponseCheck,
)
from relay.rules.matching.filter_syntax import BODILESS_STATUSES
from relay.rules.matching.filters import UNREADABLE, matches_predicate, parse_payload, possible_results
from relay.rules.outcomes.body_decoding import DecodedBody, decode_body


def check_body(response: Response, destination: Destination, template: RequestTemplate) -> BodyCheckError | None:
    """Returns why the body fails the check, or None if it passes or no check applies.

    The request template's `success_when` overrides the destination's, for the statuses that it covers.
    """
    if response.status in BODILESS_STATUSES or template.method == "OPTIONS":
        return None
    for check in (template.success_when, destination.success_when):
        if check and (not check.statuses or response.status in check.statuses):
            return _run_check(check, response)
    return None


def _run_check(check: ResponseCheck, response: Response) -> BodyCheckError | None:
    if isinstance(response.full_body, BodyCheckError):
        return response.full_body
    raw = response.full_body
    body = decode_body(raw, response.headers.get("content-type", ""))
    if body is None:
        return BodyCheckError.NOT_TEXT
    document = parse_payload(body.text.encode())
    results = possible_results(check.predicate, lambda condition: _condition_results(condition, raw, body, document))
    if results == {True}:
        return None
    if not body.text:
        return BodyCheckError.EMPTY
    if results == {False}:
        return BodyCheckError.MISMATCH
    lacks_json = body.is_exact and document is UNREADABLE and _has_path(check.predicate)
    return BodyCheckError.NOT_JSON if lacks_json else BodyCheckError.NOT_TEXT


def _has_path(predicate: Predicate) -> bool:
    if isinstance(predicate, Junction):
        return any(map(_has_path, predicate.parts))
    return not isinstance(predicate, Contains)


def _condition_results(condition: Condition, raw: bytes, body: DecodedBody, document: object) -> set[bool]:
    """Returns a condition's result, or both results if a wrong decoding could have decided it."""
    operands = _string_operands(condition)
    is_reliable = body.is_exact and not any(_is_garbled(string, raw, body.text) for string in operands)
    if isinstance(condition, Contains):
        return {True} if matches_predicate(condition, body.text) else {False, not is_reliable}
    # A body that parses as JSON has intact ASCII characters.
    if document is not UNREADABLE and (is_reliable or all(map(str.isascii, operands))):
        return {matches_predicate(condition, document)}
    return {True, False}


def _is_garbled(string: str, raw: bytes, text: str) -> bool:
    """Whether the body contains `string` in one of the two most common charsets, but was decoded with another."""
    in_cp1252 = string.encode("cp1252", "ignore")
    is_in_cp1252 = len(in_cp1252) == len(string) and in_cp1252 in raw and text.encode() != raw
    return string not in text and (is_in_cp1252 or string.encode(errors="replace") in raw)


def _string_operands(condition: Condition) -> list[str]:
    """Returns the keys and values that a condition compares with the body."""
    operands: tuple[object, ...]
    match condition:
        case Contains(substring):
            operands = (substring,)
        case Exists(path):
            operands = path
        case OneOf(path, _, others):
            operands = (*path, *others)
        case Prefix(path, operand) | Comparison(path, _, operand):
            operands = (*path, operand)
    return [item for item in operands if isinstance(item, str)]
