"""Evaluates the `when` condition of a request template, to choose between the template and its `otherwise` request.

`otherwise` usually deletes a document, so `when` is stricter than a destination's `filter`: a comparison with a missing
value is an error rather than false. If it were false, then after a column is renamed, every row change would delete
that row's document.
"""

from relay.model.delivery import ErrorClass, RequestError
from relay.model.destination import RequestTemplate
from relay.rules.matching.filters import UNREADABLE, matches_predicate, missing_paths, parse_payload
from relay.rules.matching.json_path import format_path


def choose_request(entry: RequestTemplate, body: bytes) -> RequestTemplate | RequestError:
    """Returns the template to use for this payload, or a RequestError if `when` cannot be evaluated.

    The error message never includes a payload value.
    """
    if entry.when is None or entry.otherwise is None:
        return entry
    payload = parse_payload(body)
    if payload is UNREADABLE:
        return _condition_error("the payload cannot be parsed as JSON" if body else "the payload is empty")
    if _is_omitted_row(payload):
        return _condition_error("the capture omitted the row; see omitted_because in the payload")
    if (path := next(missing_paths(entry.when.predicate, payload), None)) is not None:
        return _condition_error(f"the payload has no value at {format_path(path)}")
    return entry if matches_predicate(entry.when.predicate, payload) else entry.otherwise


def _is_omitted_row(payload: object) -> bool:
    """Whether the payload is the placeholder that schema/capture.sql writes in place of a row that it cannot include.

    Both keys are checked, because `omitted` alone could be a column of the user's table.
    """
    return isinstance(payload, dict) and payload.get("omitted") is True and "omitted_because" in payload


def _condition_error(reason: str) -> RequestError:
    return RequestError(ErrorClass.BODY, f"`when` cannot be evaluated: {reason}")
