"""Injected faults, drawn from a seed: what is done, to whom, and how many jobs were in flight at that moment."""

import asyncio
import random
import signal
from collections.abc import Awaitable, Callable

import psycopg
from psycopg import AsyncConnection

from relay.database.connection.pool import Database
from relay.operator.dead_letters import DeadLetters
from relay.operator.selection import Selection
from tests.stress.chaos.crash import crash
from tests.stress.chaos.fleet import Fleet
from tests.stress.chaos.receiver import Receiver
from tests.support.postgres import Postgres

_RUNNING = b"SELECT id FROM outbox.job WHERE status = 'running' AND locked_by LIKE %s"
_BACKENDS = b"SELECT pid FROM pg_stat_activity WHERE application_name LIKE 'relay %' ORDER BY pid"
_DEAD = b"SELECT id FROM outbox.job WHERE status = 'dead' ORDER BY id"


# Every so many faults one is a crash of the database.
_CRASH_EVERY = 3
_MORE_CRASHES = 15


class Faults:
    """Injects one fault after another until it is stopped. The system can recover from each."""

    def __init__(
        self, postgres: Postgres, dsn: str, fleet: Fleet, receiver: Receiver, seed: str, freeze_s: float
    ) -> None:
        self.kills = 0
        self.crashes = 0
        self.forgotten_claims = 0
        self.in_flight_at_kills = 0
        #: Jobs that were in flight at one of the kills: no other may arrive again.
        self.repeatable: set[int] = set()
        self.redriven = 0
        self.done: list[str] = []
        self._postgres = postgres
        self._dsn = dsn
        self._fleet = fleet
        self._receiver = receiver
        self._rng = random.Random(seed)
        self._freeze_s = freeze_s

    async def run(self, seconds: float) -> None:
        """Injects for `seconds`, then undoes what lasts."""
        kinds: list[tuple[Callable[[], Awaitable[None]], int]] = [
            (self._kill, 5), (self._freeze, 2), (self._backends, 4), (self._pause, 2),
            (self._redrive, 4), (self._stop, 2),
        ]  # fmt: skip
        weights = [weight for _, weight in kinds]
        loop = asyncio.get_running_loop()
        end_s = loop.time() + seconds
        while loop.time() < end_s:
            [(fault, _)] = self._rng.choices(kinds, weights)
            if len(self.done) % _CRASH_EVERY == 1:
                fault = self._crash
            self.done.append(fault.__name__.strip("_"))
            try:
                await fault()
            except (psycopg.Error, OSError) as error:
                self.done[-1] += f" ({type(error).__name__})"
            await asyncio.sleep(self._rng.uniform(0.3, 2.0))
        await self._restart_dead()

    async def crash_until_a_claim_is_forgotten(self) -> None:
        """Crashes the database again if no crash has lost a claim yet, which is a matter of chance."""
        for _ in range(_MORE_CRASHES):
            if self.forgotten_claims:
                return
            self.done.append("crash")
            await self._crash()
            await asyncio.sleep(self._rng.uniform(1.0, 2.0))

    async def _restart_dead(self) -> None:
        for name in self._fleet.names:
            if not self._fleet.alive(name):
                await self._fleet.start(name)

    async def _kill(self) -> None:
        name = self._rng.choice(self._fleet.names)
        self._fleet.signal(name, signal.SIGKILL)
        await self._count(name)
        await self._fleet.ended(name)
        await asyncio.sleep(self._rng.uniform(0.0, 1.0))
        await self._fleet.start(name)

    async def _freeze(self) -> None:
        name = self._rng.choice(self._fleet.names)
        async with asyncio.TaskGroup() as group:
            group.create_task(self._fleet.freeze(name, self._freeze_s))
            await self._count(name)

    async def _stop(self) -> None:
        name = self._rng.choice(self._fleet.names)
        self._fleet.signal(name, signal.SIGTERM)
        await self._fleet.ended(name)
        await self._fleet.start(name)

    async def _backends(self) -> None:
        async with await AsyncConnection.connect(self._dsn, autocommit=True) as connection:
            pids = [row[0] for row in await (await connection.execute(_BACKENDS)).fetchall()]
            for pid in self._rng.sample(pids, min(len(pids), 3)):
                await connection.execute(b"SELECT pg_terminate_backend(%s)", (pid,))

    async def _crash(self) -> None:
        in_flight, forgotten = await crash(self._postgres, self._dsn, self._receiver, self._rng)
        self._killed(in_flight)
        self.crashes += 1
        self.forgotten_claims += forgotten

    async def _pause(self) -> None:
        destination = self._rng.choice(("block", "skip", "rules"))
        await self._fleet.command("pause", destination)
        await asyncio.sleep(self._rng.uniform(0.5, 2.0))
        await self._fleet.command("resume", destination)

    async def _redrive(self) -> None:
        async with await AsyncConnection.connect(self._dsn, autocommit=True) as connection:
            ids = await dead(connection)
        await redrive(self._dsn, ids, force=False)
        self.redriven += len(ids)

    async def _count(self, name: str) -> None:
        """Takes note of the jobs in flight on a replica that has just stopped moving."""
        async with await AsyncConnection.connect(self._dsn, autocommit=True) as connection:
            found = await (await connection.execute(_RUNNING, (f"{name}-%",))).fetchall()
        self._killed({row[0] for row in found})

    def _killed(self, in_flight: set[int]) -> None:
        self.kills += 1
        self.in_flight_at_kills += len(in_flight)
        self.repeatable |= in_flight


async def dead(connection: AsyncConnection) -> list[int]:
    """The ids of all dead letters."""
    return [row[0] for row in await (await connection.execute(_DEAD)).fetchall()]


async def redrive(dsn: str, ids: list[int], *, force: bool) -> None:
    """Makes dead jobs due again, as an operator does."""
    if ids:
        async with Database(dsn, name="chaos", pool_size=1) as database:
            await DeadLetters(database, actor="chaos").redrive(Selection(ids=tuple(ids)), force=force)
