"""Computes the full count: all unfinished jobs and dead letters, counted in batches by backlog_count.sql."""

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

#: The maximum number of entries that one batch reads from each index.
BATCH_SIZE = 10_000
_PARTS = ("lanes", "pending", "dead", "unrouted", "skipped", "running")
_START = {"destination": "", "entity_key": "", "priority": -1, "retries": False, "run_at": "-infinity", "id": 0}
# A keyset position that sorts after all jobs of a destination.
_END = {**_START, "priority": 4, "id": MAX_ID}
_STATES = ("due", "retrying", "scheduled", "running", "blocked", "dead")
_SUMMED_COLUMNS = (*_STATES, "standing_lanes", "due_retries", "due_early", "postponed")
_SENDABLE_REASONS = frozenset({"moving", "backoff"})


class _Range(NamedTuple):
    """An index range still to be counted. If it starts within an entity's jobs, `open_row` has their sums so far."""

    parts: Sequence[str]
    after: Mapping[str, Any]
    until: str | None = None
    open_row: Row | None = None


class FullCounter:
    """Counts the backlog in batches, up to `max_jobs` jobs. The previous count, `last`, is used for the trend.

    The first batch reads all indexes, so a small backlog needs only one statement. Later batches visit the large
    destinations round-robin, so that a count that stops early still has a lower bound for each destination.
    """

    def __init__(self, last: BacklogCount | None, *, max_jobs: int) -> None:
        self._last = last
        self._max_jobs = max_jobs
        self._ranges = deque([_Range(_PARTS, _START)])
        self._rows: list[Row] = []
        self._unregistered: list[str] = []
        #: The number of jobs counted so far.
        self.jobs = 0
        self._took_s = 0.0
        self._started_at: datetime | None = None
        self._began_s = time.monotonic()

    @property
    def is_done(self) -> bool:
        """Whether all jobs have been counted, or the count has reached `max_jobs`."""
        return not self._ranges or self.jobs >= self._max_jobs

    async def step(self, transaction: Transaction, *, timeout_s: float | None = None) -> None:
        """Counts the next batch. This changes planner, memory and timeout settings for the rest of the transaction."""
        timeout = timeout_s and f"{round(1000 * timeout_s)}ms"
        [settings] = await transaction.fetch("backlog_settings", {"timeout": timeout})
        self._started_at = self._started_at or settings.now
        current, began_s = self._ranges[0], time.monotonic()
        parameters = {
            **current.after,
            "parts": list(current.parts),
            "until": current.until,
            "open_lane": current.open_row and current.open_row.open_lane,
            "limit": min(BATCH_SIZE, self._max_jobs - self.jobs),
            "others": self._unregistered,
            "busy_from": BUSY_THRESHOLD,
            "at": self._started_at,
        }
        try:
            rows = await transaction.fetch("backlog_count", parameters)
        except STATEMENT_TIMEOUT_ERRORS:
            self._took_s += time.monotonic() - began_s
            raise
        # Use the server's execution time, because this duration determines the interval between counts, which limits
        # the load on the database. A busy replica reads the result late, but that delay costs the database nothing.
        self._took_s += rows[-1].took_s
        self.jobs += rows[0].jobs_read - (current.open_row.jobs if current.open_row else 0)
        self._unregistered = rows[0].others
        self._rows += [row for row in rows if row.name is not None and row.open_lane is None]
        self._ranges.popleft()
        for position in rows[0].rests:
            part, name = position.pop("part"), position["destination"]
            if name is not None and current.until is None:
                self._ranges.append(_Range([part], {**_END, "destination": name}))
            open_row = next((row for row in rows if row.open_lane and part == "lanes"), None)
            self._ranges.append(_Range([part], position, name, open_row))

    def result(self) -> BacklogCount | None:
        """Returns the totals so far, or None if the first batch has not started."""
        if self._started_at is None:
            return None
        rows = [*self._rows, *(remaining.open_row for remaining in self._ranges if remaining.open_row)]
        by_name, unregistered = defaultdict[str, list[Row]](list), set(self._unregistered)
        for row in rows:
            if row.is_known or row.name in unregistered:
                by_name[row.name].append(row)
        count = BacklogCount(
            self._started_at,
            time.monotonic() - self._began_s,
            self._took_s,
            complete=not self._ranges,
            counts={name: _sum_destination_rows(destination_rows) for name, destination_rows in by_name.items()},
            took_before_s=(self._last.took_s or self._last.took_before_s) if self._last else 0.0,
        )
        if not count.complete:
            return count
        changes_s = [self._started_at.timestamp() + row.changes_in_s for row in rows if row.changes_in_s is not None]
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
    """Runs a full count without storing it, and returns a partial result if `timeout_s` expires.

    Returns the previous count, `last`, instead if that is recent and the partial result does not cover more jobs.
    """
    counter, deadline_s = FullCounter(last, max_jobs=max_jobs), time.monotonic() + timeout_s
    with contextlib.suppress(*STATEMENT_TIMEOUT_ERRORS):
        while not counter.is_done and (remaining_s := deadline_s - time.monotonic()) > 0:
            async with database.transaction() as transaction:
                await counter.step(transaction, timeout_s=max(remaining_s, timeout_s / 2))
            progress("jobs counted", counter.jobs, None)
    count = counter.result()
    if last and last.is_recent and not (count and (count.complete or count.jobs > last.jobs)):
        return last
    return count


def _sum_destination_rows(rows: Sequence[Row]) -> JobCounts:
    """Combines one destination's rows from all batches into its totals."""
    if rows[0].name == UNROUTED:
        return JobCounts(unrouted=sum(row.jobs for row in rows))
    sendable = [row for row in rows if row.why in _SENDABLE_REASONS]
    moving = [row for row in rows if row.why == "moving"]
    queues = {why: [row for row in rows if row.why == why] for why in sorted({row.why for row in rows if row.queues})}
    most_delayed = {
        why: max((row for row in reason_rows if row.late_id is not None), key=_queued_s, default=None)
        for why, reason_rows in queues.items()
    }
    queued = most_delayed.get("moving")
    longest = max((row.longest for row in sendable), default=0)
    lanes = [lane for row in sendable for lane in zip(row.busy, row.busy_ids, strict=True)]
    busy = limiting_lanes([(length, job_id) for length, job_id in lanes if 2 * length >= longest])
    return JobCounts(
        **{name: sum(getattr(row, name) for row in rows) for name in _SUMMED_COLUMNS},
        sendable=sum(row.jobs - row.dead - row.scheduled + row.postponed for row in sendable),
        behind=sum(row.queued for row in rows),
        stuck=sum(row.queued for row in rows if row.why not in _SENDABLE_REASONS),
        retry_in_s=max((row.retry_in_s for row in rows if row.retry_in_s is not None), default=None),
        next_retry_in_s=min((row.next_retry_in_s for row in rows if row.next_retry_in_s is not None), default=None),
        late_s=_max_late_s(rows),
        overdue_s=_max_late_s(sendable),
        free_s=max((row.free_s for row in sendable if row.free_s is not None), default=None),
        urgent_s=max(row.urgent_s for row in moving) if any(row.has_bulk for row in moving) else None,
        queued_s=queued.queued_s if queued else None,
        queued_id=queued.late_id if queued else None,
        longest=longest,
        busy=[length for length, _ in busy],
        held={why: _blocked_lanes(reason_rows) for why, reason_rows in queues.items()},
        lane_ids=[*(row.late_id for row in most_delayed.values() if row), *(job_id for _, job_id in busy)],
        failing_id=max((row.failing for row in rows if row.failing), default=[None])[-1],
        death_id=max((row.death for row in rows if row.death), default=[None])[-1],
        lease_id=min((row.lease for row in rows if row.lease), default=[None])[-1],
    )


def _max_late_s(rows: Sequence[Row]) -> float | None:
    return max((max(0.0, row.late_s) for row in rows if row.late_s is not None), default=None)


def _queued_s(row: Row) -> float:
    return float(row.queued_s)


def _blocked_lanes(rows: Sequence[Row]) -> BlockedLanes:
    ages_s = [max(0.0, row.queued_s or 0.0) if row.why == "moving" else row.held_s for row in rows]
    return BlockedLanes(sum(row.queues for row in rows), sum(row.behind for row in rows), max(ages_s))
