"""Lists what happened to a job, in order."""

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime

from relay.model.job_state import FailedAttempt, JobState
from relay.model.timeline import SentRequest
from relay.operator.status.audit_log import Operation
from relay.operator.timeline import wording
from relay.rules.matching.discard import describe_discard
from relay.rules.requests.headers import valid_traceparent

# A stored response body of at least this size may have been truncated. The original size is not stored, and redaction
# can shrink a truncated body to less than the 4 KiB limit.
_NEARLY_FULL_BYTES = 3_800


@dataclass(frozen=True, slots=True)
class Moment:
    """One entry of a job's timeline. `at` is None for the entry that describes the job's current state.

    Only entries for HTTP requests have `duration_s` and `request`, the request's number in the job's `story`. For a
    failed request, `claim` identifies the matching entry in the job's `failures`.
    """

    at: datetime | None
    event: str
    duration_s: float | None = None
    replica: str | None = None
    trace_id: str | None = None
    claim: int | None = None
    request: int | None = None


@dataclass(frozen=True, slots=True)
class TimelineRow:
    """One displayed row of a timeline: a single entry, or consecutive requests that failed with the same error."""

    moments: Sequence[Moment]
    requests: Sequence[SentRequest]

    @property
    def event(self) -> str:
        """The text that describes the row."""
        if not self.requests:
            return self.moments[0].event
        return f"{wording.request_range(self.requests)} {wording.describe_outcome(self.requests[0])}"


@dataclass(frozen=True, slots=True)
class ResponseGroup:
    """A stored response body and the numbers of the requests that received it. A binary `body` is base64-encoded."""

    body: str
    is_text: bool
    numbers: list[int]

    @property
    def may_be_truncated(self) -> bool:
        """Whether the body is at or near the storage limit."""
        return (len(self.body.encode()) if self.is_text else len(self.body) * 3 // 4) >= _NEARLY_FULL_BYTES

    @property
    def requests(self) -> str:
        """The request numbers as text, such as `request 2`, `requests 1 to 8` or `requests 1, 4`."""
        first, *rest = self.numbers
        if len(rest) > 1 and rest[-1] == first + len(rest):
            return f"requests {first} to {rest[-1]}"
        return f"request{'s' * bool(rest)} {', '.join(map(str, self.numbers))}"


def build_timeline(job: JobState, operations: Sequence[Operation], why: str) -> list[Moment]:
    """Returns a job's events in time order: its insertion, requests, operator actions and final outcome.

    If the job is unfinished, the last entry is `why`, the explanation of its current status.
    """
    moments = [Moment(job.created_at, "inserted", trace_id=producer_trace_id(job))]
    if job.scheduled_at and (job.attempts or job.due_in_s <= 0):
        is_replayed = any(wait.reason == "replay" for wait in job.story.waits)
        moments.append(
            Moment(job.scheduled_at, "became due for a replay" if is_replayed else "became due as scheduled")
        )
    failures = {failure.claim: failure for failure in job.failures}
    moments += [
        _request_moment(request, failures.get(request.claim or 0))
        for request in job.story.requests
        if request.outcome != "running"
    ]
    moments += [_operation_moment(operation) for operation in operations]
    if job.status == "dead":
        moments.append(Moment(job.finished_at, "became a dead letter"))
    elif job.discard_reason is not None:
        moments.append(
            Moment(job.finished_at, f"discarded as {describe_discard(job.discard_reason, job.superseded_by)}")
        )
    elif job.status == "discarded" and not operations:
        moments.append(Moment(job.finished_at, "discarded"))
    moments.sort(key=lambda moment: moment.at or job.created_at)
    return moments if job.finished_at else [*moments, Moment(None, why)]


def producer_trace_id(job: JobState) -> str | None:
    """Returns the trace id from the job's `traceparent`, or None if that is missing or invalid."""
    return job.traceparent.split("-")[1] if job.traceparent and valid_traceparent(job.traceparent) else None


def collapse_timeline(job: JobState, moments: Sequence[Moment]) -> list[TimelineRow]:
    """Converts timeline entries to display rows, merging consecutive identical failures into one row."""
    by_number = {request.number: request for request in job.story.requests}
    entries: list[TimelineRow] = []
    for moment in moments:
        request, last = by_number.get(moment.request or 0), entries[-1] if entries else None
        if request and last and last.requests and wording.is_repeat_failure(last.requests[-1], request):
            entries[-1] = TimelineRow([*last.moments, moment], [*last.requests, request])
        else:
            entries.append(TimelineRow([moment], [request] if request else []))
    return entries


def group_responses(job: JobState) -> list[ResponseGroup]:
    """Returns each distinct stored response body. The latest one comes last."""
    numbers = {request.claim: request.number for request in job.story.failed}
    by_body: dict[tuple[str, bool], list[int]] = {}
    for failure in job.failures:
        if (body := failure.response or failure.response_base64) and failure.claim in numbers:
            by_body.setdefault((body, bool(failure.response)), []).append(numbers[failure.claim])
    delivered = [request.number for request in job.story.requests if request.outcome == "delivered"]
    if (body := job.response or job.response_base64) and delivered:
        by_body.setdefault((body, bool(job.response)), []).append(delivered[-1])
    return sorted(
        (ResponseGroup(*key, request_numbers) for key, request_numbers in by_body.items()),
        key=lambda group: group.numbers[-1],
    )


def _request_moment(request: SentRequest, failure: FailedAttempt | None) -> Moment:
    event = f"request {request.number} {wording.describe_outcome(request)}"
    if failure is not None:
        at, took_s = failure.failed_at, failure.duration_s
        return Moment(at, event, took_s, failure.replica, failure.trace_id, failure.claim, request.number)
    # A delivery without a recorded HTTP status has no recorded duration either.
    duration_s = (request.ended_at - request.began_at).total_seconds() if request.status else None
    return Moment(request.ended_at, event, duration_s, request=request.number)


def _operation_moment(operation: Operation) -> Moment:
    reason = f": {operation.detail['why']}" if operation.detail.get("why") else ""
    return Moment(operation.at, f"{operation.verb} by {operation.actor}{reason}")
