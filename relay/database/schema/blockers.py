"""Reports which sessions a migration waits for, while it waits."""

import asyncio
import contextlib
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from datetime import datetime

import psycopg
from psycopg import AsyncConnection

from relay.database.statements import SQL
from relay.text.escaping import escaped
from relay.text.times import instant

# A migration waits for a lock in tries of 400 ms (lock_tables.sql), which a slower poll would miss.
_POLL_S = 0.1
# A transaction that is in the way for a shorter time is ordinary work.
_REPORTED_AFTER_S = 1.0


@contextlib.asynccontextmanager
async def blockers_reported(
    tell: Callable[[str], None],
    connect: Callable[[], Awaitable[AsyncConnection]],
    *,
    pid: int,
    ours: Sequence[int],
) -> AsyncIterator[None]:
    """Calls `tell` once for each transaction that keeps blocking the session `pid`, or that has the migration lock.

    The sessions in `ours` belong to this migration, and are not reported.
    """
    watching = asyncio.create_task(_watch(tell, connect, {"pid": pid, "ours": list(ours)}))
    try:
        yield
    finally:
        watching.cancel()
        with contextlib.suppress(asyncio.CancelledError, psycopg.Error):
            await watching


async def _watch(
    tell: Callable[[str], None], connect: Callable[[], Awaitable[AsyncConnection]], parameters: dict[str, object]
) -> None:
    first_seen_s: dict[str, float] = {}
    reported: set[str] = set()
    await asyncio.sleep(_REPORTED_AFTER_S)
    # On a connection of its own: CREATE INDEX CONCURRENTLY waits for every transaction with an older snapshot.
    async with await connect() as connection:
        while True:
            cursor = await connection.execute(SQL["blockers"], parameters)
            blockers = [_describe(*row) async for row in cursor]
            now_s = time.monotonic()
            lasting = [each for each in blockers if now_s - first_seen_s.setdefault(each, now_s) >= _REPORTED_AFTER_S]
            if not reported.issuperset(lasting):
                tell(f"waits for {'; '.join(lasting)}")
                reported.update(lasting)
            await asyncio.sleep(_POLL_S)


def _describe(pid: int, user: str | None, application: str | None, since: datetime | None, kind: str) -> str:
    if pid == 0:
        return "a prepared transaction (pg_prepared_xacts)"
    name = f"pid {pid}, user {user}" if user else f"pid {pid}, {kind}"
    began = f", in a transaction since {instant(since)}" if since else ""
    return escaped(f"{name}, application {application or 'unnamed'}{began}")
