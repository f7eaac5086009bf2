"""How many jobs a finding is about, for its headline. A number that is not exact says "at least". No I/O."""

from relay.operator.findings.facts import Facts, Retries
from relay.operator.status.snapshot import DestinationStatus, Status
from relay.text.counts import counted


def at_least(number: int, noun: str, plural: str = "", *, more: bool) -> str:
    """Returns `3 jobs`, or `at least 3 jobs` if there may be `more`."""
    return f"{'at least ' * more}{counted(number, noun, plural)}"


def waiting(it: DestinationStatus, *, scheduled: bool = False) -> str | None:
    """Returns `183 jobs waiting` for a destination, perhaps with its `scheduled` jobs; None if none does."""
    jobs = it.unfinished if scheduled else it.waiting
    more = it.is_waiting_capped or (scheduled and it.cap_of("later") is not None)
    return f"{at_least(jobs, 'job', more=more)} waiting" if jobs else None


def waiting_anywhere(status: Status) -> str | None:
    """Returns the same for all destinations and endpoints together."""
    jobs, more = (
        sum(each.waiting for each in status.destinations),
        any(each.is_waiting_capped for each in status.destinations),
    )
    if endpoints := status.endpoints:
        # Without a full count, their number has the scheduled jobs too.
        jobs += endpoints.outlook.waiting if endpoints.outlook else 0
        more = more or bool(endpoints.counts.waiting and not endpoints.outlook)
    return f"{at_least(jobs, 'job', more=more)} waiting" if jobs else None


def held_by_failures(it: DestinationStatus, status: Status, facts: Facts) -> str | None:
    """Returns `183 jobs waiting across 98 entities` for the jobs that have failed and those behind them."""
    seen = facts.retries.get(it.name, Retries())
    if (count := facts.counted.get(it.name)) and count.retrying + count.due_retries:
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
    of = f" across {at_least(entities, 'entity', 'entities', more=seen.more)}" if 0 < seen.jobs == seen.entities else ""
    return f"{at_least(jobs, 'job', more=more)} waiting{of}"
