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
from relay.rules.outcomes.response_body import header_codec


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
    try:
        text = raw.decode(header_codec(response.headers.get("content-type", "")) or "utf-8", "replace")
    except (LookupError, OSError):  # importing a codec on first use needs a file descriptor
        return BodyCheckError.NOT_TEXT
    document = parse_payload(text.strip("\ufeff\0").encode())
    results = possible_results(check.predicate, lambda condition: _condition_results(condition, raw, text, document))
    if results == {True}:
        return None
    if not text:
        return BodyCheckError.EMPTY
    if results == {False}:
        return BodyCheckError.MISMATCH
    lacks_json = _is_intact(text) and document is UNREADABLE and _has_path(check.predicate)
    return BodyCheckError.NOT_JSON if lacks_json else BodyCheckError.NOT_TEXT


def _has_path(predicate: Predicate) -> bool:
    if isinstance(predicate, Junction):
        return any(map(_has_path, predicate.parts))
    return not isinstance(predicate, Contains)


def _condition_results(condition: Condition, raw: bytes, text: str, document: object) -> set[bool]:
    """Returns a condition's result, or both results if a wrong charset could have decided it."""
    operands = _string_operands(condition)
    # Servers often declare a default charset for UTF-8 text, which hides an operand that the raw body contains.
    is_reliable = _is_intact(text) and all(
        each in text or each.encode(errors="replace") not in raw for each in operands
    )
    if isinstance(condition, Contains):
        return {True} if matches_predicate(condition, text) else {False, not is_reliable}
    # A body that parses as JSON has intact ASCII characters.
    if document is not UNREADABLE and (is_reliable or all(map(str.isascii, operands))):
        return {matches_predicate(condition, document)}
    return {True, False}


def _is_intact(text: str) -> bool:
    return "\ufffd" not in text and "\0" not in text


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
