"""Lists what happened to a job, in order."""

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime

from relay.model.job_state import FailedAttempt, JobState
from relay.operator.status.audit_log import Operation
from relay.rules.matching.discard import described
from relay.rules.requests.headers import valid_traceparent


@dataclass(frozen=True, slots=True)
class Moment:
    """One entry of a job's timeline. `at` is None for its current state.

    Only attempts have a duration. `claim` identifies a failed attempt.
    """

    at: datetime | None
    event: str
    duration_s: float | None = None
    replica: str | None = None
    trace_id: str | None = None
    claim: int | None = None


def timeline(job: JobState, operations: Sequence[Operation], why: str) -> list[Moment]:
    """Returns the history of a job: its insert, attempts and operations, and its end or `why` it waits now."""
    trace_id = job.traceparent.split("-")[1] if job.traceparent and valid_traceparent(job.traceparent) else None
    moments = [Moment(job.created_at, "inserted", trace_id=trace_id)]
    if job.scheduled_at and (job.attempts or job.due_in_s <= 0):
        moments.append(Moment(job.scheduled_at, "became due as scheduled"))
    moments += [_failed(each) for each in job.failures]
    moments += [_delivered(d.delivered_at, d.attempt, d.status, d.duration_s) for d in job.earlier_deliveries]
    moments += [_operated(each) for each in operations]
    if job.status == "done":
        moments.append(_delivered(job.finished_at, job.attempts, job.answer, job.duration_s))
    elif job.status == "dead":
        moments.append(Moment(job.finished_at, "became a dead letter"))
    elif job.discard_reason is not None:
        moments.append(Moment(job.finished_at, f"discarded as {described(job.discard_reason, job.superseded_by)}"))
    elif job.status == "discarded" and not operations:
        moments.append(Moment(job.finished_at, "discarded"))
    moments.sort(key=lambda each: each.at or job.created_at)
    return moments if job.finished_at else [*moments, Moment(None, why)]


def _delivered(at: datetime | None, attempt: int, status: int | None, duration_s: float | None) -> Moment:
    answer = f", answered {status}" if status else ""
    return Moment(at, f"attempt {attempt} delivered it{answer}", duration_s)


def _failed(each: FailedAttempt) -> Moment:
    event = f"attempt {each.attempt} failed: {each.error_class}: {each.detail}"
    return Moment(each.failed_at, event, each.duration_s, each.replica, each.trace_id, each.claim)


def _operated(each: Operation) -> Moment:
    reason = f": {each.detail['why']}" if each.detail.get("why") else ""
    return Moment(each.at, f"{each.verb} by {each.actor}{reason}")
