"""Reports which sessions a migration waits for, while it waits."""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from datetime import datetime

import psycopg
from psycopg import AsyncConnection

from relay.database.pool import SQL
from relay.rules.times import instant

_POLL_S = 1.0


@contextlib.asynccontextmanager
async def blockers_reported(
    tell: Callable[[str], None],
    connect: Callable[[], Awaitable[AsyncConnection]],
    *,
    pid: int,
    ours: Sequence[int],
) -> AsyncIterator[None]:
    """Calls `tell` whenever sessions other than `ours` block the session `pid` or hold the migration lock."""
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
    reported: set[int] = set()
    await asyncio.sleep(_POLL_S)
    # On a connection of its own: CREATE INDEX CONCURRENTLY waits for every transaction with an older snapshot.
    async with await connect() as connection:
        while True:
            cursor = await connection.execute(SQL["blockers"], parameters)
            blockers = {pid: _describe(pid, *columns) async for pid, *columns in cursor}
            if blockers and blockers.keys() != reported:
                tell(f"waits for {'; '.join(blockers.values())}")
            reported = set(blockers)
            await asyncio.sleep(_POLL_S)


def _describe(pid: int, user: str | None, application: str | None, since: datetime | None, kind: str) -> str:
    if pid == 0:
        return "a prepared transaction (pg_prepared_xacts)"
    name = f"pid {pid}, user {user}" if user else f"pid {pid}, {kind}"
    began = f", in a transaction since {instant(since)}" if since else ""
    return f"{name}, application {application or 'unnamed'}{began}"
