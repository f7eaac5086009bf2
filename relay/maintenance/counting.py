"""Counts the whole backlog: one replica does it for all, in at most 2 % of the time."""

import time

from relay.database.connection.faults import TOO_SLOW
from relay.database.connection.pool import Database
from relay.operator.status import backlog
from relay.rules.diagnosis.backlog import Count


async def current_count(database: Database, *, every_s: float) -> Count | None:
    """Returns the shared count, or None if there is no recent one.

    Counts again first if the last count is `every_s` old, the limit of 2 % allows it, and no other replica is counting.
    Each count is stored with its duration, so that limit holds for all replicas together and after a restart.
    """
    began_s, last = time.monotonic(), None
    try:
        async with database.transaction() as transaction:
            began_s = time.monotonic()  # without the wait for a connection
            [(locked,)] = await transaction.fetch("backlog_lock", {})
            last = backlog.loaded(await transaction.fetch("backlog", {}))
            if locked and (last is None or not 0 <= last.age_s < max(every_s, last.period_s)):
                last = await backlog.take(transaction, last, most=backlog.MOST)
                await transaction.fetch("backlog_write", backlog.stored(last))
            return last if last and last.is_recent else None
    except TOO_SLOW:
        # A count without a result has used its time too.
        [(now,)] = await database.fetch("now", {})
        before_s = last.took_s if last else 0.0
        failed = Count(now, 0.0, time.monotonic() - began_s, complete=False, counts={}, took_before_s=before_s)
        await database.fetch("backlog_write", backlog.stored(failed))
        return None
