"""Crashes a whole PostgreSQL server just after a claim, and checks whether the crash lost any claims."""

import asyncio
import json
import random
import signal
import time
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import UTC, datetime

from psycopg import AsyncConnection

from relay.errors import RelayError
from tests.stress.chaos.databases import AppDatabase
from tests.stress.chaos.oracle import FaultWindow
from tests.stress.chaos.outages import signal_all
from tests.stress.chaos.producers import INSERT, LOCK, LOCKED_ENTITIES
from tests.stress.chaos.responder import Responder
from tests.support.postgres import Postgres
from tests.support.waiting import eventually_sync
from tests.support.wal_writer import stop_wal_writer

_PATIENCE_S = 2.0
_POLL_S = 0.002
_UNORDERED, _ENTITIES = 4, 3
# If a response arrived within this time before the crash, its outcome may not have been recorded.
_WRITTEN_S = 0.5
# A claimed job may wait for a slot until its lease is nearly over, so its request can start after the crash.
_STARTED_S = 1.0
_SLOW = json.dumps({"slow": True})
# Reads the running jobs, including claims that have not been flushed to disk.
_SNAPSHOT = b"""
SELECT clock_timestamp(),
       ARRAY(SELECT outbox.position_of(job) FROM outbox.job WHERE status = 'running' ORDER BY id),
       ARRAY(SELECT claims FROM outbox.job WHERE status = 'running' ORDER BY id)
"""
# A claim's history row is written in the claim's transaction, so a crash keeps both or neither. The time condition
# excludes claims made after the crash, which may reuse a claim number.
_FORGOTTEN = b"""
SELECT r.position
  FROM unnest(%s::bigint[], %s::integer[]) AS r (position, claims)
 WHERE NOT EXISTS (SELECT
                     FROM chaos.history h
                    WHERE h.position = r.position AND h.claims = r.claims AND h.status = 'running' AND h.at <= %s)
"""


@dataclass(frozen=True)
class Snapshot:
    """The running jobs just before the server is killed, as parallel lists of positions and claim numbers."""

    at: datetime
    positions: list[int]
    claims: list[int]


async def crash(members: Sequence[AppDatabase], responder: Responder, rng: random.Random) -> int:
    """Kills and restarts the server of `members`. Returns the number of claims that the first database lost.

    The WAL writer is stopped shortly before, and the server is killed immediately after a claim. The last jobs claimed
    get a slow response to their first request and a fast response to later requests.
    """
    postgres, dsn = members[0].server.postgres, members[0].dsn
    async with await AsyncConnection.connect(dsn, autocommit=True) as connection:
        await stop_wal_writer(connection)
        await asyncio.sleep(rng.uniform(0.2, 1.5))
        await _insert(connection, rng)
        members[0].wake()
        snapshot = await _last_snapshot(connection)
        kill(postgres)
    killed_s = time.monotonic()
    await asyncio.sleep(rng.uniform(0.0, 0.5))
    await asyncio.to_thread(start, postgres)
    await asyncio.sleep(killed_s + _STARTED_S - time.monotonic())
    for member in members:
        sent = responder.unsettled(member.name, killed_s - _WRITTEN_S).union(
            snapshot.positions if member is members[0] else ()
        )
        member.blows.append(FaultWindow("%", snapshot.at, datetime.now(UTC), frozenset(sent)))
    async with await AsyncConnection.connect(dsn, autocommit=True) as connection:
        forgotten = await (
            await connection.execute(_FORGOTTEN, (snapshot.positions, snapshot.claims, snapshot.at))
        ).fetchall()
    return len(forgotten)


def kill(postgres: Postgres) -> None:
    """Sends SIGKILL to all server processes, so that none of them can flush anything."""
    signal_all(postgres, signal.SIGKILL)
    postgres.kill()


def start(postgres: Postgres) -> None:
    """Restarts the server, retrying until the kernel has released the shared memory of the killed processes."""

    def starts() -> bool:
        try:
            postgres.start()
        except RelayError as error:
            print(error)
            return False
        return True

    eventually_sync(starts, "PostgreSQL to start again", within_s=10 * _PATIENCE_S, every_s=0.1)


async def _insert(connection: AsyncConnection, rng: random.Random) -> None:
    """Inserts a burst of slow jobs: some without an entity key, and two each for several entities.

    Each entity is locked first, so that no open transaction has an earlier job in its lane.
    """
    async with connection.transaction():
        for _ in range(_UNORDERED):
            await connection.execute(INSERT, (None, _SLOW, 1))
        for entity in sorted(rng.sample(LOCKED_ENTITIES, _ENTITIES)):
            await connection.execute(LOCK, (entity,))
            for _ in range(2):
                await connection.execute(INSERT, (entity, _SLOW, 1))


async def _last_snapshot(connection: AsyncConnection) -> Snapshot:
    """Polls the running jobs until a new claim appears, for at most 2 s. Returns the last result."""
    end_s = time.monotonic() + _PATIENCE_S
    before: set[tuple[int, int]] = set()
    while True:
        [(at, ids, claims)] = await (await connection.execute(_SNAPSHOT)).fetchall()
        running = set(zip(ids, claims, strict=True))
        if time.monotonic() > end_s or (before and running - before):
            return Snapshot(at, ids, claims)
        before = running
        await asyncio.sleep(_POLL_S)
