"""Gives each actor in an interleaving test its own database connection, which runs one statement at a time."""

import asyncio
from collections import Counter
from collections.abc import Coroutine
from contextlib import AsyncExitStack
from dataclasses import dataclass, field
from typing import Self

from psycopg import AsyncConnection, IsolationLevel
from psycopg.conninfo import make_conninfo

from relay.database.connection.pool import Database
from tests.stress.interleavings.stop_points import BARRIER_SQL, STOP_POINTS
from tests.support.history import INSTALL_HISTORY
from tests.support.waiting import eventually

REPLICAS = 2
PATIENCE_S = 30.0
_WAITING = b"""
SELECT pid, locktype = 'advisory', objid::integer FROM pg_catalog.pg_locks WHERE NOT granted AND pid = ANY (%s)
"""


@dataclass(eq=False)
class Actor:
    """A database connection like the relay's. `closed` is the stop point at which the actor will pause, if any."""

    number: int
    database: Database
    pid: int
    task: asyncio.Task[None] | None = None
    closed: int | None = None
    met: set[str] = field(default_factory=set)


class Actors:
    """Starts work on the actors' connections, and waits until every running statement is blocked."""

    control: AsyncConnection
    producers: list[AsyncConnection]

    def __init__(self, dsn: str) -> None:
        self.claimers: list[Actor] = []
        self.settlers: list[Actor] = []
        self.tally: Counter[str] = Counter()
        self.stops: Counter[str] = Counter()
        self._dsn = dsn
        self._stack = AsyncExitStack()

    async def __aenter__(self) -> Self:
        async with await AsyncConnection.connect(self._dsn, autocommit=True) as connection:
            await connection.execute(BARRIER_SQL)
            await connection.execute(INSTALL_HISTORY)
        self.control = await self._stack.enter_async_context(
            await AsyncConnection.connect(self._dsn, autocommit=True, prepare_threshold=1)
        )
        self.producers = [
            await self._stack.enter_async_context(await AsyncConnection.connect(self._dsn)) for _ in range(2)
        ]
        # The check at commit skips the first producer, so an earlier job can commit late.
        await self.producers[0].set_isolation_level(IsolationLevel.REPEATABLE_READ)
        self.claimers = [await self._actor(n) for n in range(REPLICAS)]
        self.settlers = [await self._actor(REPLICAS + n) for n in range(REPLICAS)]
        self.sweeper, self.operator = await self._actor(2 * REPLICAS), await self._actor(2 * REPLICAS + 1)
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._stack.aclose()

    @property
    def all(self) -> list[Actor]:
        """All actors except the producers."""
        return [*self.claimers, *self.settlers, self.sweeper, self.operator]

    async def _actor(self, number: int) -> Actor:
        dsn = make_conninfo(self._dsn, options=f"-c histories.actor={number}")
        database = await self._stack.enter_async_context(Database(dsn, name=f"actor {number}", pool_size=1))
        [[(pid, _)]] = await database.transact(("session", {}))
        return Actor(number, database, pid)

    async def start(self, actor: Actor, work: Coroutine[None, None, None], stop: int | None) -> None:
        """Starts `work` on an idle actor, to be paused at `stop`. Returns when every statement is blocked or done."""
        if stop is not None:
            await self.control.execute(b"SELECT pg_advisory_lock(%s, %s)", (actor.number, stop))
        actor.closed = stop
        actor.met.clear()
        actor.task = asyncio.create_task(work)
        await self.quiet()

    async def open(self, actor: Actor) -> None:
        """Lets an actor continue. Returns when every statement is blocked or done."""
        await self._unlock(actor)
        await self.quiet()

    async def _unlock(self, actor: Actor) -> None:
        if actor.closed is not None:
            await self.control.execute(b"SELECT pg_advisory_unlock(%s, %s)", (actor.number, actor.closed))
            actor.closed = None

    async def quiet(self) -> None:
        """Waits until every running statement waits for a lock. Raises the errors of finished work."""
        await eventually(self._is_quiet, within_s=PATIENCE_S, every_s=0)

    async def _is_quiet(self) -> bool:
        if tasks := [actor.task for actor in self.all if actor.task]:
            await asyncio.wait(tasks, timeout=0.001)
        for actor in self.all:
            if actor.task and actor.task.done():
                await self._end(actor)
        busy = [actor.pid for actor in self.all if actor.task]
        if not busy:
            return True
        waiting = await (await self.control.execute(_WAITING, (busy,))).fetchall()
        if {row[0] for row in waiting} != set(busy):
            return False
        self._note(waiting)
        return True

    async def _end(self, actor: Actor) -> None:
        task, actor.task = actor.task, None
        await self._unlock(actor)
        if task:
            await task

    def _note(self, waiting: list[tuple[int, bool, int]]) -> None:
        by_pid = {actor.pid: actor for actor in self.all}
        for pid, at_gate, number in waiting:
            actor = by_pid[pid]
            what = (
                STOP_POINTS[number].name
                if at_gate
                else "settles that waited"
                if actor in self.settlers
                else "others that waited"
            )
            if what not in actor.met:
                actor.met.add(what)
                (self.stops if at_gate else self.tally)[what] += 1

    async def join(self) -> None:
        """Resumes all paused actors and waits until all work is done."""
        for actor in self.all:
            await self.open(actor)
        for actor in self.all:
            await self._end(actor)

    async def abandon(self) -> None:
        """Cancels all work after an error in the test itself."""
        for actor in self.all:
            if actor.task:
                actor.task.cancel()
                await asyncio.wait([actor.task])
            actor.task = actor.closed = None
        await self.control.execute(b"SELECT pg_advisory_unlock_all()")
