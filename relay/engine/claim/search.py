"""Where a claim searches for the due jobs of one destination: which ranges of the due index, from which row. No I/O.

The due index, job_due, has the pending jobs in the order of `run_at`. For each destination, it keeps the first attempts
and the retries of each priority in a range of their own.

A search that begins where the last one ended would miss jobs: `run_at` is the start of the producer's transaction,
which may commit after later ones. So searches overlap. The rows in the overlap are read twice, so most searches use a
short overlap, and only a few use a long one. A job may commit too late even for that. So a search *restarts* at the
front of each range when no poll has reported the first rows of its destination for a while.
"""

import math
from collections.abc import Sequence
from dataclasses import replace
from datetime import datetime, timedelta
from typing import NamedTuple

from relay.model.claim import START, Capacity, ClaimRange, ClaimResult, Cursor, FirstDue, ScannedRange
from relay.text.times import EARLIEST

_SHORT_S, _LONG_S = 0.1, 2.0


class LookbackWindow(NamedTuple):
    """How far back one search reads. The search begins at `began_s`, and must cover the time from `since_s` on.

    `since_s` is `overlap_s` before the previous search began. If this search `is_long`, the previous long one counts.
    """

    began_s: float
    is_long: bool
    overlap_s: float
    since_s: float


class Lookback:
    """Chooses the long overlap once in `long_every_s` seconds, from `now_s` on. All times are monotonic seconds."""

    __slots__ = ("_last_long_s", "_last_s", "_long_every_s")

    def __init__(self, *, long_every_s: float, now_s: float = 0.0) -> None:
        self._long_every_s = long_every_s
        self._last_s = self._last_long_s = now_s

    def next_window(self, now_s: float, *, force_long: bool = False) -> LookbackWindow:
        """Returns the overlap for a search that begins now."""
        is_long = force_long or now_s - self._last_long_s >= self._long_every_s
        last_s, overlap_s = (self._last_long_s, _LONG_S) if is_long else (self._last_s, _SHORT_S)
        return LookbackWindow(now_s, is_long, overlap_s, last_s - overlap_s)

    def record(self, reach: LookbackWindow) -> None:
        """Counts a search. The next one also covers the time of a search that is not recorded."""
        self._last_s = reach.began_s
        if reach.is_long:
            self._last_long_s = reach.began_s


PRIORITIES = (0, 1, 2, 3)
RANGE_COUNT = 2 * len(PRIORITIES)
MAX_BATCH_SIZE = 4_096
# Every eighth claim begins with the ranges that have waited longest, so that none starves.
_FAIRNESS_INTERVAL = 8
# Every third claim searches retries before first attempts, so that they share the rate tokens where those, not slots,
# are scarce.
_RETRY_TURNS = 3
# While vacuum is held back, a claim starts shortly before the last row that an earlier one read, which skips the dead
# entries in front.
_LONG_OVERLAP_EVERY_S = 0.25
# Claims from a backlog start at the first due row that the poller found, but only if they follow each other this
# closely. Rarer claims would save little, and a job that they miss would wait long for the next claim.
_FREQUENT_S = 0.1
# A restart passes the dead entries that vacuum cannot remove, so it comes a second later for each so many of them.
_DEAD_ROWS_A_SECOND = 50_000
_SOONEST_RESTART_S, _LATEST_RESTART_S = 1.0, 30.0


def restart_after_s(unremovable_rows: float | None) -> float:
    """For how long claims may skip the front of a range that nothing has read, beside so many dead rows."""
    if unremovable_rows is None:
        return _LATEST_RESTART_S
    return min(_SOONEST_RESTART_S + unremovable_rows / _DEAD_ROWS_A_SECOND, _LATEST_RESTART_S)


class _RangeKey(NamedTuple):
    """Which range: the retries or the first attempts of a priority."""

    priority: int
    retries: bool


_DEFAULT_RANGE = _RangeKey(priority=1, retries=False)
_FIRST_ATTEMPTS_FIRST = [_RangeKey(priority, retries) for priority in PRIORITIES for retries in (False, True)]
_RETRIES_FIRST = [_RangeKey(priority, retries) for priority in PRIORITIES for retries in (True, False)]


class RangeSearch:
    """Says where the next claim searches, and records how far claims have come."""

    __slots__ = (
        "_backlog",
        "_began_s",
        "_continue_after",
        "_first_due",
        "_front_read_s",
        "_last_served",
        "_overlap",
        "_read_up_to",
        "_restart_s",
        "_starts",
        "_turn",
        "_width",
        "default_range_only",
        "has_served_all_ranges",
    )

    def __init__(self) -> None:
        #: Whether the next claim may leave out all ranges but the first attempts of the default priority.
        self.default_range_only = False
        #: Whether each range in which the last claim found rows has led a claim.
        self.has_served_all_ranges = False
        self._width = 0
        self._turn = 0
        # The last turn in which each range was the first one with due rows, and so could take all the capacity.
        self._last_served: dict[_RangeKey, int] = {}
        # When a poll or a restart last read the front of the ranges.
        self._front_read_s = 0.0
        self._restart_s = math.inf
        self._began_s = 0.0
        self._overlap = Lookback(long_every_s=_LONG_OVERLAP_EVERY_S)
        # While a search goes on over several claims: the last row read in each range that has more.
        self._continue_after: dict[_RangeKey, Cursor] = {}
        # The `run_at` of the last row that the latest claim read.
        self._read_up_to: dict[_RangeKey, datetime] = {}
        # Where the latest claim started in each range, if vacuum was held back.
        self._starts: dict[_RangeKey, Cursor] = {}
        # The latest position at which the next such claim may start, as before the first due row that a poll found.
        self._first_due: dict[_RangeKey, Cursor] = {}
        # The ranges that have more rows than claims can take, each with the row at which claims start. Once the poller
        # has found the first due row, they start there, which skips the dead entries of all jobs since the last vacuum.
        self._backlog: dict[_RangeKey, Cursor] = {}

    def begin(self, now_s: float, *, restart_s: float) -> None:
        """Records that a claim begins. It restarts if nothing has read the front for `restart_s` seconds."""
        if now_s >= self._front_read_s + restart_s:
            self._front_read_s, self._backlog = now_s, {}
            self._first_due = dict.fromkeys(self._read_up_to, START)
        if now_s - self._began_s > _FREQUENT_S:
            self._backlog = {}
        self._began_s, self._restart_s = now_s, restart_s

    def restart_due_s(self) -> float:
        """When a claim has to read what the latest one skipped while vacuum was held back; infinite if nothing."""
        return self._front_read_s + self._restart_s if {*self._starts.values()} - {START} else math.inf

    def next_ranges(
        self, name: str, capacity: Capacity, payload_bytes: int, *, skip_dead_tuples: bool, was_dormant: bool = False
    ) -> list[ClaimRange]:
        """Returns the ranges for the next claim; with `skips_dead`, they start behind the dead entries.

        If it `was_dormant`, no claim was planned until a NOTIFY came. Such claims are rare and take the long overlap.
        """
        self._turn += 1
        reach = self._overlap.next_window(self._began_s, force_long=was_dormant)
        self._overlap.record(reach)
        overlap = timedelta(seconds=reach.overlap_s)
        if not self._continue_after:
            self._starts = {}
        ranges, only_usual, self.default_range_only = [], self.default_range_only and not self._continue_after, False
        for key in [_DEFAULT_RANGE] if only_usual else self._range_keys():
            width = self._rows(capacity, retries=key.retries)
            if width:
                after = self._continue_after.get(key)
                if after is None and skip_dead_tuples:
                    after = self._starts[key] = self._start(key, overlap)
                elif after is None:
                    after = self._backlog.get(key, START)
                ranges.append(
                    ClaimRange(
                        name, key.priority, capacity.jobs, width, after, payload_bytes, key.retries, capacity.retries
                    )
                )
        return ranges

    def record(self, scanned: Sequence[ScannedRange], capacity: Capacity, *, full: bool, retries_full: bool) -> bool:
        """Records the rows that a claim read. Returns True in the two cases where the next one must follow at once.

        In the first case, the claim left capacity free although a range has more rows. The rows that it read then
        belong to a few lanes, or to locked ones. The next claim continues behind them and reads twice as many.

        In the second case, a backlog has ended. Its claims started at the poller's row, so they may have missed a job
        that was committed in front of that row.

        `full` means that the claim left no capacity, `retries_full` that it left none for retries.
        """
        found = {_RangeKey(each.priority, each.retries) for each in scanned}
        if first := next(filter(found.__contains__, self._range_keys()), None):
            self._last_served[first] = self._turn
        self.has_served_all_ranges = self._last_served.keys() >= found
        for key, start in self._starts.items():
            # Other ranges may have taken the capacity, so the rows that were read here may still be due.
            if key in found and key != first and (full or (key.retries and retries_full)):
                self._first_due.setdefault(key, start)
        self._read_up_to |= {
            _RangeKey(each.priority, each.retries): each.last.run_at for each in scanned if each.last.run_at
        }
        more = {
            _RangeKey(each.priority, each.retries): each.last
            for each in scanned
            # Further retries are left alone while none may start.
            if each.rows >= self._rows(capacity, retries=each.retries) and not (each.retries and retries_full)
        }
        backlog_ended = not full and any(start != START for start in self._backlog.values())
        self._backlog = {key: self._backlog.get(key, START) for key in more} if full else {}
        if full or backlog_ended or not more:
            self._continue_after, self._width = {}, 0
            return backlog_ended
        self._continue_after, self._width = more, min(MAX_BATCH_SIZE, 2 * max(self._width, capacity.jobs))
        return True

    def on_polled(self, due: FirstDue, now_s: float) -> None:
        """Makes the next search of a range start no later than at its first due row, as the poller found it."""
        key = _RangeKey(due.priority, due.retries)
        self._first_due[key], self._front_read_s = due.before, now_s
        if key in self._backlog:
            self._backlog[key] = due.before

    def _range_keys(self) -> Sequence[_RangeKey]:
        """The ranges in the order in which the claim of this turn searches them."""
        keys = _FIRST_ATTEMPTS_FIRST if self._turn % _RETRY_TURNS else _RETRIES_FIRST
        if self._turn % _FAIRNESS_INTERVAL == 0:
            # The ranges that have led since the last such turn keep their usual order.
            since = self._turn - _FAIRNESS_INTERVAL + 1
            return sorted(keys, key=lambda key: min(self._last_served.get(key, 0), since))
        return [key for key in keys if key in self._continue_after] if self._continue_after else keys

    def _start(self, key: _RangeKey, overlap: timedelta) -> Cursor:
        # Not merged into `_read_up_to`: a claim under way, which does not know of this row, would overwrite it.
        first_due = self._first_due.pop(key, None)
        if (read_up_to := self._read_up_to.get(key)) is None:
            return first_due or START
        if first_due == START or read_up_to - EARLIEST < overlap:
            return START
        start = Cursor(read_up_to - overlap)
        start = min(first_due or start, start)
        # The jobs of a backlog may all have one `run_at`, so that the overlap would include every dead entry.
        front = self._backlog.get(key, START)
        return start if front == START else max(front, start)

    def _rows(self, capacity: Capacity, *, retries: bool) -> int:
        """How many rows of a range to read: none of retries if no retry may start."""
        wanted = capacity.retries if retries else capacity.jobs
        return wanted and min(MAX_BATCH_SIZE, max(self._width, wanted))


def prepend_newest_ranges(ranges: Sequence[ClaimRange], newest: Sequence[FirstDue]) -> Sequence[ClaimRange]:
    """Returns the ranges, behind a range of one row for each of the `newest` jobs."""
    if not newest:
        return ranges
    before = {(each.destination, each.priority, each.retries): each.before for each in newest}
    keyed = ((each, (each.destination, each.priority, each.retries)) for each in ranges)
    return [*(replace(each, after=before[key], batch_size=1) for each, key in keyed if key in before), *ranges]


def drop_newest_ranges(claimed: ClaimResult, newest: Sequence[FirstDue]) -> ClaimResult:
    """Leaves the ranges of `prepend_newest_ranges` out of what was scanned, since no search must continue behind them."""
    if not newest:
        return claimed
    ids = {each.before.id + 1 for each in newest}
    return replace(claimed, scanned=[each for each in claimed.scanned if each.rows > 1 or each.last.id not in ids])
