"""Checks the body of an otherwise successful response against the `success_when` setting."""

import re
from dataclasses import replace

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
from relay.rules.matching.filters import evaluate_text
from relay.rules.outcomes.body_decoding import DecodedBody, decode_body

_ASCII_RUN = re.compile(r"[\x00-\x7f]+")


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
    body = decode_body(response.full_body, response.headers.get("content-type", ""))
    if not body.texts:
        return BodyCheckError.NOT_TEXT
    if body.is_exact and len(body.texts) == 1:
        passes = evaluate_text(check.predicate, body.texts[0])
    else:
        passes = _evaluate_ambiguous(check.predicate, body)
    if passes:
        return None
    if not body.texts[0]:
        return BodyCheckError.EMPTY
    if passes is None:
        return BodyCheckError.NOT_JSON if body.is_exact else BodyCheckError.NOT_TEXT
    return BodyCheckError.MISMATCH


def _evaluate_ambiguous(predicate: Predicate, body: DecodedBody) -> bool | None:
    """Evaluates a body whose decoding is uncertain. Returns None if the result depends on text that may be wrong."""
    if isinstance(predicate, Exists) and not predicate.wanted:
        return _evaluate_ambiguous(Junction("not", (replace(predicate, wanted=True),)), body)
    if not isinstance(predicate, Junction):
        return _evaluate_condition(predicate, body)
    results = {_evaluate_ambiguous(part, body) for part in predicate.parts}
    decisive = predicate.kind != "all"
    if None in results and decisive not in results:
        return None
    return all(results) if predicate.kind == "all" else any(results) == (predicate.kind == "any")


def _evaluate_condition(condition: Condition, body: DecodedBody) -> bool | None:
    """Evaluates one condition against a body whose charset is uncertain. Returns None if the result is unreliable.

    A match is evidence that the decoding is correct, but a mismatch may be caused by a wrong decoding.
    """
    primary_result = evaluate_text(condition, body.texts[0])
    if all(string.isascii() for string in _string_operands(condition)):
        return primary_result if primary_result or body.preserves_ascii else None
    if isinstance(condition, Comparison):  # wrongly decoded text can sort on either side of the bound
        return primary_result if body.is_exact else None
    if primary_result or any(evaluate_text(condition, text) for text in body.texts[1:]):
        return True
    if body.is_exact:
        return primary_result
    if isinstance(condition, Contains) and body.preserves_ascii:
        # The ASCII parts of the substring decode reliably, so a missing part rules out a match. For example, a body
        # without "chec" cannot contain "échec".
        ascii_parts = _ASCII_RUN.findall(condition.substring)
        return None if all(part in body.texts[0] for part in ascii_parts) else False
    return None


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
