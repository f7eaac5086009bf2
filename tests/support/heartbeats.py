"""Fake heartbeats for `outbox.replica` rows that a test has inserted without a running process."""

import asyncio
import contextlib
from collections.abc import AsyncIterator

from relay.model.fleet import HEARTBEAT_S, HEARTBEAT_TTL_S
from relay.tasks import background_task
from tests.support.databases import run

# Leave a row unchanged if the test has made its heartbeat stale or moved it into the future.
_BEAT = "UPDATE outbox.replica SET seen_at = now() WHERE seen_at BETWEEN now() - make_interval(secs => %s) AND now()"


@contextlib.asynccontextmanager
async def keep_replicas_alive(*dsns: str) -> AsyncIterator[None]:
    """Refreshes the heartbeats of the live replica rows in these databases until the block ends."""

    async def beat() -> None:
        while True:
            await asyncio.sleep(HEARTBEAT_S)
            for dsn in dsns:
                await run(dsn, _BEAT, HEARTBEAT_TTL_S)

    async with background_task(beat(), "beats"):
        yield
