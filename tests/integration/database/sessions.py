"""Finds out which sessions of PostgreSQL a pool uses."""

import contextlib

from relay.database.connection.pool import Database

SIZE = 4
SESSIONS = "SELECT ARRAY(SELECT pid FROM pg_stat_activity WHERE application_name = 'lent')"


async def one_session(pool: Database) -> int:
    """Runs a statement. Returns the process id of its session."""
    [[(pid, _)]] = await pool.transact(("session", {}))
    return int(pid)


async def all_sessions(pool: Database) -> set[int]:
    """Uses all connections at once. Returns the process ids of their sessions."""
    async with contextlib.AsyncExitStack() as stack:
        transactions = [await stack.enter_async_context(pool.transaction()) for _ in range(SIZE)]
        return {pid for each in transactions for pid, _ in await each.fetch("session", {})}
