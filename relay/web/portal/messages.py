"""The customer's words for states and failures. No text that was written for the operator reaches a page."""

import itertools
import json
import re
from collections.abc import Sequence
from datetime import datetime

from relay.errors import FieldErrorCode
from relay.model.error_codes import (
    DisabledCode,
    FailureCode,
    parse_detail,
    parse_disabled_code,
    parse_error,
    parse_invalid_field,
)
from relay.model.job_state import EarlierDelivery
from relay.model.timeline import SentRequest, Story
from relay.operator.endpoints.history import EndpointAttempt, EndpointJob, EndpointJobDetails
from relay.operator.endpoints.outcomes import RecentOutcomes
from relay.operator.endpoints.viewing import Endpoint
from relay.operator.timeline import wording as story_wording
from relay.rules.diagnosis import destination_condition
from relay.rules.state_labels import RETRYING, Label, state_label
from relay.text.counts import format_topics, pluralize
from relay.text.times import exact_duration

#: The statuses of jobs by the word that a URL has for them.
STATUSES = {
    "delivered": "done",
    "failed": "dead",
    "waiting": "pending",
    "held back": "blocked",
    "not sent": "discarded",
}
# "Dead" is the operator's term. Customers see the same label as operators for every other state.
_FAILED = Label("Failed", "bad")
_WORDS: dict[FailureCode | DisabledCode | FieldErrorCode, str] = {
    FailureCode.STATUS: "{detail}",
    FailureCode.TIMED_OUT: "{detail}",
    FailureCode.UNRESOLVED: "{detail}",
    FailureCode.UNTRUSTED: "{detail}",
    FailureCode.NO_CONNECTION: "we could not connect",
    FailureCode.NO_HANDSHAKE: "the TLS handshake failed",
    FailureCode.FORBIDDEN_ADDRESS: "the host's IP address is not allowed",
    FailureCode.CLOSED_BEFORE_REQUEST: "the connection was closed before the request was sent",
    FailureCode.CLOSED_BEFORE_RESPONSE: "the connection was closed before the response",
    FailureCode.NOT_HTTP: "the response was not valid HTTP",
    FailureCode.INTERRUPTED: "the attempt was interrupted on our side",
    FailureCode.UNKNOWN: "no valid response",
    DisabledCode.GONE: "it returned 410 Gone",
    DisabledCode.FAILED_TOO_LONG: "it kept failing for too long",
    DisabledCode.PAUSED_TOO_LONG: "it was paused for too long",
    FieldErrorCode.INVALID: "Correct the highlighted field.",
    FieldErrorCode.LIMIT_REACHED: "You have reached the endpoint limit. Delete an endpoint first.",
}
# Indenting takes time in proportion to the size, and so does a browser.
_INDENTED_CHARACTERS = 65_536
_JSON_PART = re.compile(r'"(?:[^"\\]|\\.)*"|[{\[]\s*[}\]]|[{}\[\],:]|[^\s{}\[\],:"]+')
_DEEPEST_INDENT = 16


def status_label(status: str, attempts: int = 0) -> Label:
    """Returns the badge for a job status."""
    return _FAILED if status == "dead" else state_label(status, attempts)


def tab_label(name: str) -> str:
    """Returns the title of the tab for a key of `STATUSES`."""
    return "Pending or retrying" if STATUSES[name] == "pending" else status_label(STATUSES[name]).text


def event_label(job: EndpointJob) -> Label:
    """Returns the badge of an event."""
    return status_label(job.status, job.attempts)


def endpoint_label(endpoint: Endpoint) -> Label:
    """Returns the badge of an endpoint."""
    if endpoint.state != "active":
        return Label("Paused", "warn") if endpoint.state == "paused" else Label("Disabled", "bad")
    if endpoint.learned:
        return Label("Throttled", "warn")
    if endpoint.fault or endpoint.failing_since:
        return Label("Failing", "bad")
    return Label("Active", "good") if endpoint.blocking_job is None else Label("Needs attention", "warn")


def describe_retrying(endpoint: Endpoint) -> str:
    """Returns which events have failed and are tried again."""
    return f"events with {format_topics(endpoint.retried_topics)}"


def describe_throttle(endpoint: Endpoint) -> str | None:
    """Returns how much is sent to an endpoint that is at its capacity."""
    return destination_condition.format_learned_limit(endpoint.learned) if endpoint.learned else None


def outcome_labels(recent: RecentOutcomes) -> list[Label]:
    """Returns a badge for each outcome that the recent events of an endpoint had, or else one for those that wait."""
    counts = ((recent.delivered, status_label("done")), (recent.dead, _FAILED), (recent.retrying, RETRYING))
    labels = [Label(f"{count} {label.text.lower()}", label.tone) for count, label in counts if count]
    return labels if labels or not recent.waiting else [Label(f"{recent.waiting} waiting", "info")]


def format_attempt(number: int, job: EndpointJob) -> str:
    """Returns a text such as `4 of 12`. The limit may have been higher, and an interrupted last attempt is repeated."""
    return f"{number} of {max(number, job.max_attempts)}"


def attempts_left(job: EndpointJob) -> str:
    """Returns a text such as `8 of 12` for a waiting event."""
    return story_wording.attempts_left(job.attempts, job.max_attempts)


def find_request(story: Story, ended_at: datetime, attempt_number: int) -> SentRequest | None:
    """Returns the numbered request that ended then; None if it was deleted while the page was read."""
    return next((each for each in story.requests if (each.ended_at, each.attempt) == (ended_at, attempt_number)), None)


def pruned_note(story: Story) -> str:
    """Says that some requests are no longer kept, if that is so."""
    return (story_wording.pruned_note(story) or "").capitalize()


def delivery_history(details: EndpointJobDetails) -> list[EndpointAttempt | EarlierDelivery]:
    """Returns the failed attempts and the earlier deliveries of an event in one list."""
    timed: list[tuple[datetime, EndpointAttempt | EarlierDelivery]] = [
        *((each.failed_at, each) for each in details.attempts),
        *((each.delivered_at, each) for each in details.earlier_deliveries),
    ]
    return [each for _, each in sorted(timed, key=lambda pair: pair[0])][::-1]


def latest_failure(details: EndpointJobDetails) -> EndpointAttempt | None:
    """Returns the event's latest finished request if that request failed."""
    latest = next(iter(delivery_history(details)), None)
    return latest if isinstance(latest, EndpointAttempt) and details.job.status != "done" else None


def format_schedule(delays_s: Sequence[float]) -> str:
    """Returns the waits between attempts, such as `5 s, 20 s, 6 h (4 times)`."""
    texts = (exact_duration(round(each, 3)) for each in delays_s)  # computed delays can have many digits
    runs = [(text, len(list(same))) for text, same in itertools.groupby(texts)]
    return ", ".join(text if times == 1 else f"{text} ({times} times)" for text, times in runs)


def error_message(code: FailureCode | DisabledCode | FieldErrorCode, detail: str = "") -> str:
    """Returns the words for the code of an error."""
    return _WORDS[code].format(detail=detail)


def failure_message(error: str) -> str:
    """Returns why an attempt failed. `error` is its class and its detail, as in `status: 503 Service Unavailable`."""
    return error_message(*parse_error(error))


def last_failure_message(endpoint: Endpoint) -> str:
    """Returns why the last attempt at an endpoint failed. Its row has the detail without the class."""
    return error_message(*parse_detail(endpoint.failing_why or ""))


def disabled_reason(endpoint: Endpoint) -> str | None:
    """Returns why an endpoint was disabled, unless a person did it."""
    code = parse_disabled_code(endpoint.state_why or "") if endpoint.state_by == "relay" else None
    return None if code is None else error_message(code)


def customer_error(endpoint: Endpoint) -> str | None:
    """Returns the endpoint's fault if its customer can correct it."""
    return endpoint.fault if parse_invalid_field(endpoint.fault or "") else None


def format_period(seconds: float) -> str:
    """Returns a setting such as `24 hours` or `2 h 30 min`, without rounding."""
    units = ((86_400, "day"), (3_600, "hour"), (60, "minute"))
    unit_s, unit = next((each for each in units if seconds >= 2 * each[0]), (1, "second"))
    return exact_duration(seconds) if seconds % unit_s else pluralize(int(seconds // unit_s), unit)


def indent_json(text: str) -> str:
    """Returns JSON with one value on a line, and any other text as it is. Numbers keep their digits."""
    if len(text) > _INDENTED_CHARACTERS or not _is_json(text):
        return text
    parts, depth = [], 0
    for part in _JSON_PART.findall(text):
        depth += (part in {"{", "["}) - (part in {"}", "]"})
        new_line = "\n" + "  " * min(depth, _DEEPEST_INDENT)
        if part in {"{", "[", ","}:
            parts.append(part + new_line)
        elif part in {"}", "]"}:
            parts.append(new_line + part)
        else:
            parts.append(": " if part == ":" else part)
    return "".join(parts)


def _is_json(text: str) -> bool:
    try:
        json.loads(text)
    except (ValueError, RecursionError):
        return False
    return True
