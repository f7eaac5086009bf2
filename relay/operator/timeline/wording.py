"""Delivery history wording that the CLI, dashboard and portal share. No I/O."""

from collections.abc import Sequence
from datetime import datetime
from http import HTTPStatus
from itertools import pairwise
from typing import Protocol

from relay.model.timeline import DeliveryHistory, SentRequest
from relay.text.counts import pluralize
from relay.text.times import format_duration


class _JobTimes(Protocol):
    @property
    def status(self) -> str: ...

    @property
    def created_at(self) -> datetime: ...

    @property
    def finished_at(self) -> datetime | None: ...


def format_elapsed(seconds: float) -> str:
    """Formats a duration, with millisecond precision below one second."""
    if seconds < 0.9995:
        return f"{max(0.0, seconds) * 1000:.0f} ms"
    return f"{seconds:.1f} s" if seconds < 9.95 else format_duration(seconds)


def delivery_latency_s(job: _JobTimes, delivered_at: datetime | None = None) -> float | None:
    """Returns the time from the INSERT of a delivered job to `delivered_at`, or else to its latest delivery."""
    if job.status != "done" or job.finished_at is None:
        return None
    return max(0.0, ((delivered_at or job.finished_at) - job.created_at).total_seconds())


def first_delivery_latency_s(job: _JobTimes, history: DeliveryHistory) -> float | None:
    """Returns the time from the INSERT of a delivered job to its first recorded delivery."""
    first = next((request for request in history.requests if request.outcome == "delivered"), None)
    if job.status != "done" or first is None:
        return None
    return max(0.0, (first.ended_at - job.created_at).total_seconds())


def ended_resend_note(history: DeliveryHistory) -> str | None:
    """For a delivered job, returns a note if a later resend failed and was then refused or stopped."""
    last = history.requests[-1] if history.requests else None
    if last is None or last.outcome != "failed":
        return None
    return "a resend was refused with HTTP 409" if last.status == HTTPStatus.CONFLICT else "a failed resend was stopped"


def request_range(requests: Sequence[SentRequest]) -> str:
    """Formats the numbers of consecutive requests, such as `request 3` or `requests 1 to 8`."""
    first, last = requests[0].number, requests[-1].number
    return f"request {first}" if first == last else f"requests {first} {'and' if last == first + 1 else 'to'} {last}"


def describe_attempt(request: SentRequest) -> str:
    """Returns which attempt a request used, such as `attempt 3`."""
    return f"attempt {request.attempt}" if request.used_attempt else "not counted as an attempt"


def attempts_left(used: int, limit: int) -> str:
    """Formats the remaining attempts, such as `8 of 12`. A waiting job has at least 1, even if `limit` was lowered."""
    return f"{max(1, limit - used)} of {limit}"


def restart_note(history: DeliveryHistory) -> str | None:
    """Explains why attempt numbers repeat in a job's history, if they do."""
    if all(later.attempt >= earlier.attempt + earlier.used_attempt for earlier, later in pairwise(history.requests)):
        return None
    return "attempt numbers restart at 1 after a replay, redrive or reset"


def group_failures(requests: Sequence[SentRequest]) -> list[list[SentRequest]]:
    """Groups consecutive identical failures."""
    groups: list[list[SentRequest]] = []
    for request in requests:
        if groups and is_repeat_failure(groups[-1][-1], request):
            groups[-1].append(request)
        else:
            groups.append([request])
    return groups


def is_repeat_failure(last: SentRequest, request: SentRequest) -> bool:
    """Whether both requests failed with the same error, and attempt numbering did not restart between them."""
    numbering_continues = request.attempt >= last.attempt + last.used_attempt
    return request.outcome == last.outcome == "failed" and request.error == last.error and numbering_continues


def describe_outcome(request: SentRequest) -> str:
    """Returns a request's outcome as a phrase that completes "request 3 ..."."""
    if request.outcome == "delivered":
        return "succeeded" + (f" with status {request.status}" if request.status else "")
    return "is in progress" if request.outcome == "running" else f"failed: {request.error}"


def pruned_note(history: DeliveryHistory) -> str | None:
    """Returns a note that some of the job's requests are no longer stored, or None if none are missing."""
    if not (number := history.forgotten_requests):
        return None
    return f"up to {pluralize(number, 'other request')} {'is' if number == 1 else 'are'} no longer stored"
