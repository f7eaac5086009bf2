"""Follows attempts as they end."""

import asyncio
import contextlib
from collections.abc import AsyncIterator
from dataclasses import dataclass
from datetime import datetime, timedelta

from relay.database.connection.pool import Database

_POLL_S = 1.0
# Attempts are dated when their transaction begins, and seen after its commit.
_OVERLAP = timedelta(seconds=5)
# How many failed and how many delivered ones are read each time.
WIDTH = 1_000


@dataclass(frozen=True, slots=True)
class EndedAttempt:
    """An attempt that ended at this time. `error` is None if the job was delivered."""

    at: datetime
    job_id: int
    claim: int
    destination: str
    topic: str
    entity_key: str | None
    attempt: int
    error: str | None


async def newest(database: Database, *, destination: str | None, entity_key: str | None) -> list[EndedAttempt]:
    """Returns those of the last attempts that match, the newest first."""
    filters = {"since": "-infinity", "destination": destination, "entity_key": entity_key, "width": WIDTH}
    [rows] = await database.transact(("tail", filters))
    return [row.into(EndedAttempt) for row in reversed(rows)]


async def tail(
    database: Database, stop: asyncio.Event, *, destination: str | None, entity_key: str | None
) -> AsyncIterator[EndedAttempt]:
    """Yields the attempts that match and end from now on, until `stop` is set."""
    [[(began,)]] = await database.transact(("now", {}))
    since, known = began, set[tuple[int, int]]()
    while not stop.is_set():
        filters = {"since": since, "destination": destination, "entity_key": entity_key, "width": WIDTH}
        [[(now,)], rows] = await database.transact(("now", {}), ("tail", filters))
        ended = [row.into(EndedAttempt) for row in rows]
        for each in ended:
            if (each.job_id, each.claim) not in known:
                yield each
        since, known = max(began, now - _OVERLAP), {(each.job_id, each.claim) for each in ended}
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(stop.wait(), _POLL_S)
