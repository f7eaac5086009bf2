"""Discard rules: decides which jobs are dropped without being sent.

A *lane* is the ordered queue of one entity's jobs for one destination. The rules are checked in this order, and the
first that is known to apply becomes the job's discard reason:

| Reason     | The job                                                                                             |
|------------|-----------------------------------------------------------------------------------------------------|
| expired    | is past its `expires_at`, or older than the destination's `max_age_s`                               |
| filtered   | has a payload that the destination's `filter` rejects                                               |
| superseded | has a topic in `latest_only`, and the next remaining job in its lane has the same topic and tenant, |
|            | is waiting and due, passes the filter, and does not expire earlier                                  |

These rules do not apply to jobs that were replayed or redriven. discard_waiting.sql and settle_discarded.sql recheck
each decision after locking the job's row.
"""

import math
from collections.abc import Container, Sequence

from relay.model.delivery import Job
from relay.model.destination import Destination
from relay.model.discard import Discard, DiscardReason, LaneJob
from relay.rules.matching.filters import rejects
from relay.rules.matching.topics import matches


def expires_s(job: Job, destination: Destination) -> float:
    """Returns the monotonic time at which a claimed job expires, or infinity if it never expires."""
    if job.revived:
        return math.inf
    return job.expires_s if destination.max_age_s is None else min(job.expires_s, job.due_s + destination.max_age_s)


def check_expiry(job: Job, destination: Destination, now_s: float) -> Discard | None:
    """Returns a Discard if a claimed job has expired by the monotonic time `now_s`, otherwise None.

    The job's monotonic expiry time is never later than its expiry time in the database, so an expired job is never
    sent. The monotonic time can be too early by the duration of the claim query. If the job has not yet expired in the
    database, the statement that records the outcome returns it to the queue instead of discarding it.
    """
    if now_s >= expires_s(job, destination):
        return Discard(job.id, job.destination, job.entity_key, "expired", max_age_s=destination.max_age_s)
    return None


def check_filter(job: Job, destination: Destination) -> Discard | None:
    """Returns a Discard if a claimed job's payload is in memory and the destination's filter rejects it."""
    body = job.body if job.payload is None else job.payload.data
    if body is not None and not job.revived and rejects(destination.filter, body):
        return Discard(job.id, job.destination, job.entity_key, "filtered")
    return None


def may_be_superseded(job: Job, destination: Destination) -> bool:
    """Whether `latest_only` allows a later job of the same entity to supersede this claimed job."""
    return job.entity_key is not None and not job.revived and matches(destination.latest_only, job.topic)


def lane_discards(lane: Sequence[LaneJob], destination: Destination, rejected: Container[int]) -> list[Discard]:
    """Returns a Discard for each job to drop from `lane`, which lists consecutive jobs of one entity in order.

    `rejected` contains the ids of jobs that are known to fail the filter. All other jobs are assumed to pass. The
    caller must therefore evaluate the filter for every job that supersedes another, and call again if such a job fails
    it.
    """
    discards = []
    latest_only_topics = {topic for topic in {job.topic for job in lane} if matches(destination.latest_only, topic)}
    # The nearest later job that is not discarded, or None if that job is not eligible to supersede an earlier job.
    successor: LaneJob | None = None
    for job in reversed(lane):
        reason = _discard_reason(job, successor if job.topic in latest_only_topics else None, destination, rejected)
        if reason is None:
            successor = job if job.waits and job.due and job.id not in rejected else None
        else:
            superseded_by = successor.id if successor and reason == "superseded" else None
            discards.append(
                Discard(job.id, destination.name, job.entity_key, reason, superseded_by, destination.max_age_s)
            )
    return discards[::-1]


def _discard_reason(
    job: LaneJob, successor: LaneJob | None, destination: Destination, rejected: Container[int]
) -> DiscardReason | None:
    if job.revived or not job.waits:
        return None
    ttl_s = _time_to_live_s(job, destination)
    if ttl_s <= 0:
        return "expired"
    if job.id in rejected:
        return "filtered"
    # Do not supersede an entity's first job while it waits in the destination's queue, because the next job would start
    # at the back of that queue. An entity that changes faster than the queue drains would then never be sent. The first
    # job is instead superseded after it has been claimed.
    if successor is None or job.holds_position:
        return None
    is_same_kind = (successor.topic, successor.tenant) == (job.topic, job.tenant)
    return "superseded" if is_same_kind and _time_to_live_s(successor, destination) >= ttl_s else None


def _time_to_live_s(job: LaneJob, destination: Destination) -> float:
    if destination.max_age_s is None:
        return job.expires_in_s
    return min(job.expires_in_s, destination.max_age_s - job.age_s)


def describe_discard(reason: str, superseded_by: int | None) -> str:
    """Returns `expired`, `filtered` or `superseded by job 7`."""
    return reason if superseded_by is None else f"{reason} by job {superseded_by}"
