"""Beats for the rows of outbox.replica that a test has written, and that no process keeps alive."""

import asyncio
import contextlib
from collections.abc import AsyncIterator

from relay.model.fleet import HEARTBEAT_S, HEARTBEAT_TTL_S
from relay.tasks import background_task
from tests.support.databases import run

# A row that the test has aged, or moved into the future, stays as it is.
_BEAT = "UPDATE outbox.replica SET seen_at = now() WHERE seen_at BETWEEN now() - make_interval(secs => %s) AND now()"


@contextlib.asynccontextmanager
async def keep_replicas_alive(*dsns: str) -> AsyncIterator[None]:
    """Keeps the live replicas of these databases alive, however long the test takes."""

    async def beat() -> None:
        while True:
            await asyncio.sleep(HEARTBEAT_S)
            for dsn in dsns:
                await run(dsn, _BEAT, HEARTBEAT_TTL_S)

    async with background_task(beat(), "beats"):
        yield
