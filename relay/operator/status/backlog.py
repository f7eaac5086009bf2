"""The full count of unfinished jobs and dead letters: takes one, and stores and reads the one that replicas share."""

import time
from collections import defaultdict
from collections.abc import Sequence
from dataclasses import asdict, fields, replace

from relay.database.connection.faults import TOO_SLOW
from relay.database.connection.pool import Database, Transaction
from relay.database.row import Row
from relay.database.statements import Parameters, as_jsonb
from relay.rules.diagnosis.backlog import BUSY_FROM, Count, Counted, Held, Point, baseline, few, remembered

#: Where a count stops: at twice the largest backlog that it is meant for, so that dead letters fit in too.
MOST = 10_000_000
#: After so many jobs, a count no longer groups pending ones by their lane, so that it ends within the timeout.
IN_LANES = 500_000
#: The name under which a count has the unrouted jobs.
UNROUTED = ""
_STATES = ("due", "retrying", "scheduled", "running", "blocked", "dead")
_SUMMED = (*_STATES, "standing_lanes", "due_retries", "due_early", "postponed")
# The table has no column for `Count.took_before_s`. It is a key of the unrouted jobs, which older replicas ignore.
_TOOK_BEFORE = "took_before_s"
_FIELDS = frozenset(each.name for each in fields(Counted))


def loaded(rows: Sequence[Row]) -> Count | None:
    """Converts the result of backlog.sql. Another version may have written keys that this one does not know."""
    if not rows:
        return None
    [row] = rows
    counts = {name: Counted(**{key: each[key] for key in _FIELDS & each.keys()}) for name, each in row.counts.items()}
    before_s = row.counts.get(UNROUTED, {}).get(_TOOK_BEFORE, row.took_s)
    return row.into(Count, counts=counts, earlier=[Point(*each) for each in row.earlier], took_before_s=before_s)


def stored(count: Count) -> Parameters:
    """Returns the parameters of backlog_write.sql."""
    by_name = {name: asdict(each) for name, each in count.counts.items()}
    by_name.setdefault(UNROUTED, {})[_TOOK_BEFORE] = count.took_before_s
    counts = as_jsonb(by_name)
    return {"took_s": count.took_s, "complete": count.complete, "counts": counts, "earlier": as_jsonb(count.earlier)}


async def count_within(database: Database, last: Count | None, *, most: int, timeout_s: float) -> Count | None:
    """Counts without storing the result. Returns None if that takes too long."""
    try:
        async with database.transaction() as transaction:
            return await take(transaction, last, most=most, timeout_s=timeout_s)
    except TOO_SLOW:
        return None


async def take(transaction: Transaction, last: Count | None, *, most: int, timeout_s: float | None = None) -> Count:
    """Counts at most `most` jobs, and compares them with the `last` count. It changes the transaction's settings."""
    [settings] = await transaction.fetch("backlog_settings", {"timeout": timeout_s and f"{round(1000 * timeout_s)}ms"})
    began_s = time.monotonic()
    rows = await transaction.fetch("backlog_count", {"most": most, "in_lanes": IN_LANES, "busy_from": BUSY_FROM})
    # A busy replica reads the reply late. That wait costs the database nothing, so it must not make counts rarer.
    took_s = max((row.took_s for row in rows), default=time.monotonic() - began_s)
    now_s = settings.now.timestamp()
    by_name = defaultdict[str, list[Row]](list)
    for row in rows:
        by_name[row.name].append(row)
    counts = {name: _counted(own) for name, own in by_name.items()}
    count = Count(settings.now, 0.0, took_s, complete=False, counts=counts, took_before_s=last.took_s if last else 0.0)
    if rows and rows[0].jobs_read >= most:
        return count
    points = last.earlier if last and last.is_recent else ()
    if since := baseline(points, now_s):
        counts = {name: _compared(each, since.sizes.get(name), now_s - since.at_s) for name, each in counts.items()}
    sizes = {name: (each.sendable, each.longest) for name, each in counts.items() if each.sendable}
    earlier = remembered(points, Point(now_s, sizes))
    return replace(count, complete=True, counts=counts, earlier=earlier)


def _counted(rows: Sequence[Row]) -> Counted:
    """Adds up the rows of one destination."""
    if rows[0].name == UNROUTED:
        return Counted(unrouted=sum(row.jobs for row in rows))
    sendable = [row for row in rows if row.why in {"moving", "backoff"}]
    moving = next((row for row in rows if row.why == "moving"), None)
    longest = max((row.longest for row in sendable), default=0)
    lanes = [each for row in sendable for each in zip(row.busy, row.busy_ids, strict=True)]
    busy = few([(length, job_id) for length, job_id in lanes if 2 * length >= longest])
    return Counted(
        **{name: sum(getattr(row, name) for row in rows) for name in _SUMMED},
        sendable=sum(row.jobs - row.dead - row.scheduled + row.postponed for row in sendable),
        behind=sum(row.queued for row in rows),
        stuck=sum(row.queued for row in rows if row not in sendable),
        retry_in_s=max((row.retry_in_s for row in rows if row.retry_in_s is not None), default=None),
        next_retry_in_s=min((row.next_retry_in_s for row in rows if row.next_retry_in_s is not None), default=None),
        late_s=_latest(rows),
        overdue_s=_latest(sendable),
        free_s=max((row.free_s for row in sendable if row.free_s is not None), default=None),
        urgent_s=moving.urgent_s if moving and moving.has_bulk else None,
        queued_s=moving.queued_s if moving else None,
        queued_id=moving.late_id if moving else None,
        longest=longest,
        busy=[length for length, _ in busy],
        held={row.why: _held(row) for row in rows if row.queues},
        lane_ids=[*(row.late_id for row in rows if row.late_id is not None), *(job_id for _, job_id in busy)],
        failing_id=max((row.failing for row in rows if row.failing), default=[None])[-1],
        death_id=max((row.death for row in rows if row.death), default=[None])[-1],
        lease_id=min((row.lease for row in rows if row.lease), default=[None])[-1],
    )


def _latest(rows: Sequence[Row]) -> float | None:
    return max((max(0.0, row.late_s) for row in rows if row.late_s is not None), default=None)


def _held(row: Row) -> Held:
    return Held(row.queues, row.behind, max(0.0, row.queued_s or 0.0) if row.why == "moving" else row.held_s)


def _compared(now: Counted, then: Sequence[int] | None, passed_s: float) -> Counted:
    sendable, longest = then or (0, 0)
    return replace(
        now, change_per_s=(now.sendable - sendable) / passed_s, longest_change_per_s=(now.longest - longest) / passed_s
    )
