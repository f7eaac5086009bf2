"""Decides which jobs need not be sent. The first rule that is known to apply is the job's reason:

| reason     | the job                                                                                             |
|------------|-----------------------------------------------------------------------------------------------------|
| expired    | is past its `expires_at`, or older than the destination's `max_age_s`                               |
| filtered   | has a payload that the destination's `filter` rejects                                               |
| superseded | has a topic in `latest_only`, and the next job of its lane that stays has the same topic and tenant,|
|            | waits, is due, passes the filter and expires no earlier                                             |

No rule applies to a job that a person has replayed or redriven. discard_waiting.sql and settle_discarded.sql check a
decision again once they have locked the job's row.
"""

import math
from collections.abc import Container, Sequence

from relay.model.delivery import Job
from relay.model.destination import Destination
from relay.model.discard import Discard, DiscardReason, LaneJob
from relay.rules.matching.filters import rejects
from relay.rules.matching.topics import matches


def enabled_rules(destination: Destination) -> list[str]:
    """Returns the settings of a destination that discard jobs."""
    return [name for name in ("max_age_s", "latest_only", "filter") if getattr(destination, name)]


def expires_s(job: Job, destination: Destination) -> float:
    """Returns when a claimed job expires, on the monotonic clock; infinity if it does not."""
    if job.revived:
        return math.inf
    return job.expires_s if destination.max_age_s is None else min(job.expires_s, job.due_s + destination.max_age_s)


def check_expiry(job: Job, destination: Destination, now_s: float) -> Discard | None:
    """Returns the discard of a claimed job that has expired by `now_s` (monotonic).

    A job's times on that clock are never later than the database's, so no request starts too late. They can be earlier
    by the duration of the claim. The settle then releases the job instead.
    """
    if now_s >= expires_s(job, destination):
        return Discard(job.id, job.destination, job.entity_key, "expired", max_age_s=destination.max_age_s)
    return None


def check_filter(job: Job, destination: Destination) -> Discard | None:
    """Returns the discard of a claimed job that does not pass the filter."""
    if not job.revived and rejects(destination.filter, job.body):
        return Discard(job.id, job.destination, job.entity_key, "filtered")
    return None


def may_be_superseded(job: Job, destination: Destination) -> bool:
    """Whether a later job of the same lane could supersede this claimed job, under `latest_only`."""
    return job.entity_key is not None and not job.revived and matches(destination.latest_only, job.topic)


def lane_discards(lane: Sequence[LaneJob], destination: Destination, rejected: Container[int]) -> list[Discard]:
    """Returns the discards among consecutive jobs of one lane, which are in the order of ids.

    `rejected` has the ids of jobs whose payload is known not to pass the filter. The others count as passing, so the
    caller has to evaluate every job that supersedes another, and to ask again if one is rejected.
    """
    found = []
    listed = {topic for topic in {job.topic for job in lane} if matches(destination.latest_only, topic)}
    # The nearest later job that stays, if it can stand for an earlier one.
    successor: LaneJob | None = None
    for job in reversed(lane):
        reason = _reason(job, successor if job.topic in listed else None, destination, rejected)
        if reason is None:
            successor = job if job.waits and job.due and job.id not in rejected else None
        else:
            by = successor.id if successor and reason == "superseded" else None
            found.append(Discard(job.id, destination.name, job.entity_key, reason, by, destination.max_age_s))
    return found[::-1]


def _reason(
    job: LaneJob, successor: LaneJob | None, destination: Destination, rejected: Container[int]
) -> DiscardReason | None:
    if job.revived or not job.waits:
        return None
    left_s = _left_s(job, destination)
    if left_s <= 0:
        return "expired"
    if job.id in rejected:
        return "filtered"
    # The successor would queue behind all other due jobs. An entity that changes more often than that queue is served
    # would then never be sent. So such a job is superseded when it has been claimed.
    if successor is None or job.holds_position:
        return None
    same = (successor.topic, successor.tenant) == (job.topic, job.tenant)
    return "superseded" if same and _left_s(successor, destination) >= left_s else None


def _left_s(job: LaneJob, destination: Destination) -> float:
    if destination.max_age_s is None:
        return job.expires_in_s
    return min(job.expires_in_s, destination.max_age_s - job.age_s)


def describe_discard(reason: str, superseded_by: int | None) -> str:
    """Returns `expired`, `filtered` or `superseded by job 7`."""
    return reason if superseded_by is None else f"{reason} by job {superseded_by}"
