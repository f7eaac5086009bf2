"""Counts the whole backlog: one replica does it for all, in at most 2 % of the time, and only if it has changed."""

import time
from dataclasses import replace

from relay.database.connection.errors import STATEMENT_TIMEOUT_ERRORS
from relay.database.connection.pool import Database, Transaction
from relay.operator.status import backlog
from relay.operator.status.full_count import FullCounter
from relay.rules.diagnosis.backlog import BacklogCount, extrapolate_count

#: A count of fewer jobs is cheap, so it is repeated even if their stamp has not changed.
MIN_JOBS_TO_REUSE = 500
# Other replicas leave the count to one that has stored its progress within this time.
_COUNTING_S = 60.0
# Other loops rely on the count for so long after it was read, so that a sampler that fails does not stop them.
_TRUSTED_S = 30.0


class SharedCount:
    """The count in outbox.backlog, and this replica's part in replacing it.

    Each count is stored with its duration, so the limit of 2 % holds for all replicas together and after a restart.
    """

    def __init__(self, database: Database) -> None:
        self._database = database
        self._counting: FullCounter | None = None
        self._stamp: str | None = None
        self._stored: BacklogCount | None = None
        self._read_s = 0.0
        #: Whether the last `refresh` has found that no job is due, and that none has changed since the count.
        self.is_unchanged = False

    @property
    def count(self) -> BacklogCount | None:
        """The count as of the last `refresh`; None if there was no recent one."""
        return self._stored if self._stored and self._stored.is_recent else None

    @property
    def is_counting(self) -> bool:
        """Whether this replica has begun a count, which the next `refresh` continues."""
        return self._counting is not None

    def rules_out_stranded(self) -> bool:
        """Whether the count has read all lanes, and found none stranded."""
        # While only jobs of endpoints wait, the count is read about four times less often.
        return self.count is not None and self.count.stranded == 0 and self._was_read(4 * _TRUSTED_S)

    def has_only_scheduled(self, name: str) -> bool:
        """Whether all waiting jobs of a destination are known to be scheduled for later."""
        if not (self.count and self.is_unchanged and self._was_read(_TRUSTED_S)):
            return False
        own = self.count.for_destination(name)
        return own.unfinished == own.scheduled and not own.postponed

    def _was_read(self, within_s: float) -> bool:
        return time.monotonic() - self._read_s < within_s

    def clear(self) -> None:
        """Drops the count, since no job is left."""
        self._counting, self._stored, self.is_unchanged = None, None, False

    async def refresh(self, *, every_s: float, for_s: float) -> None:
        """Reads the count, and works on the next one for about `for_s` seconds.

        A count begins if the last is `every_s` old, the limit of 2 % allows it, and no other replica is counting.
        """
        until_s = time.monotonic() + for_s
        try:
            if self._counting is None:
                async with self._database.transaction() as transaction:
                    await self._begin(transaction, every_s)
            if self._counting is not None:
                await self._continue(self._counting, until_s)
        except STATEMENT_TIMEOUT_ERRORS:
            if self._counting is None:
                raise
            # The steps so far give a lower bound, and have used their time.
            async with self._database.transaction() as transaction:
                await self._store(transaction, self._counting, has_ended=True)

    async def _begin(self, transaction: Transaction, every_s: float) -> None:
        """Reads the count. If that is due, renews it or takes the first step of the next, under the lock."""
        [(locked, self._stamp)] = await transaction.fetch("backlog_lock", {})
        last = self._stored = backlog.deserialize(await transaction.fetch("backlog", {}))
        self._read_s = time.monotonic()
        # Keep the previous value until here: a discard scan would start if it saw False during the queries above.
        stamp_at_rest = last.stamp if last and last.is_idle and last.jobs >= MIN_JOBS_TO_REUSE else None
        self.is_unchanged = self._stamp is not None and self._stamp == stamp_at_rest
        if not locked or (last and not _is_due(last, every_s)):
            return
        if last and self.is_unchanged:
            self._stored = extrapolate_count(last)
            await transaction.fetch("backlog_write", backlog.serialize(self._stored))
            return
        counting = self._counting = FullCounter(last, max_jobs=backlog.MAX_COUNTED_JOBS)
        await counting.step(transaction)
        await self._store(transaction, counting, has_ended=counting.is_done)

    async def _continue(self, counting: FullCounter, until_s: float) -> None:
        while True:
            async with self._database.transaction() as transaction:
                if not counting.is_done:
                    await counting.step(transaction)
                if counting.is_done or time.monotonic() >= until_s:
                    await self._store(transaction, counting, has_ended=counting.is_done)
                    return

    async def _store(self, transaction: Transaction, counting: FullCounter, *, has_ended: bool) -> None:
        """Stores the result. While the count goes on, that tells other replicas not to begin one."""
        last = None if has_ended else backlog.deserialize(await transaction.fetch("backlog", {}))
        found = counting.result()
        if found is not None:
            found = replace(found, stamp=self._stamp)
            shown = found if has_ended else _shown(found, last)
            self._stored = replace(shown, counting_at_s=None if has_ended else found.now_s)
            await transaction.fetch("backlog_write", backlog.serialize(self._stored))
            self._read_s = time.monotonic()
        if has_ended:
            self._counting = None


def _shown(so_far: BacklogCount, last: BacklogCount | None) -> BacklogCount:
    """Returns what is shown during a count. Alerts need a complete one, so that stays unless it is far too low."""
    if last is None or not last.is_recent:
        return so_far
    return so_far if so_far.jobs > (2 if last.complete else 1) * last.jobs else last


def _is_due(last: BacklogCount, every_s: float) -> bool:
    if last.counting_at_s is not None and abs(last.now_s - last.counting_at_s) < _COUNTING_S:
        return False
    return not 0 <= last.age_s < max(every_s, last.period_s)
