"""Takes the full count of unfinished jobs and dead letters, in steps of a bounded size; see backlog_count.sql."""

import contextlib
import time
from collections import defaultdict, deque
from collections.abc import Mapping, Sequence
from dataclasses import replace
from datetime import datetime
from typing import Any, NamedTuple

from relay.database.connection.errors import STATEMENT_TIMEOUT_ERRORS
from relay.database.connection.pool import Database, Transaction
from relay.database.row import Row
from relay.model.delivery import MAX_ID
from relay.operator.progress import ProgressCallback, no_progress
from relay.operator.status.backlog import UNROUTED
from relay.rules.diagnosis.backlog import (
    BUSY_THRESHOLD,
    BacklogCount,
    BlockedLanes,
    JobCounts,
    limiting_lanes,
    with_trend,
)

#: How many entries of an index one step reads.
BATCH_SIZE = 10_000
_PARTS = ("lanes", "pending", "dead", "unrouted", "skipped", "running")
_START = {"destination": "", "entity_key": "", "priority": -1, "retries": False, "run_at": "-infinity", "id": 0}
# The position behind all jobs of a destination.
_END = {**_START, "priority": 4, "id": MAX_ID}
_STATES = ("due", "retrying", "scheduled", "running", "blocked", "dead")
_SUMMED = (*_STATES, "standing_lanes", "due_retries", "due_early", "postponed")
_SENDABLE = frozenset({"moving", "backoff"})


class _Range(NamedTuple):
    """Jobs that are still to be counted. `open_row` has the lane within which the range begins."""

    parts: Sequence[str]
    after: Mapping[str, Any]
    until: str | None = None
    open_row: Row | None = None


class FullCounter:
    """A count that is under way. It stops after `most` jobs, and its trend continues that of the `last` count.

    The first step reads all indexes, so a small backlog takes one statement. After it the large destinations take
    turns, so that a count that is cut short has a lower bound for each of them.
    """

    def __init__(self, last: BacklogCount | None, *, max_jobs: int) -> None:
        self._last = last
        self._most = max_jobs
        self._ranges = deque([_Range(_PARTS, _START)])
        self._rows: list[Row] = []
        self._others: list[str] = []
        #: How many jobs the steps have counted.
        self.jobs = 0
        self._took_s = 0.0
        self._at: datetime | None = None
        self._began_s = time.monotonic()

    @property
    def is_done(self) -> bool:
        """Whether no step is left."""
        return not self._ranges or self.jobs >= self._most

    async def step(self, transaction: Transaction, *, timeout_s: float | None = None) -> None:
        """Counts the next jobs. It changes the transaction's settings."""
        timeout = timeout_s and f"{round(1000 * timeout_s)}ms"
        [settings] = await transaction.fetch("backlog_settings", {"timeout": timeout})
        self._at = self._at or settings.now
        taken, began_s = self._ranges[0], time.monotonic()
        parameters = {
            **taken.after,
            "parts": list(taken.parts),
            "until": taken.until,
            "open_lane": taken.open_row and taken.open_row.open_lane,
            "limit": min(BATCH_SIZE, self._most - self.jobs),
            "others": self._others,
            "busy_from": BUSY_THRESHOLD,
            "at": self._at,
        }
        try:
            rows = await transaction.fetch("backlog_count", parameters)
        except STATEMENT_TIMEOUT_ERRORS:
            self._took_s += time.monotonic() - began_s
            raise
        # A busy replica reads the reply late. That wait costs the database nothing, so it must not make counts rarer.
        self._took_s += rows[-1].took_s
        self.jobs += rows[0].jobs_read - (taken.open_row.jobs if taken.open_row else 0)
        self._others = rows[0].others
        self._rows += [row for row in rows if row.name is not None and row.open_lane is None]
        self._ranges.popleft()
        for rest in rows[0].rests:
            part, name = rest.pop("part"), rest["destination"]
            if name is not None and taken.until is None:
                self._ranges.append(_Range([part], {**_END, "destination": name}))
            open_row = next((row for row in rows if row.open_lane and part == "lanes"), None)
            self._ranges.append(_Range([part], rest, name, open_row))

    def result(self) -> BacklogCount | None:
        """Returns what the steps have found so far; None before the first has begun."""
        if self._at is None:
            return None
        rows = [*self._rows, *(each.open_row for each in self._ranges if each.open_row)]
        by_name, others = defaultdict[str, list[Row]](list), set(self._others)
        for row in rows:
            if row.is_known or row.name in others:
                by_name[row.name].append(row)
        count = BacklogCount(
            self._at,
            time.monotonic() - self._began_s,
            self._took_s,
            complete=not self._ranges,
            counts={name: _counted(own) for name, own in by_name.items()},
            took_before_s=(self._last.took_s or self._last.took_before_s) if self._last else 0.0,
        )
        if not count.complete:
            return count
        changes_s = [self._at.timestamp() + row.changes_in_s for row in rows if row.changes_in_s is not None]
        count = replace(count, stranded=sum(row.stranded for row in rows), changes_at_s=min(changes_s, default=None))
        return with_trend(count, self._last)


async def count_with_timeout(
    database: Database,
    last: BacklogCount | None,
    *,
    max_jobs: int,
    timeout_s: float,
    progress: ProgressCallback = no_progress,
) -> BacklogCount | None:
    """Counts without storing the result. After `timeout_s` it returns what it has found, unless `last` has more."""
    counting, until_s = FullCounter(last, max_jobs=max_jobs), time.monotonic() + timeout_s
    with contextlib.suppress(*STATEMENT_TIMEOUT_ERRORS):
        while not counting.is_done and (left_s := until_s - time.monotonic()) > 0:
            async with database.transaction() as transaction:
                await counting.step(transaction, timeout_s=max(left_s, timeout_s / 2))
            progress("jobs counted", counting.jobs, None)
    found = counting.result()
    if last and last.is_recent and not (found and (found.complete or found.jobs > last.jobs)):
        return last
    return found


def _counted(rows: Sequence[Row]) -> JobCounts:
    """Adds up the rows of one destination."""
    if rows[0].name == UNROUTED:
        return JobCounts(unrouted=sum(row.jobs for row in rows))
    sendable = [row for row in rows if row.why in _SENDABLE]
    moving = [row for row in rows if row.why == "moving"]
    queues = {why: [row for row in rows if row.why == why] for why in sorted({row.why for row in rows if row.queues})}
    latest = {
        why: max((row for row in own if row.late_id is not None), key=_lateness, default=None)
        for why, own in queues.items()
    }
    queued = latest.get("moving")
    longest = max((row.longest for row in sendable), default=0)
    lanes = [each for row in sendable for each in zip(row.busy, row.busy_ids, strict=True)]
    busy = limiting_lanes([(length, job_id) for length, job_id in lanes if 2 * length >= longest])
    return JobCounts(
        **{name: sum(getattr(row, name) for row in rows) for name in _SUMMED},
        sendable=sum(row.jobs - row.dead - row.scheduled + row.postponed for row in sendable),
        behind=sum(row.queued for row in rows),
        stuck=sum(row.queued for row in rows if row.why not in _SENDABLE),
        retry_in_s=max((row.retry_in_s for row in rows if row.retry_in_s is not None), default=None),
        next_retry_in_s=min((row.next_retry_in_s for row in rows if row.next_retry_in_s is not None), default=None),
        late_s=_latest(rows),
        overdue_s=_latest(sendable),
        free_s=max((row.free_s for row in sendable if row.free_s is not None), default=None),
        urgent_s=max(row.urgent_s for row in moving) if any(row.has_bulk for row in moving) else None,
        queued_s=queued.queued_s if queued else None,
        queued_id=queued.late_id if queued else None,
        longest=longest,
        busy=[length for length, _ in busy],
        held={why: _held(own) for why, own in queues.items()},
        lane_ids=[*(row.late_id for row in latest.values() if row), *(job_id for _, job_id in busy)],
        failing_id=max((row.failing for row in rows if row.failing), default=[None])[-1],
        death_id=max((row.death for row in rows if row.death), default=[None])[-1],
        lease_id=min((row.lease for row in rows if row.lease), default=[None])[-1],
    )


def _latest(rows: Sequence[Row]) -> float | None:
    return max((max(0.0, row.late_s) for row in rows if row.late_s is not None), default=None)


def _lateness(row: Row) -> float:
    return float(row.queued_s)


def _held(rows: Sequence[Row]) -> BlockedLanes:
    ages_s = [max(0.0, row.queued_s or 0.0) if row.why == "moving" else row.held_s for row in rows]
    return BlockedLanes(sum(row.queues for row in rows), sum(row.behind for row in rows), max(ages_s))
