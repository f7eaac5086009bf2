"""Beats for the rows of outbox.replica that a test has written, and that no process keeps alive."""

import asyncio
import contextlib
from collections.abc import AsyncIterator

from relay.model.fleet import ALIVE_S, HEARTBEAT_S
from relay.tasks import running
from tests.support.databases import run

# A row that the test has aged, or moved into the future, stays as it is.
_BEAT = "UPDATE outbox.replica SET seen_at = now() WHERE seen_at BETWEEN now() - make_interval(secs => %s) AND now()"


@contextlib.asynccontextmanager
async def beating(*dsns: str) -> AsyncIterator[None]:
    """Keeps the live replicas of these databases alive, however long the test takes."""

    async def beat() -> None:
        while True:
            await asyncio.sleep(HEARTBEAT_S)
            for dsn in dsns:
                await run(dsn, _BEAT, ALIVE_S)

    async with running(beat(), "beats"):
        yield
