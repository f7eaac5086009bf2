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

# A response's original size is not stored, and redaction can shrink a truncated body to less than 4 KiB.
_NEARLY_FULL_BYTES = 3_800


@dataclass(frozen=True, slots=True)
class Moment:
    """One entry of a job's timeline. `at` is None for its current state.

    Only requests have a duration, and as `request` their number in the job's story. `claim` identifies a failed one.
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
    """One row of a history for people: a moment, or several `moments` whose `requests` have failed alike."""

    moments: Sequence[Moment]
    requests: Sequence[SentRequest]

    @property
    def event(self) -> str:
        """What happened."""
        if not self.requests:
            return self.moments[0].event
        return f"{wording.request_range(self.requests)} {wording.describe_outcome(self.requests[0])}"

    @property
    def attempts(self) -> str | None:
        """Which of its requests used an attempt."""
        return wording.attempts_used(self.requests) if self.requests else None


@dataclass(frozen=True, slots=True)
class ResponseGroup:
    """The start of a response, in base64 unless it `is_text`, and the numbers of the requests that got it."""

    body: str
    is_text: bool
    numbers: list[int]

    @property
    def may_be_truncated(self) -> bool:
        """Whether the body is at or near the storage limit."""
        return (len(self.body.encode()) if self.is_text else len(self.body) * 3 // 4) >= _NEARLY_FULL_BYTES

    @property
    def requests(self) -> str:
        """Such as `request 2`, `requests 1 to 8` or `requests 1, 4`."""
        first, *rest = self.numbers
        if len(rest) > 1 and rest[-1] == first + len(rest):
            return f"requests {first} to {rest[-1]}"
        return f"request{'s' * bool(rest)} {', '.join(map(str, self.numbers))}"


def build_timeline(job: JobState, operations: Sequence[Operation], why: str) -> list[Moment]:
    """Returns the history of a job: its insert, requests and operations, and its end or `why` it waits now."""
    moments = [Moment(job.created_at, "inserted", trace_id=producer_trace_id(job))]
    if job.scheduled_at and (job.attempts or job.due_in_s <= 0):
        is_replayed = any(each.reason == "replay" for each in job.story.waits)
        moments.append(
            Moment(job.scheduled_at, "became due for a replay" if is_replayed else "became due as scheduled")
        )
    failures = {each.claim: each for each in job.failures}
    moments += [_sent(each, failures.get(each.claim or 0)) for each in job.story.requests if each.outcome != "running"]
    moments += [_operated(each) for each in operations]
    if job.status == "dead":
        moments.append(Moment(job.finished_at, "became a dead letter"))
    elif job.discard_reason is not None:
        moments.append(
            Moment(job.finished_at, f"discarded as {describe_discard(job.discard_reason, job.superseded_by)}")
        )
    elif job.status == "discarded" and not operations:
        moments.append(Moment(job.finished_at, "discarded"))
    moments.sort(key=lambda each: each.at or job.created_at)
    return moments if job.finished_at else [*moments, Moment(None, why)]


def producer_trace_id(job: JobState) -> str | None:
    """Returns the id of the producer's trace."""
    return job.traceparent.split("-")[1] if job.traceparent and valid_traceparent(job.traceparent) else None


def collapse_timeline(job: JobState, moments: Sequence[Moment]) -> list[TimelineRow]:
    """Returns the rows of a timeline. Equal failures with nothing between them share one."""
    by_number = {each.number: each for each in job.story.requests}
    entries: list[TimelineRow] = []
    for each in moments:
        request, last = by_number.get(each.request or 0), entries[-1] if entries else None
        if request and last and last.requests and wording.is_repeat_failure(last.requests[-1], request):
            entries[-1] = TimelineRow([*last.moments, each], [*last.requests, request])
        else:
            entries.append(TimelineRow([each], [request] if request else []))
    return entries


def group_responses(job: JobState) -> list[ResponseGroup]:
    """Returns each distinct stored response body. The latest one comes last."""
    numbers = {each.claim: each.number for each in job.story.failed}
    found: dict[tuple[str, bool], list[int]] = {}
    for each in job.failures:
        if (body := each.response or each.response_base64) and each.claim in numbers:
            found.setdefault((body, bool(each.response)), []).append(numbers[each.claim])
    if (body := job.response or job.response_base64) and job.story.requests:
        found.setdefault((body, bool(job.response)), []).append(job.story.requests[-1].number)
    return sorted((ResponseGroup(*key, got) for key, got in found.items()), key=lambda each: each.numbers[-1])


def _sent(request: SentRequest, failure: FailedAttempt | None) -> Moment:
    event = f"request {request.number} {wording.describe_outcome(request)}"
    if failure is not None:
        at, took_s = failure.failed_at, failure.duration_s
        return Moment(at, event, took_s, failure.replica, failure.trace_id, failure.claim, request.number)
    # A replica that does not record the answer does not record the duration either.
    duration_s = (request.ended_at - request.began_at).total_seconds() if request.status else None
    return Moment(request.ended_at, event, duration_s, request=request.number)


def _operated(each: Operation) -> Moment:
    reason = f": {each.detail['why']}" if each.detail.get("why") else ""
    return Moment(each.at, f"{each.verb} by {each.actor}{reason}")
