"""Injected faults, drawn from a seed: what is done, to whom, and when."""

import asyncio
import random
import signal
import time
from collections.abc import Awaitable, Callable, Iterator
from datetime import UTC, datetime, timedelta
from itertools import count

import psycopg
from psycopg import AsyncConnection

from relay.database.connection.pool import Database
from relay.operator.bulk.dead_letters import DeadLetters
from relay.operator.jobs.selection import Selection
from tests.stress.chaos.crash import crash
from tests.stress.chaos.databases import Blow, Member, Server
from tests.stress.chaos.fleet import Fleet
from tests.stress.chaos.receiver import Receiver

Fault = Callable[[], Awaitable[None]]

_BACKENDS = b"SELECT pid FROM pg_stat_activity WHERE application_name LIKE 'relay %' ORDER BY pid"
_DEAD = b"SELECT id FROM outbox.job WHERE status = 'dead' ORDER BY id"

# With a single database, every so many faults one is a crash of its server.
_CRASH_EVERY = 3
_MORE_CRASHES = 15
# A signal takes a moment to arrive.
_SIGNAL = timedelta(seconds=0.1)


class Faults:
    """Injects one fault after another. The system can recover from each. `members` grows when a database joins."""

    def __init__(self, members: list[Member], fleet: Fleet, receiver: Receiver, seed: str, freeze_s: float) -> None:
        self.kills = 0
        self.crashes = 0
        self.forgotten_claims = 0
        self.redriven = 0
        #: The replicas that were found to have ended by themselves.
        self.ended: list[str] = []
        self.done: list[str] = []
        self._members = members
        self._fleet = fleet
        self._receiver = receiver
        self._rng = random.Random(seed)
        self._freeze_s = freeze_s

    async def run(self, seconds: float) -> None:
        """Injects for `seconds`, then undoes what lasts."""
        faults = (self._crash if n % _CRASH_EVERY == 1 else self._drawn() for n in count())
        await self._series(faults, seconds, self._rng)
        await self._restart_dead()

    async def crash_until_a_claim_is_forgotten(self) -> None:
        """Crashes a server again if no crash has lost a claim yet, which is a matter of chance."""
        for _ in range(_MORE_CRASHES):
            if self.forgotten_claims:
                return
            self.done.append("crash")
            await self._crash()
            await asyncio.sleep(self._rng.uniform(1.0, 2.0))

    def _drawn(self) -> Fault:
        weights = {self._kill: 5, self._freeze: 2, self._backends: 4, self._pause: 2, self._redrive: 4, self._stop: 2}
        return self._rng.choices(list(weights), list(weights.values()))[0]

    async def _series(self, faults: Iterator[Fault], seconds: float, rng: random.Random, least: int = 0) -> None:
        """Injects for `seconds`, and at least so many faults."""
        end_s = time.monotonic() + seconds
        for number, fault in enumerate(faults):
            if number >= least and time.monotonic() > end_s:
                return
            place = len(self.done)
            self.done.append(fault.__name__.strip("_"))
            try:
                await fault()
            except (psycopg.Error, OSError) as error:
                self.done[place] += f" ({type(error).__name__})"
            await asyncio.sleep(rng.uniform(0.3, 2.0))

    async def _restart_dead(self) -> None:
        for name in self._fleet.names:
            if not self._fleet.alive(name):
                self.ended.append(name)
                await self._fleet.start(name)

    async def _replica(self) -> str:
        await self._restart_dead()
        return self._rng.choice(self._fleet.names)

    def _reachable(self) -> Member:
        """A database whose server has no fault at the moment, if there is one."""
        served = [each for each in self._members if not each.left]
        return self._rng.choice([each for each in served if not each.server.turn.locked()] or served)

    async def _kill(self) -> None:
        name = await self._replica()
        self._strike(name, signal.SIGKILL)
        await self._fleet.ended(name)
        await asyncio.sleep(self._rng.uniform(0.0, 1.0))
        await self._fleet.start(name)

    async def _freeze(self) -> None:
        name = await self._replica()
        self._strike(name, signal.SIGSTOP)
        await self._fleet.freeze(name, self._freeze_s)

    async def _stop(self) -> None:
        name = await self._replica()
        self._fleet.signal(name, signal.SIGTERM)
        await self._fleet.ended(name)
        await self._fleet.start(name)

    async def _backends(self) -> None:
        async with await AsyncConnection.connect(self._reachable().dsn, autocommit=True) as connection:
            pids = [row[0] for row in await (await connection.execute(_BACKENDS)).fetchall()]
            for pid in self._rng.sample(pids, min(len(pids), 3)):
                await connection.execute(b"SELECT pg_terminate_backend(%s)", (pid,))

    async def _crash(self) -> None:
        await self._crash_of(self._members[0].server, self._rng)

    async def _crash_of(self, server: Server, rng: random.Random) -> None:
        async with server.turn:
            # The first one gets a burst of jobs, so it should be one that is served.
            members = sorted((each for each in self._members if each.server is server), key=lambda each: each.left)
            self.forgotten_claims += await crash(members, self._receiver, rng)
            self.crashes += 1
            self.kills += 1

    async def _pause(self) -> None:
        destination = self._rng.choice(("block", "skip", "rules"))
        await self._fleet.command("pause", destination)
        await asyncio.sleep(self._rng.uniform(0.5, 2.0))
        await self._resume(destination)

    async def _resume(self, destination: str) -> None:
        await self._fleet.command("resume", destination)

    async def _redrive(self) -> None:
        dsn = self._reachable().dsn
        async with await AsyncConnection.connect(dsn, autocommit=True) as connection:
            ids = await dead(connection)
        await redrive(dsn, ids, force=False)
        self.redriven += len(ids)

    def _strike(self, name: str, number: signal.Signals) -> None:
        """Makes a replica stop moving, and takes note of the time."""
        began = datetime.now(UTC)
        self._fleet.signal(name, number)
        blow = Blow(name, began, datetime.now(UTC) + _SIGNAL)
        self.kills += 1
        for member in self._members:
            member.blows.append(blow)


class FaultsOfRuns(Faults):
    """For runs of `relay run --until-idle`, of which many are killed."""

    async def run(self, seconds: float) -> None:
        """Injects for `seconds`. Every second fault is a kill."""
        await self._series((self._drawn() if n % 2 else self._kill for n in count()), seconds, self._rng)

    def _drawn(self) -> Fault:
        return self._rng.choice([self._kill, self._stop, self._backends, self._pause, self._redrive, self._crash])


async def dead(connection: AsyncConnection) -> list[int]:
    """The ids of all dead letters."""
    return [row[0] for row in await (await connection.execute(_DEAD)).fetchall()]


async def redrive(dsn: str, ids: list[int], *, force: bool) -> None:
    """Makes dead jobs due again, as an operator does."""
    if ids:
        async with Database(dsn, name="chaos", pool_size=1) as database:
            await DeadLetters(database, actor="chaos").redrive(Selection(ids=tuple(ids)), force=force)
