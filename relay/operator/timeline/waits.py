"""Says why a job waited, from its INSERT to its end. No I/O.

Each moment between two requests gets the first of these reasons that the rows show for it:

1. The job could not be sent by its own state: it was unrouted, scheduled, dead, or delivered and later sent again.
2. Its destination was paused.
3. An earlier job of its entity was not finished.
4. Its last request had failed.

What remains is `unknown`, such as a wait for a free slot, for a circuit breaker or for a replica. It includes the
time until the producer committed: `created_at` is the start of its transaction, and no row records the commit.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from datetime import datetime
from itertools import groupby
from typing import Literal, NamedTuple

from relay.model.timeline import SentRequest, Wait, WaitReason
from relay.operator.timeline.record import JobOperation, JobRecord, Pause
from relay.rules.requests.unbuildable import is_unbuildable_event
from relay.text.counts import pluralize
from relay.text.times import LATEST, format_time

#: A shorter wait for something else than the job's own history is the usual work, and is left out.
MIN_WAIT_S = 0.5
_ALWAYS_TOLD: frozenset[WaitReason] = frozenset({"failures", "dead", "redrive", "replay"})


class Span(NamedTuple):
    """A time for which a reason holds. `until` is LATEST if it has not ended. `detail` completes its sentence."""

    since: datetime
    until: datetime
    reason: WaitReason
    detail: str = ""
    job_id: int | None = None
    #: For `earlier_job`: when that job's transaction began, and the earliest time at which it was certainly committed.
    created_at: datetime | None = None
    committed_by: datetime = LATEST


def compute_waits(
    job: JobRecord, requests: Sequence[SentRequest], earlier: Sequence[Span], pauses: Sequence[Pause]
) -> list[Wait]:
    """Returns the waits of a job in order. `earlier` has the `lane_spans` of the jobs before it in its lane, by id."""
    own = list(_own_spans(job, requests))
    paused = [Span(each.since, each.until or LATEST, "paused", each.why or "") for each in pauses]
    earlier = _after_commit(job, earlier)
    spans, since, last = list[Span](), job.created_at, None
    for request in (*requests, None):
        until = request.began_at if request else job.end
        # What was still there when the request began cannot have held it back.
        others = (each for each in (*paused, *earlier) if request is None or each.until <= until)
        spans += _divided(since, until, [*own, *others, *_retry_span(job, last, request)])
        if request and request.outcome == "failed":
            spans.append(Span(min(max(since, until), request.ended_at), request.ended_at, "failures"))
        since, last = request.ended_at if request else until, request
    if job.status == "running" and spans and spans[-1].reason == "unknown":
        spans.pop()  # it may be the time of the request itself
    # The moment that a claim takes, as after `relay job retry`, must not divide a run of failures.
    spans = [each for each in spans if each.reason != "unknown" or _is_noticeable(each)]
    waits = [_wait(job, requests, list(run)) for _, run in groupby(spans, _kind)]
    return [each for each in waits if each.reason in _ALWAYS_TOLD or each.duration_s >= MIN_WAIT_S]


def _after_commit(job: JobRecord, earlier: Sequence[Span]) -> list[Span]:
    """Removes the time in which the earlier jobs of the job's own transaction may not have been committed."""
    committed_by = min((each.committed_by for each in earlier if each.created_at == job.created_at), default=LATEST)
    return [
        each._replace(since=max(each.since, committed_by)) if each.created_at == job.created_at else each
        for each in earlier
    ]


def current_blocker(earlier: Sequence[Span], pauses: Sequence[Pause]) -> Literal["paused", "earlier_job"] | None:
    """Returns what keeps a waiting job from being sent now, even if it is due."""
    if any(each.until is None for each in pauses):
        return "paused"
    return "earlier_job" if any(each.until == LATEST for each in earlier) else None


def lane_spans(job: JobRecord, requests: Sequence[SentRequest]) -> list[Span]:
    """Returns the times in which a job held back the later jobs of its lane."""
    end = LATEST if job.holds_lane or job.finished_at is None else job.finished_at
    own = list(_own_spans(job, requests))
    away = [each for each in own if _lets_pass(job, each)]
    committed_by = requests[0].began_at if requests else LATEST
    held = [
        Span(each.since, each.until, "earlier_job", job.topic, job.id, job.created_at, committed_by)
        for each in _divided(job.created_at, end, away)
        if each.reason == "unknown" and not each.detail
    ]
    # A schedule delays the later jobs whether or not the transaction was still open.
    scheduled_until = next((each.until for each in own if each.reason == "scheduled"), job.created_at)
    return held + [
        each._replace(until=min(each.until, scheduled_until), created_at=None)
        for each in held
        if each.since < scheduled_until
    ]


def _lets_pass(job: JobRecord, span: Span) -> bool:
    if span.reason != "dead":
        return span.reason != "scheduled"
    if span.until == LATEST:
        return not job.holds_lane
    # A redrive marks the job if later ones could pass it. Nothing records that for a dead letter that was discarded.
    error_class = next((each.error_class for each in job.stored if each.ended_at == span.since), None)
    skips = job.skips_dead or (error_class is not None and is_unbuildable_event(job.topic, error_class))
    return bool(next(each.detail.get("marked", skips) for each in job.operations if each.at == span.until))


def _own_spans(job: JobRecord, requests: Sequence[SentRequest]) -> Iterator[Span]:
    for each in job.operations:
        was = each.detail.get("was")
        last_at = max((sent.ended_at for sent in requests if sent.ended_at <= each.at), default=None)
        if each.verb == "route":
            yield Span(job.created_at, each.at, "unrouted")
        elif was == "dead" and last_at:
            verb = "redriven" if each.verb == "redrive" else "discarded"
            yield Span(last_at, each.at, "dead", f"{verb} by {each.actor}")
        elif each.verb == "redrive":
            yield _redrive_span(each, last_at or job.created_at)
    if job.status == "dead" and job.finished_at:
        yield Span(job.finished_at, LATEST, "dead")
    if job.status == "unrouted":
        yield Span(job.created_at, LATEST, "unrouted")
    yield from _replays_and_schedule(job, requests)


def _redrive_span(redrive: JobOperation, last_seen_at: datetime) -> Span:
    """Returns the time before a redrive in which the job was finished."""
    was, by = redrive.detail.get("was"), f"redriven by {redrive.actor}"
    if was == "done":
        return Span(last_seen_at, redrive.at, "redrive", f"delivered, then {by}")
    rule = redrive.detail.get("discard_reason")
    state = "dead letter" if was != "discarded" else f"discarded ({rule})" if rule else "discarded"
    if discarded_at := redrive.detail.get("discarded_at"):
        since = datetime.fromisoformat(discarded_at).astimezone(redrive.at.tzinfo)
        return Span(since, redrive.at, "redrive", f"{state} until {by}")
    # Releases before 1.14 did not record the time of the discard, and retention deletes old attempts.
    return Span(last_seen_at, redrive.at, "unknown", f"waited, then {state} until {by}")


def _replays_and_schedule(job: JobRecord, requests: Sequence[SentRequest]) -> Iterator[Span]:
    """A job that was sent again without a redrive was replayed. A replay overwrites `scheduled_at`."""
    redrives = [each.at for each in job.operations if each.verb == "redrive"]
    scheduled_at = job.scheduled_at
    for sent, following in zip(requests, [*requests[1:], None], strict=False):
        if sent.outcome != "delivered" or (following is None and job.status == "done"):
            continue
        until = following.began_at if following else LATEST
        if job.scheduled_at and sent.ended_at <= job.scheduled_at:
            scheduled_at, until = None, min(until, job.scheduled_at)
        if not any(sent.ended_at <= at <= until for at in redrives):
            yield Span(sent.ended_at, until, "replay")
    if scheduled_at:
        # Earlier releases kept no row of the delivery before a replay.
        reason: WaitReason = "replay" if job.revived and not redrives else "scheduled"
        yield Span(job.created_at, min([scheduled_at, *redrives]), reason)


def _retry_span(job: JobRecord, last: SentRequest | None, following: SentRequest | None) -> list[Span]:
    """Returns the wait after a failure. It ends when the job became due, as far as a row still has that time."""
    if last is None or last.outcome != "failed":
        return []
    ends = [each.at for each in job.operations if each.verb in {"retry", "redrive"} and each.at >= last.ended_at]
    if job.status in {"pending", "blocked"} and following is None:
        ends.append(job.run_at)
    return [Span(last.ended_at, min(ends, default=LATEST), "failures")]


def _divided(since: datetime, until: datetime, reasons: Iterable[Span]) -> list[Span]:
    """Divides a time among the reasons, in order. Each part goes to the first of them that holds then."""
    found, free = list[Span](), [(since, until)] if since < until else []
    for each in reasons:
        if not free:
            break
        left = []
        for start, end in free:
            low, high = max(start, each.since), min(end, each.until)
            if low < high:
                found.append(Span(low, high, each.reason, each.detail, each.job_id))
                left += [part for part in ((start, low), (high, end)) if part[0] < part[1]]
            else:
                left.append((start, end))
        free = left
    return sorted([*found, *(Span(start, end, "unknown") for start, end in free)], key=lambda each: each.since)


def _is_noticeable(span: Span) -> bool:
    return (span.until - span.since).total_seconds() >= MIN_WAIT_S


def _kind(span: Span) -> object:
    """Neighbours of one kind make one wait. A request lies between two spans of the last line."""
    return span.reason if span.reason in {"failures", "earlier_job"} else span


def _wait(job: JobRecord, requests: Sequence[SentRequest], run: Sequence[Span]) -> Wait:
    since, until = run[0].since, run[-1].until
    shares = Counter[tuple[int | None, str]]()
    for each in run:
        shares[each.job_id, each.detail] += round((each.until - each.since).total_seconds() * 1e6)
    [((job_id, detail), _)] = shares.most_common(1)
    ongoing = until >= job.now
    waited = "waiting" if ongoing else "waited"
    texts: dict[WaitReason, str] = {
        "failures": _failures(
            [each for each in requests if each.error is not None and since <= each.ended_at <= until]
        ),
        "earlier_job": _blockers(job_id, detail, len(shares) - 1, run[-1] if ongoing else None),
        "scheduled": f"scheduled for {format_time(job.scheduled_at)}",
        "paused": "destination paused" + (f": {detail}" if detail else ""),
        "dead": "dead letter" + (f" until {detail}" if detail else ""),
        "redrive": detail,
        "replay": "delivered, then replayed",
        "unrouted": "unrouted",
        "unknown": detail or f"{waited} to be sent",
    }
    reason = run[0].reason
    return Wait(reason, since, until, (until - since).total_seconds(), ongoing, texts[reason], job_id)


def _blockers(job_id: int | None, topic: str, others: int, current: Span | None) -> str:
    """Names the job that blocked longest, and keeps finished blockers apart from the `current` one."""
    longest = f"job {job_id} ({topic})"
    if current is None:
        return f"waited for {longest}" + (f" and {pluralize(others, 'other')}" if others else "")
    if current.job_id == job_id:
        return f"waiting for {longest}" + (f", previously for {pluralize(others, 'other')}" if others else "")
    return f"{_blockers(job_id, topic, others - 1, None)}, now waiting for job {current.job_id} ({current.detail})"


def _failures(failed: Sequence[SentRequest]) -> str:
    if not failed:
        return "retry delay"
    return f"failed {pluralize(len(failed), 'time') if failed[1:] else 'once'}"
