"""Maintains the full count: an uncapped count of the backlog, which one replica takes and all replicas read.

Counting takes at most 2% of the time, and is skipped if the job table has not changed.
"""

import time
from dataclasses import replace

from relay.database.connection.errors import STATEMENT_TIMEOUT_ERRORS
from relay.database.connection.pool import Database, Transaction
from relay.operator.status import backlog
from relay.operator.status.full_count import FullCounter
from relay.rules.diagnosis.backlog import BacklogCount, extrapolate_count

#: Counting fewer jobs than this is cheap, so such a count is repeated even if the job table appears unchanged.
MIN_JOBS_TO_REUSE = 500
# A replica does not start a backlog count if another replica has stored a partial count within this many seconds.
_COUNT_LEASE_S = 60.0
# Other loops use the backlog count to skip scans, but only for this long after it was read. Otherwise a failing sampler
# could make them skip their scans forever.
_MAX_READ_AGE_S = 30.0


class SharedCount:
    """Reads the backlog count stored in outbox.backlog, and recounts when it is this replica's turn.

    Counting may take at most 2% of the elapsed time. Each count is stored with its duration, so that this limit applies
    across replicas and restarts.
    """

    def __init__(self, database: Database) -> None:
        self._database = database
        self._counter: FullCounter | None = None
        self._stamp: str | None = None
        self._stored: BacklogCount | None = None
        self._read_s = 0.0
        #: Whether the last `refresh` found that no job is due and that no job has changed since the count.
        self.is_unchanged = False

    @property
    def count(self) -> BacklogCount | None:
        """The count as of the last `refresh`, or None if there is no recent count."""
        return self._stored if self._stored and self._stored.is_recent else None

    @property
    def is_counting(self) -> bool:
        """Whether this replica has begun a count, which the next `refresh` continues."""
        return self._counter is not None

    def rules_out_stranded(self) -> bool:
        """Whether a recent count covered all entities, and found no job that is blocked with no job ahead of it."""
        # Accept an older count, because it is read four times less often while only endpoint jobs are waiting.
        return self.count is not None and self.count.stranded == 0 and self._was_read(4 * _MAX_READ_AGE_S)

    def has_only_scheduled(self, name: str) -> bool:
        """Whether all waiting jobs of a destination are known to be scheduled for later."""
        if not (self.count and self.is_unchanged and self._was_read(_MAX_READ_AGE_S)):
            return False
        counts = self.count.for_destination(name)
        return counts.unfinished == counts.scheduled and not counts.postponed

    def _was_read(self, within_s: float) -> bool:
        return time.monotonic() - self._read_s < within_s

    def clear(self) -> None:
        """Forgets the count. Called when no jobs are left."""
        self._counter, self._stored, self.is_unchanged = None, None, False

    async def refresh(self, *, every_s: float, for_s: float) -> None:
        """Reads the stored count, and spends up to about `for_s` seconds on a new count if one is due or in progress.

        A new count starts if the last one is `every_s` old, counting stays within 2% of the elapsed time, and no other
        replica is counting.
        """
        until_s = time.monotonic() + for_s
        try:
            if self._counter is None:
                async with self._database.transaction() as transaction:
                    await self._begin(transaction, every_s)
            if self._counter is not None:
                await self._continue(self._counter, until_s)
        except STATEMENT_TIMEOUT_ERRORS:
            if self._counter is None:
                raise
            # Store the partial count: it is a valid lower bound, and the time spent must count toward the 2% limit.
            async with self._database.transaction() as transaction:
                await self._store(transaction, self._counter, has_ended=True)

    async def _begin(self, transaction: Transaction, every_s: float) -> None:
        """Reads the stored count, and starts a new count if one is due and the advisory lock is free.

        If no job is due and none has changed, a large count is extrapolated instead of being repeated.
        """
        [(locked, self._stamp)] = await transaction.fetch("backlog_lock", {})
        last = self._stored = backlog.deserialize(await transaction.fetch("backlog", {}))
        self._read_s = time.monotonic()
        # `is_unchanged` keeps its old value during the queries above, because a temporary False would start a needless
        # scan for jobs to discard.
        idle_stamp = last.stamp if last and last.is_idle and last.jobs >= MIN_JOBS_TO_REUSE else None
        self.is_unchanged = self._stamp is not None and self._stamp == idle_stamp
        if not locked or (last and not _is_due(last, every_s)):
            return
        if last and self.is_unchanged:
            self._stored = extrapolate_count(last)
            await transaction.fetch("backlog_write", backlog.serialize(self._stored))
            return
        counter = self._counter = FullCounter(last, max_jobs=backlog.MAX_COUNTED_JOBS)
        await counter.step(transaction)
        await self._store(transaction, counter, has_ended=counter.is_done)

    async def _continue(self, counter: FullCounter, until_s: float) -> None:
        while True:
            async with self._database.transaction() as transaction:
                if not counter.is_done:
                    await counter.step(transaction)
                if counter.is_done or time.monotonic() >= until_s:
                    await self._store(transaction, counter, has_ended=counter.is_done)
                    return

    async def _store(self, transaction: Transaction, counter: FullCounter, *, has_ended: bool) -> None:
        """Stores the result so far. For an unfinished count, this also keeps other replicas from starting their own."""
        last = None if has_ended else backlog.deserialize(await transaction.fetch("backlog", {}))
        result = counter.result()
        if result is not None:
            result = replace(result, stamp=self._stamp)
            published = result if has_ended else _count_to_publish(result, last)
            self._stored = replace(published, counting_at_s=None if has_ended else result.now_s)
            await transaction.fetch("backlog_write", backlog.serialize(self._stored))
            self._read_s = time.monotonic()
        if has_ended:
            self._counter = None


def _count_to_publish(partial: BacklogCount, last: BacklogCount | None) -> BacklogCount:
    """Returns the count to publish while a new count is in progress.

    Alerts need a complete count, so the last complete count is kept unless it is far below the partial count.
    """
    if last is None or not last.is_recent:
        return partial
    return partial if partial.jobs > (2 if last.complete else 1) * last.jobs else last


def _is_due(last: BacklogCount, every_s: float) -> bool:
    if last.counting_at_s is not None and abs(last.now_s - last.counting_at_s) < _COUNT_LEASE_S:
        return False
    return not 0 <= last.age_s < max(every_s, last.period_s)
