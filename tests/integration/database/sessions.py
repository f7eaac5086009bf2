"""Helpers that identify which PostgreSQL sessions a connection pool uses."""

import contextlib

from relay.database.connection.pool import Database

SIZE = 4
SESSIONS = "SELECT ARRAY(SELECT pid FROM pg_stat_activity WHERE application_name = 'lent')"


async def one_session(pool: Database) -> int:
    """Runs one statement and returns the backend process id of the session that ran it."""
    [[(pid, _)]] = await pool.transact(("session", {}))
    return int(pid)


async def all_sessions(pool: Database) -> set[int]:
    """Uses all of the pool's connections concurrently and returns their backend process ids."""
    async with contextlib.AsyncExitStack() as stack:
        transactions = [await stack.enter_async_context(pool.transaction()) for _ in range(SIZE)]
        return {pid for each in transactions for pid, _ in await each.fetch("session", {})}
