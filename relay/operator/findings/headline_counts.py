"""How many jobs a finding is about, for its headline. A number that is not exact says "at least". No I/O."""

from relay.operator.findings.facts import FindingFacts, RetryCount
from relay.operator.status.snapshot import DestinationStatus, Status
from relay.text.counts import pluralize


def format_count(number: int, noun: str, plural: str = "", *, more: bool) -> str:
    """Returns `3 jobs`, or `at least 3 jobs` if there may be `more`."""
    return f"{'at least ' * more}{pluralize(number, noun, plural)}"


def describe_waiting(it: DestinationStatus, *, scheduled: bool = False) -> str | None:
    """Returns `183 jobs waiting` for a destination, perhaps with its `scheduled` jobs; None if none does."""
    jobs = it.unfinished if scheduled else it.waiting
    more = it.is_waiting_capped or (scheduled and it.display_cap("later") is not None)
    return f"{format_count(jobs, 'job', more=more)} waiting" if jobs else None


def describe_total_waiting(status: Status) -> str | None:
    """Returns the same for all destinations and endpoints together."""
    jobs, more = (
        sum(each.waiting for each in status.destinations),
        any(each.is_waiting_capped for each in status.destinations),
    )
    if endpoints := status.endpoints:
        # Without a full count, their number has the scheduled jobs too.
        jobs += endpoints.outlook.waiting if endpoints.outlook else 0
        more = more or bool(endpoints.counts.waiting and not endpoints.outlook)
    return f"{format_count(jobs, 'job', more=more)} waiting" if jobs else None


def describe_failing(it: DestinationStatus, status: Status, facts: FindingFacts) -> str | None:
    """Returns `183 jobs waiting across 98 entities` for the jobs that have failed and those behind them."""
    seen = facts.retries.get(it.name, RetryCount())
    if (count := facts.full_counts.get(it.name)) and count.retrying + count.due_retries:
        lanes, behind, _ = map(int, count.held.get("backoff", (0, 0, 0)))
        if count.due == count.due_retries and not count.running:
            behind = count.behind - count.stuck  # no healthy job is first in line
        jobs = count.retrying + count.due_retries + behind
        # Otherwise the count does not tell the jobs behind a retry that is due from those behind a healthy job.
        more = count.behind - count.stuck > behind
    else:
        own = [each for each in status.lanes if each.destination == it.name and each.why == "backoff"]
        lanes, jobs, more = len(own), max(it.retrying, seen.jobs) + sum(each.behind for each in own), True
    if not jobs:
        return None
    entities = min(jobs, max(lanes, seen.entities) if seen.more else seen.entities)
    # Jobs without an entity key belong to none.
    of = (
        f" across {format_count(entities, 'entity', 'entities', more=seen.more)}"
        if 0 < seen.jobs == seen.entities
        else ""
    )
    return f"{format_count(jobs, 'job', more=more)} waiting{of}"
