"""Chooses between a `requests` entry and its `otherwise` request.

`otherwise` usually deletes a document, so `when` is stricter than a destination's `filter`: a comparison with a missing
value is an error rather than false. If it were false, renaming a column would delete every row that changes afterward.
"""

from relay.model.delivery import ErrorClass, RequestError
from relay.model.destination import RequestTemplate
from relay.rules.matching.filters import UNREADABLE, matches_predicate, missing_paths, parse_payload
from relay.rules.matching.json_path import format_path


def choose_request(entry: RequestTemplate, body: bytes) -> RequestTemplate | RequestError:
    """Return the request for this payload, or why `when` cannot be evaluated. A fault quotes no payload value."""
    if entry.when is None or entry.otherwise is None:
        return entry
    payload = parse_payload(body)
    if payload is UNREADABLE:
        return _fault("the payload cannot be parsed as JSON" if body else "the payload is empty")
    if _is_omitted_row(payload):
        return _fault("the capture omitted the row; see omitted_because in the payload")
    if (path := next(missing_paths(entry.when.predicate, payload), None)) is not None:
        return _fault(f"the payload has no value at {format_path(path)}")
    return entry if matches_predicate(entry.when.predicate, payload) else entry.otherwise


def _is_omitted_row(payload: object) -> bool:
    """Recognize the placeholder from schema/capture.sql. `omitted` alone could be a column of the user's table."""
    return isinstance(payload, dict) and payload.get("omitted") is True and "omitted_because" in payload


def _fault(why: str) -> RequestError:
    return RequestError(ErrorClass.BODY, f"`when` cannot be evaluated: {why}")
