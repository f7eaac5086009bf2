"""Formats the job counts in finding headlines. Lower bounds are prefixed with "at least". Performs no I/O."""

from typing import NamedTuple

from relay.operator.findings.facts import FindingFacts, RetryCount
from relay.operator.status.snapshot import DestinationStatus, Status
from relay.text.counts import pluralize


class FailingCount(NamedTuple):
    """A number of failed or blocked jobs, and the number of entities whose first job is waiting for a retry."""

    jobs: int
    lanes: int
    is_lower_bound: bool


def format_count(number: int, noun: str, plural: str = "", *, more: bool) -> str:
    """Returns text such as `3 jobs`, or `at least 3 jobs` if `more` is true."""
    return f"{'at least ' * more}{pluralize(number, noun, plural)}"


def describe_waiting(destination: DestinationStatus, *, scheduled: bool = False) -> str | None:
    """Returns text such as `183 jobs waiting`, or None if no jobs wait. `scheduled=True` includes scheduled jobs."""
    jobs = destination.unfinished if scheduled else destination.waiting
    more = destination.is_waiting_capped or (scheduled and destination.display_cap("later") is not None)
    return f"{format_count(jobs, 'job', more=more)} waiting" if jobs else None


def describe_total_waiting(status: Status) -> str | None:
    """Returns text such as `183 jobs waiting` for all destinations and endpoints together, or None if no jobs wait."""
    jobs, more = (
        sum(destination.waiting for destination in status.destinations),
        any(destination.is_waiting_capped for destination in status.destinations),
    )
    if endpoints := status.endpoints:
        # Take endpoint jobs only from `outlook`, because `endpoints.counts` also includes jobs scheduled for later.
        jobs += endpoints.outlook.waiting if endpoints.outlook else 0
        more = more or bool(endpoints.counts.waiting and not endpoints.outlook)
    return f"{format_count(jobs, 'job', more=more)} waiting" if jobs else None


def count_failing(destination: DestinationStatus, status: Status, facts: FindingFacts) -> FailingCount:
    """Counts a destination's failed jobs and the jobs blocked behind them."""
    if (count := facts.full_counts.get(destination.name)) and count.retrying + count.due_retries:
        lanes, behind, _ = map(int, count.held.get("backoff", (0, 0, 0)))
        if count.due == count.due_retries and not count.running:
            behind = count.behind - count.stuck  # all due jobs are retries, so queued jobs wait for a retry
        jobs = count.retrying + count.due_retries + behind
        # The total may be a lower bound: the backlog count does not show whether a queued job waits behind a due retry
        # or behind a job that has not failed.
        return FailingCount(jobs, lanes, is_lower_bound=count.behind - count.stuck > behind)
    retries = max(destination.retrying, facts.retries.get(destination.name, RetryCount()).jobs)
    backoff_lanes = [lane for lane in status.lanes if lane.destination == destination.name and lane.why == "backoff"]
    return FailingCount(retries + sum(lane.behind for lane in backoff_lanes), len(backoff_lanes), is_lower_bound=True)


def describe_failing(destination: DestinationStatus, status: Status, facts: FindingFacts) -> str | None:
    """Returns text such as `183 jobs waiting across 98 entities` for failed jobs and the jobs blocked behind them."""
    sampled = facts.retries.get(destination.name, RetryCount())
    jobs, lanes, more = count_failing(destination, status, facts)
    if not jobs:
        return None
    entities = min(jobs, max(lanes, sampled.entities) if sampled.more else sampled.entities)
    # Mention entities only if every sampled retry has an entity key.
    entities_suffix = (
        f" across {format_count(entities, 'entity', 'entities', more=sampled.more)}"
        if 0 < sampled.jobs == sampled.entities
        else ""
    )
    return f"{format_count(jobs, 'job', more=more)} waiting{entities_suffix}"
