"""Computes job counts, expired leases and stuck lanes from a list of unfinished jobs, instead of scanning indexes.

A *lane* is the ordered sequence of one entity's jobs for one destination.
"""

from collections import defaultdict
from collections.abc import Iterable
from typing import NamedTuple

from relay.model.watermarks import UnfinishedJob


class JobCounts(NamedTuple):
    """The counts of one destination's unfinished jobs. The fields match the columns of status.sql."""

    due: int = 0
    oldest_due_age_s: float | None = None
    later: int = 0
    retrying: int = 0
    scheduled: int = 0
    running: int = 0
    blocked: int = 0
    blocked_more: bool = False


def count_by_destination(jobs: Iterable[UnfinishedJob], *, cap: int) -> dict[str, JobCounts]:
    """Returns the counts for each destination that appears in `jobs`. Each count is capped at `cap`."""
    counts = {}
    for name, destination_jobs in _by_destination(jobs).items():
        ages_s = [job.due_for_s for job in destination_jobs if job.due_for_s is not None]
        statuses = [job.status for job in destination_jobs]
        later = [job.has_attempts for job in destination_jobs if job.status == "pending" and job.due_for_s is None]
        counts[name] = JobCounts(
            due=min(cap, len(ages_s)),
            oldest_due_age_s=max(ages_s, default=None),
            later=min(cap, len(later)),
            retrying=min(cap, sum(later)),
            scheduled=min(cap, len(later) - sum(later)),
            running=min(cap, statuses.count("running")),
            blocked=min(cap, statuses.count("blocked")),
            blocked_more=statuses.count("blocked") >= cap,
        )
    return counts


def blocking_head_ids(jobs: Iterable[UnfinishedJob], *, limit: int) -> list[int]:
    """Returns the lowest job id of each lane that has several jobs. Keeps the lowest `limit` ids per destination."""
    heads = _by_destination(first for first, *others in _lanes(jobs).values() if others)
    return [job.id for destination_heads in heads.values() for job in destination_heads[:limit]]


def stranded_lanes(jobs: Iterable[UnfinishedJob]) -> list[tuple[str, str]]:
    """Returns the lanes that are stuck: the first job is blocked, but no job in the lane is running."""
    return [
        lane
        for lane, lane_jobs in _lanes(jobs).items()
        if min(lane_jobs, key=lambda job: job.position).status == "blocked"
        and all(job.status != "running" for job in lane_jobs)
    ]


def expired_lease_ids(jobs: Iterable[UnfinishedJob], destinations: Iterable[str], *, limit: int) -> list[int]:
    """Returns the ids of the jobs whose lease has expired, at most `limit` for each of these destinations."""
    expired = _by_destination(job for job in jobs if job.expired)
    return [job.id for name in destinations for job in expired.get(name, [])[:limit]]


def _by_destination(jobs: Iterable[UnfinishedJob]) -> dict[str, list[UnfinishedJob]]:
    groups = defaultdict(list)
    for job in jobs:
        groups[job.destination].append(job)
    return groups


def _lanes(jobs: Iterable[UnfinishedJob]) -> dict[tuple[str, str], list[UnfinishedJob]]:
    """Groups the jobs by lane, in id order. The lanes are ordered by their lowest id."""
    groups = defaultdict(list)
    for job in sorted(jobs, key=lambda job: job.id):
        if job.entity_key is not None:
            groups[job.destination, job.entity_key].append(job)
    return groups
