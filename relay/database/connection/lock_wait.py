"""A transaction that gives its connection back to the pool while it waits for its first lock.

An application can hold the rows of a tenant for as long as its own transaction lasts. Requests that waited for them in
PostgreSQL would take every connection of the pool, and the requests of all other tenants would wait too.
"""

import asyncio
import contextlib
import random
import time
from collections.abc import AsyncIterator

from psycopg import errors

from relay.database.connection.pool import Database, Transaction
from relay.database.row import Row
from relay.database.statements import Parameters
from relay.rules.backoff import next_backoff_s

# The total time for all tries. It equals the lock timeout of the relay's other transactions.
_LOCK_TIMEOUT_S = 2.0
_TRY = {"timeout": "5ms"}
_FIRST_PAUSE_S, _LONGEST_PAUSE_S = 0.01, 0.25


class _Yielding(Transaction):
    """Begins with its first statement, and begins again while that statement finds a row locked."""

    def __init__(self, database: Database, stack: contextlib.AsyncExitStack) -> None:
        self._database = database
        self._stack = stack
        self._begun: Transaction | None = None

    async def fetch(self, name: str, parameters: Parameters) -> list[Row]:
        """Runs one statement. Returns its rows."""
        if self._begun is not None:
            return await self._begun.fetch(name, parameters)
        give_up_s, pause_s = time.monotonic() + _LOCK_TIMEOUT_S, _FIRST_PAUSE_S
        while True:
            try:
                return await self._begin(name, parameters)
            except errors.LockNotAvailable:
                if time.monotonic() >= give_up_s:
                    raise
            await asyncio.sleep(pause_s * random.uniform(0.5, 1.5))
            pause_s = next_backoff_s(pause_s, _FIRST_PAUSE_S, _LONGEST_PAUSE_S)

    async def _begin(self, name: str, parameters: Parameters) -> list[Row]:
        async with contextlib.AsyncExitStack() as stack:
            transaction = await stack.enter_async_context(self._database.transaction())
            [timeout] = await transaction.fetch("lock_timeout", _TRY)
            rows = await transaction.fetch(name, parameters)
            await transaction.fetch("lock_timeout", {"timeout": timeout.earlier})
            self._stack.push_async_exit(stack.pop_all())
        self._begun = transaction
        return rows


@contextlib.asynccontextmanager
async def lock_retry_transaction(database: Database) -> AsyncIterator[Transaction]:
    """Opens a transaction whose first statement takes the locks that others may hold for long."""
    async with contextlib.AsyncExitStack() as stack:
        yield _Yielding(database, stack)
