"""What the sweep and the reports derive from a list of unfinished jobs, where they would otherwise read indexes."""

from collections import defaultdict
from collections.abc import Iterable
from typing import NamedTuple

from relay.model.watermarks import UnfinishedJob


class JobCounts(NamedTuple):
    """The unfinished jobs of one destination, as in status.sql."""

    due: int = 0
    oldest_due_age_s: float | None = None
    later: int = 0
    retrying: int = 0
    scheduled: int = 0
    running: int = 0
    blocked: int = 0
    blocked_more: bool = False


def count_by_destination(jobs: Iterable[UnfinishedJob], *, cap: int) -> dict[str, JobCounts]:
    """Returns the counts of each destination that has such jobs. A count stops at `cap`."""
    found = {}
    for name, own in _by_destination(jobs).items():
        ages_s = [job.due_for_s for job in own if job.due_for_s is not None]
        statuses = [job.status for job in own]
        later = [job.has_attempts for job in own if job.status == "pending" and job.due_for_s is None]
        found[name] = JobCounts(
            due=min(cap, len(ages_s)),
            oldest_due_age_s=max(ages_s, default=None),
            later=min(cap, len(later)),
            retrying=min(cap, sum(later)),
            scheduled=min(cap, len(later) - sum(later)),
            running=min(cap, statuses.count("running")),
            blocked=min(cap, statuses.count("blocked")),
            blocked_more=statuses.count("blocked") >= cap,
        )
    return found


def blocking_head_ids(jobs: Iterable[UnfinishedJob], *, limit: int) -> list[int]:
    """Returns the lowest id of each lane that has several jobs; for each destination the `limit` lowest of them."""
    firsts = _by_destination(first for first, *others in _lanes(jobs).values() if others)
    return [job.id for own in firsts.values() for job in own[:limit]]


def stranded_lanes(jobs: Iterable[UnfinishedJob]) -> list[tuple[str, str]]:
    """Returns the lanes whose first job is blocked although none of their jobs runs."""
    return [
        lane
        for lane, own in _lanes(jobs).items()
        if own[0].status == "blocked" and all(job.status != "running" for job in own)
    ]


def expired_lease_ids(jobs: Iterable[UnfinishedJob], destinations: Iterable[str], *, limit: int) -> list[int]:
    """Returns the ids of the jobs whose lease has expired, at most `limit` for each of these destinations."""
    found = _by_destination(job for job in jobs if job.expired)
    return [job.id for name in destinations for job in found.get(name, [])[:limit]]


def _by_destination(jobs: Iterable[UnfinishedJob]) -> dict[str, list[UnfinishedJob]]:
    found = defaultdict(list)
    for job in jobs:
        found[job.destination].append(job)
    return found


def _lanes(jobs: Iterable[UnfinishedJob]) -> dict[tuple[str, str], list[UnfinishedJob]]:
    """Returns the jobs of each lane in the order of their ids, and the lanes in the order of their first jobs."""
    found = defaultdict(list)
    for job in sorted(jobs, key=lambda job: job.id):
        if job.entity_key is not None:
            found[job.destination, job.entity_key].append(job)
    return found
