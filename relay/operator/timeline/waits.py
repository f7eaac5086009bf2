"""Determines why a job waited, from its INSERT until it finished. No I/O.

Each instant between two requests is attributed to the first of these reasons that applies:

1. The job's own state prevented sending: it was unrouted, scheduled, dead, or delivered and later resent.
2. Its destination was paused.
3. An earlier job of its entity was unfinished.
4. Its last request had failed.

Any remaining time is `unknown`, such as a wait for a free slot, a circuit breaker or a replica. This includes the time
until the producer committed, because `created_at` is the start of its transaction and the commit time is not stored.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from datetime import datetime
from itertools import dropwhile, groupby
from typing import Literal, NamedTuple

from relay.model.timeline import SentRequest, Wait, WaitReason
from relay.operator.timeline.record import JobOperation, JobRecord, Pause
from relay.rules.requests.unbuildable import is_unbuildable_event
from relay.text.counts import pluralize
from relay.text.times import LATEST, format_time

#: Shorter waits are normal processing time and are omitted, unless their reason is in `_ALWAYS_REPORTED`.
MIN_WAIT_S = 0.5
_ALWAYS_REPORTED: frozenset[WaitReason] = frozenset({"failures", "dead", "redrive", "replay"})


class Span(NamedTuple):
    """A time interval in which one wait reason applies.

    `until` is LATEST if the interval has not ended. `detail` is extra text for the wait's description, such as the
    reason for a pause.
    """

    since: datetime
    until: datetime
    reason: WaitReason
    detail: str = ""
    job_id: int | None = None
    #: Set only if `reason` is `earlier_job`. The transaction that inserted the blocking job began at `created_at`, and
    #: is known to have committed by `committed_by`.
    created_at: datetime | None = None
    committed_by: datetime = LATEST


def compute_waits(
    job: JobRecord, requests: Sequence[SentRequest], earlier: Sequence[Span], pauses: Sequence[Pause]
) -> list[Wait]:
    """Returns a job's waits in time order.

    `earlier` contains the intervals in which earlier jobs of the same entity and destination were blocking, ordered by
    job id; see `lane_spans`.
    """
    if job.status == "done":
        # The failures of a stopped or refused resend did not delay the delivery.
        requests = list(dropwhile(lambda request: request.outcome == "failed", reversed(requests)))[::-1]
    own_spans = list(_own_state_spans(job, requests))
    paused = [Span(pause.since, pause.until or LATEST, "paused", pause.why or "") for pause in pauses]
    earlier = _trim_to_commit(job, earlier)
    spans, since, last = list[Span](), job.created_at, None
    for request in (*requests, None):
        until = request.began_at if request else job.end
        # A pause or earlier job that was still in effect when the request began evidently did not block the request.
        blockers = (span for span in (*paused, *earlier) if request is None or span.until <= until)
        spans += _partition(since, until, [*own_spans, *blockers, *_retry_span(job, last, request)])
        if request and request.outcome == "failed":
            spans.append(Span(min(max(since, until), request.ended_at), request.ended_at, "failures"))
        since, last = request.ended_at if request else until, request
    if job.status == "running" and spans and spans[-1].reason == "unknown":
        spans.pop()  # a running request's start is not stored, so this span may be the request itself
    # Drop brief gaps, such as the claim latency after `relay job retry`, so they do not split a series of failures.
    spans = [span for span in spans if span.reason != "unknown" or _is_noticeable(span)]
    waits = [_merge_spans(job, requests, list(group)) for _, group in groupby(spans, _merge_key)]
    return [wait for wait in waits if wait.reason in _ALWAYS_REPORTED or wait.duration_s >= MIN_WAIT_S]


def _trim_to_commit(job: JobRecord, earlier: Sequence[Span]) -> list[Span]:
    """Trims the spans of earlier jobs from the same transaction as `job`, so that they start after the commit.

    Until the commit, the job was waiting for its producer and not for those jobs.
    """
    committed_by = min((span.committed_by for span in earlier if span.created_at == job.created_at), default=LATEST)
    return [
        span._replace(since=max(span.since, committed_by)) if span.created_at == job.created_at else span
        for span in earlier
    ]


def current_blocker(earlier: Sequence[Span], pauses: Sequence[Pause]) -> Literal["paused", "earlier_job"] | None:
    """Returns what currently prevents a waiting job from being sent even if it is due, or None."""
    if any(pause.until is None for pause in pauses):
        return "paused"
    return "earlier_job" if any(span.until == LATEST for span in earlier) else None


def lane_spans(job: JobRecord, requests: Sequence[SentRequest]) -> list[Span]:
    """Returns the intervals in which a job blocked later jobs with the same entity and destination."""
    end = LATEST if job.holds_lane or job.finished_at is None else job.finished_at
    own_spans = list(_own_state_spans(job, requests))
    unblocked = [span for span in own_spans if _unblocks_lane(job, span)]
    committed_by = requests[0].began_at if requests else LATEST
    blocking = [
        Span(span.since, span.until, "earlier_job", job.topic, job.id, job.created_at, committed_by)
        for span in _partition(job.created_at, end, unblocked)
        if span.reason == "unknown" and not span.detail
    ]
    # A scheduled job delays later jobs regardless of when its transaction committed. Add copies of the spans for the
    # scheduled period, without `created_at`, so that `_trim_to_commit` does not shorten them.
    scheduled_until = next((span.until for span in own_spans if span.reason == "scheduled"), job.created_at)
    return blocking + [
        span._replace(until=min(span.until, scheduled_until), created_at=None)
        for span in blocking
        if span.since < scheduled_until
    ]


def _unblocks_lane(job: JobRecord, span: Span) -> bool:
    if span.reason != "dead":
        return span.reason != "scheduled"
    if span.until == LATEST:
        return not job.holds_lane
    # A redrive's audit log entry records in `marked` whether later jobs could overtake the dead letter. A discard's
    # entry does not, so fall back to the destination's current `on_dead` setting and the error class.
    error_class = next((request.error_class for request in job.stored if request.ended_at == span.since), None)
    skips = job.skips_dead or (error_class is not None and is_unbuildable_event(job.topic, error_class))
    return bool(
        next(operation.detail.get("marked", skips) for operation in job.operations if operation.at == span.until)
    )


def _own_state_spans(job: JobRecord, requests: Sequence[SentRequest]) -> Iterator[Span]:
    for operation in job.operations:
        was = operation.detail.get("was")
        last_at = max((request.ended_at for request in requests if request.ended_at <= operation.at), default=None)
        if operation.verb == "route":
            yield Span(job.created_at, operation.at, "unrouted")
        elif was == "dead" and last_at:
            verb = "redriven" if operation.verb == "redrive" else "discarded"
            yield Span(last_at, operation.at, "dead", f"{verb} by {operation.actor}")
        elif operation.verb == "redrive":
            yield _redrive_span(operation, last_at or job.created_at)
    if job.status == "dead" and job.finished_at:
        yield Span(job.finished_at, LATEST, "dead")
    if job.status == "unrouted":
        yield Span(job.created_at, LATEST, "unrouted")
    yield from _replay_and_schedule_spans(job, requests)


def _redrive_span(redrive: JobOperation, last_seen_at: datetime) -> Span:
    """Returns the interval before a redrive in which the job was delivered, discarded or dead."""
    was, by = redrive.detail.get("was"), f"redriven by {redrive.actor}"
    if was == "done":
        return Span(last_seen_at, redrive.at, "redrive", f"delivered, then {by}")
    rule = redrive.detail.get("discard_reason")
    state = "dead letter" if was != "discarded" else f"discarded ({rule})" if rule else "discarded"
    if discarded_at := redrive.detail.get("discarded_at"):
        since = datetime.fromisoformat(discarded_at).astimezone(redrive.at.tzinfo)
        return Span(since, redrive.at, "redrive", f"{state} until {by}")
    # It is unknown when the job died or was discarded: an audit log entry can lack the time of the discard, and
    # retention deletes old attempts.
    return Span(last_seen_at, redrive.at, "unknown", f"waited, then {state} until {by}")


def _replay_and_schedule_spans(job: JobRecord, requests: Sequence[SentRequest]) -> Iterator[Span]:
    """Yields the intervals in which the job waited for a replay or for its scheduled time.

    A job that was resent without a redrive must have been replayed. A replay overwrites `scheduled_at`.
    """
    redrives = [operation.at for operation in job.operations if operation.verb == "redrive"]
    scheduled_at = job.scheduled_at
    for request, next_request in zip(requests, [*requests[1:], None], strict=False):
        if request.outcome != "delivered" or (next_request is None and job.status == "done"):
            continue
        until = next_request.began_at if next_request else LATEST
        if job.scheduled_at and request.ended_at <= job.scheduled_at:
            scheduled_at, until = None, min(until, job.scheduled_at)
        if not any(request.ended_at <= at <= until for at in redrives):
            yield Span(request.ended_at, until, "replay")
    if scheduled_at:
        # The delivery that preceded a replay is not always stored, so infer the replay from `revived`, which
        # is true after a replay or a redrive.
        reason: WaitReason = "replay" if job.revived and not redrives else "scheduled"
        yield Span(job.created_at, min([scheduled_at, *redrives]), reason)


def _retry_span(job: JobRecord, last: SentRequest | None, next_request: SentRequest | None) -> list[Span]:
    """Returns the backoff interval after a failed request. It ends when the job became due, if that time is known."""
    if last is None or last.outcome != "failed":
        return []
    ends = [
        operation.at
        for operation in job.operations
        if operation.verb in {"retry", "redrive"} and operation.at >= last.ended_at
    ]
    if job.status in {"pending", "blocked"} and next_request is None:
        ends.append(job.run_at)
    return [Span(last.ended_at, min(ends, default=LATEST), "failures")]


def _partition(since: datetime, until: datetime, reasons: Iterable[Span]) -> list[Span]:
    """Splits the interval from `since` to `until` into spans, in time order.

    Each part is assigned to the first span in `reasons` that covers it. Parts that no span covers are `unknown`.
    """
    assigned, unassigned = list[Span](), [(since, until)] if since < until else []
    for span in reasons:
        if not unassigned:
            break
        remaining = []
        for start, end in unassigned:
            low, high = max(start, span.since), min(end, span.until)
            if low < high:
                assigned.append(Span(low, high, span.reason, span.detail, span.job_id))
                remaining += [part for part in ((start, low), (high, end)) if part[0] < part[1]]
            else:
                remaining.append((start, end))
        unassigned = remaining
    return sorted([*assigned, *(Span(start, end, "unknown") for start, end in unassigned)], key=lambda span: span.since)


def _is_noticeable(span: Span) -> bool:
    return (span.until - span.since).total_seconds() >= MIN_WAIT_S


def _merge_key(span: Span) -> object:
    """Returns the key by which adjacent spans are merged into one wait.

    Only `failures` and `earlier_job` spans are merged. Adjacent spans with any other reason are separated by a request.
    """
    return span.reason if span.reason in {"failures", "earlier_job"} else span


def _merge_spans(job: JobRecord, requests: Sequence[SentRequest], spans: Sequence[Span]) -> Wait:
    since, until = spans[0].since, spans[-1].until
    durations_us = Counter[tuple[int | None, str]]()
    for span in spans:
        durations_us[span.job_id, span.detail] += round((span.until - span.since).total_seconds() * 1e6)
    [((job_id, detail), _)] = durations_us.most_common(1)
    ongoing = until >= job.now
    waited = "waiting" if ongoing else "waited"
    texts: dict[WaitReason, str] = {
        "failures": _failures_text(
            [request for request in requests if request.error is not None and since <= request.ended_at <= until]
        ),
        "earlier_job": _blockers_text(job_id, detail, len(durations_us) - 1, spans[-1] if ongoing else None),
        "scheduled": f"scheduled for {format_time(job.scheduled_at)}",
        "paused": "destination paused" + (f": {detail}" if detail else ""),
        "dead": "dead letter" + (f" until {detail}" if detail else ""),
        "redrive": detail,
        "replay": "delivered, then replayed",
        "unrouted": "unrouted",
        "unknown": detail or f"{waited} to be sent",
    }
    reason = spans[0].reason
    return Wait(reason, since, until, (until - since).total_seconds(), ongoing, texts[reason], job_id)


def _blockers_text(job_id: int | None, topic: str, others: int, current: Span | None) -> str:
    """Names the job that blocked the longest. `current`, the job that is blocking now, is described separately."""
    longest = f"job {job_id} ({topic})"
    if current is None:
        return f"waited for {longest}" + (f" and {pluralize(others, 'other')}" if others else "")
    if current.job_id == job_id:
        return f"waiting for {longest}" + (f", previously for {pluralize(others, 'other')}" if others else "")
    return f"{_blockers_text(job_id, topic, others - 1, None)}, now waiting for job {current.job_id} ({current.detail})"


def _failures_text(failed: Sequence[SentRequest]) -> str:
    if not failed:
        return "retry delay"
    return f"failed {pluralize(len(failed), 'time') if failed[1:] else 'once'}"
