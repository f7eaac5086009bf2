"""A task that is canceled during a database call ends, even if the driver swallows the cancellation."""

import asyncio
import contextlib

import pytest

from relay.database.connection.errors import DATABASE_ERRORS
from relay.database.connection.pool import Database
from tests.support.environment import POOLER
from tests.support.waiting import WAIT_TIMEOUT_S


@pytest.fixture
async def busy(pooled: str) -> Database:
    """A pool with two connections for four tasks, so that some tasks wait for a connection."""
    return Database(pooled, name="relay cancelled", pool_size=2, prepared_statements=not POOLER)


async def test_task_using_the_pool_can_be_canceled_at_any_point(busy: Database) -> None:
    async def loop() -> None:
        while True:
            # The relay's loops also continue after any database error.
            with contextlib.suppress(*DATABASE_ERRORS):
                await busy.transact(("now", {}))

    async with busy:
        await busy.wait_until_connected(WAIT_TIMEOUT_S)
        for moment in range(60):
            tasks = [asyncio.create_task(loop()) for _ in range(4)]
            for _ in range(moment):
                await asyncio.sleep(0)
            for task in tasks:
                task.cancel()
            _, left = await asyncio.wait(tasks, timeout=WAIT_TIMEOUT_S)
            for task in left:
                task.cancel()
            assert not left, f"{len(left)} of 4 went on after {moment} turns of the event loop"
