"""The last step of a chaos run, which waits until all deliverable jobs have been delivered."""

import contextlib
from collections.abc import Callable

import psycopg
from psycopg import AsyncConnection

from relay.database.connection.pool import Database
from relay.operator.bulk.dead_letters import DeadLetters
from relay.operator.jobs.selection import Selection
from tests.support.databases import connected
from tests.support.waiting import eventually

_PATIENCE_S = 90.0
_DEAD = b"SELECT id FROM outbox.job WHERE status = 'dead' ORDER BY id"
# Counts work that can still progress: timers, endpoint chores, and unfinished jobs that no dead letter blocks. Chores
# count because they may unblock other jobs.
_MOVING = b"""
SELECT count(*) + (SELECT count(*) FROM outbox.endpoint_chore) + (SELECT count(*) FROM outbox.timer)
  FROM outbox.job j
 WHERE j.status IN ('pending', 'running', 'blocked', 'unrouted')
   AND NOT EXISTS (SELECT FROM outbox.job d
                    WHERE d.status = 'dead' AND d.holds_lane
                      AND d.destination = j.destination AND d.entity_key = j.entity_key)
"""


async def wait_until_drained(dsn: str, *, redrives: bool, wake: Callable[[], None] = lambda: None) -> bool:
    """Waits until no work can progress. Returns False if work remains after 90 s.

    If `redrives` is set, it then redrives all dead letters, calls `wake` and waits again.
    """

    async def is_drained() -> bool:
        nonlocal redrives
        with contextlib.suppress(psycopg.OperationalError):
            async with connected(dsn) as connection:
                if await (await connection.execute(_MOVING)).fetchone() == (0,):
                    if not redrives:
                        return True
                    redrives = False
                    await redrive(dsn, await dead(connection), force=True)
                    wake()
        return False

    with contextlib.suppress(TimeoutError):
        return await eventually(is_drained, within_s=_PATIENCE_S, every_s=0.5)
    return False


async def dead(connection: AsyncConnection) -> list[int]:
    """The ids of all dead letters."""
    return [row[0] for row in await (await connection.execute(_DEAD)).fetchall()]


async def redrive(dsn: str, ids: list[int], *, force: bool) -> None:
    """Redrives dead letters, as an operator would."""
    if ids:
        async with Database(dsn, name="chaos", pool_size=1) as database:
            await DeadLetters(database, actor="chaos").redrive(Selection(ids=tuple(ids)), force=force)
