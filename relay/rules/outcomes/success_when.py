"""Checks the body of an otherwise successful response against the `success_when` setting."""

from typing import NamedTuple

import webencodings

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
from relay.rules.outcomes.response_body import FOREIGN_BYTES, header_encoding


class _Body(NamedTuple):
    raw: bytes
    text: str
    #: The body in its declared charset. A short word in that charset can also be valid UTF-8.
    declared_text: str
    document: object
    is_intact: bool


def check_body(response: Response, destination: Destination, template: RequestTemplate) -> BodyCheckError | None:
    """Returns why the body fails the check, or None if it passes or no check applies."""
    if response.status in BODILESS_STATUSES or template.method == "OPTIONS":
        return None
    check = find_check(response.status, destination, template)
    return _run_check(check, response) if check else None


def find_check(status: int, destination: Destination, template: RequestTemplate) -> ResponseCheck | None:
    """Returns the `success_when` that covers `status`, if any. The request template's overrides the destination's."""
    for check in (template.success_when, destination.success_when):
        if check and (not check.statuses or status in check.statuses):
            return check
    return None


def _run_check(check: ResponseCheck, response: Response) -> BodyCheckError | None:
    if isinstance(response.full_body, BodyCheckError):
        return response.full_body
    raw = response.full_body
    try:
        declared = header_encoding(response) or webencodings.UTF8
    except LookupError, OSError:  # importing a codec on first use needs a file descriptor
        return BodyCheckError.NOT_TEXT
    # Valid UTF-8 takes precedence over the declared charset, as in `sanitize_body`.
    text, is_intact = _decode(raw, webencodings.UTF8)
    declared_text = text
    if declared is not webencodings.UTF8:
        declared_text, is_declared_intact = _decode(raw, declared)
        if not is_intact:
            text, is_intact = declared_text, is_declared_intact
    body = _Body(raw, text, declared_text, parse_payload(text.strip("\ufeff\0").encode()), is_intact)
    results = possible_results(check.predicate, lambda condition: _condition_results(condition, body))
    if results == {True}:
        return None
    if not text:
        return BodyCheckError.EMPTY
    if results == {False}:
        return BodyCheckError.MISMATCH
    lacks_json = is_intact and body.document is UNREADABLE and _has_path(check.predicate)
    return BodyCheckError.NOT_JSON if lacks_json else BodyCheckError.NOT_TEXT


def _decode(raw: bytes, encoding: webencodings.Encoding) -> tuple[str, bool]:
    """Returns the text, and whether it is free of invalid bytes and of signs of another encoding."""
    text, _ = webencodings.decode(raw, encoding)
    valid_text, _ = webencodings.decode(raw, encoding, "ignore")
    return text, text == valid_text and not FOREIGN_BYTES.search(text.encode())


def _has_path(predicate: Predicate) -> bool:
    if isinstance(predicate, Junction):
        return any(map(_has_path, predicate.parts))
    return not isinstance(predicate, Contains)


def _condition_results(condition: Condition, body: _Body) -> set[bool]:
    """Returns a condition's result, or both results if a wrong charset could have decided it."""
    operands = _string_operands(condition)
    # A wrong charset or byte order can hide an operand that the raw body contains.
    raw = body.raw.replace(b"\0", b"")
    missing = [each for each in operands if each not in body.text]
    is_hidden = any(each in body.declared_text or each.encode(errors="replace") in raw for each in missing)
    is_reliable = body.is_intact and not is_hidden
    if isinstance(condition, Contains):
        is_found = any(matches_predicate(condition, text) for text in (body.text, body.declared_text))
        return {True} if is_found else {False, not is_reliable}
    # A body that parses as JSON has intact ASCII characters.
    if body.document is not UNREADABLE and (is_reliable or all(map(str.isascii, operands))):
        return {matches_predicate(condition, body.document)}
    return {True, False}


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
