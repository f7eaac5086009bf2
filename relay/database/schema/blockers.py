"""Reports which sessions a migration waits for, while it waits."""

import asyncio
import contextlib
import time
from collections.abc import AsyncIterator, Callable
from datetime import datetime

import psycopg

from relay.database.schema.migrator import MigrationConnection
from relay.errors import DatabaseUnavailableError
from relay.text.escaping import printable
from relay.text.times import format_time

# A migration waits for a lock in tries of 400 ms (lock_tables.sql), which a slower poll would miss.
_POLL_S = 0.1
# A transaction that is in the way for a shorter time is ordinary work.
_REPORTED_AFTER_S = 1.0

_Connect = Callable[[], contextlib.AbstractAsyncContextManager[MigrationConnection]]


@contextlib.asynccontextmanager
async def report_blockers(
    tell: Callable[[str], None], connect: _Connect, *, worker: MigrationConnection, lock_holder: MigrationConnection
) -> AsyncIterator[None]:
    """Calls `tell` once for each transaction that keeps blocking `worker`, or that has the migration lock.

    `guard` takes that lock for this migration, and is not reported.
    """
    watching = asyncio.create_task(_watch(tell, connect, worker, lock_holder))
    try:
        yield
    finally:
        watching.cancel()
        # A pooler may have no connection left for the watcher, which is no fault of the migration.
        with contextlib.suppress(asyncio.CancelledError, psycopg.Error, DatabaseUnavailableError):
            await watching


async def _watch(
    tell: Callable[[str], None], connect: _Connect, worker: MigrationConnection, guard: MigrationConnection
) -> None:
    first_seen_s: dict[str, float] = {}
    reported: set[str] = set()
    await asyncio.sleep(_REPORTED_AFTER_S)
    # On a connection of its own: CREATE INDEX CONCURRENTLY waits for every transaction with an older snapshot.
    async with connect() as watcher:
        while True:
            # Behind a pooler, each transaction may have another process.
            pids = {"pid": worker.pid, "ours": [each.pid for each in (worker, guard) if each.pid]}
            blockers = [_describe(*row) for row in await watcher.fetch("blockers", pids)]
            now_s = time.monotonic()
            lasting = [each for each in blockers if now_s - first_seen_s.setdefault(each, now_s) >= _REPORTED_AFTER_S]
            if not reported.issuperset(lasting):
                tell(f"waiting for {'; '.join(lasting)}")
                reported.update(lasting)
            await asyncio.sleep(_POLL_S)


def _describe(pid: int, user: str | None, application: str | None, since: datetime | None, kind: str) -> str:
    if pid == 0:
        return "a prepared transaction (pg_prepared_xacts)"
    name = f"pid {pid}, user {user}" if user else f"pid {pid}, {kind}"
    began = f", in a transaction since {format_time(since)}" if since else ""
    return printable(f"{name}, application {application or 'unnamed'}{began}")
