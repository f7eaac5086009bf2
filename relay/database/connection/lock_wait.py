"""A transaction that returns its connection to the pool while it waits for its first lock.

An application can keep a tenant's rows locked for as long as its own transaction lasts. If requests waited for those
locks inside PostgreSQL, they would exhaust the pool and block the requests of all other tenants.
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

# How long to keep retrying. Equals the lock timeout of the relay's other transactions.
_LOCK_TIMEOUT_S = 2.0
_ATTEMPT_TIMEOUT = {"timeout": "5ms"}
_MIN_BACKOFF_S, _MAX_BACKOFF_S = 0.01, 0.25


class _LockRetryTransaction(Transaction):
    """A transaction that begins at its first statement, and restarts whenever that statement times out on a lock."""

    def __init__(self, database: Database, stack: contextlib.AsyncExitStack) -> None:
        self._database = database
        self._stack = stack
        self._transaction: Transaction | None = None

    async def fetch(self, name: str, parameters: Parameters) -> list[Row]:
        """Runs one statement. Returns its rows."""
        if self._transaction is not None:
            return await self._transaction.fetch(name, parameters)
        deadline_s, backoff_s = time.monotonic() + _LOCK_TIMEOUT_S, _MIN_BACKOFF_S
        while True:
            try:
                return await self._begin(name, parameters)
            except errors.LockNotAvailable:
                if time.monotonic() >= deadline_s:
                    raise
            await asyncio.sleep(backoff_s * random.uniform(0.5, 1.5))
            backoff_s = next_backoff_s(backoff_s, _MIN_BACKOFF_S, _MAX_BACKOFF_S)

    async def _begin(self, name: str, parameters: Parameters) -> list[Row]:
        async with contextlib.AsyncExitStack() as stack:
            transaction = await stack.enter_async_context(self._database.transaction())
            [timeout] = await transaction.fetch("lock_timeout", _ATTEMPT_TIMEOUT)
            rows = await transaction.fetch(name, parameters)
            await transaction.fetch("lock_timeout", {"timeout": timeout.earlier})
            self._stack.push_async_exit(stack.pop_all())
        self._transaction = transaction
        return rows


@contextlib.asynccontextmanager
async def lock_retry_transaction(database: Database) -> AsyncIterator[Transaction]:
    """Opens a transaction that retries its first statement on a lock timeout, without holding a connection in between.

    The first statement must take all locks that other sessions may hold for a long time.
    """
    async with contextlib.AsyncExitStack() as stack:
        yield _LockRetryTransaction(database, stack)
