"""Injected faults and the acts of operators, drawn from a seed: what is done, to whom, and when."""

import asyncio
import random
import signal
import time
from collections.abc import Awaitable, Callable, Iterator, Sequence
from datetime import UTC, datetime, timedelta
from itertools import count
from typing import TypeVar

import psycopg
from psycopg import AsyncConnection

from tests.stress.chaos.crash import crash
from tests.stress.chaos.databases import AppDatabase, Server
from tests.stress.chaos.experiment import Experiment
from tests.stress.chaos.incidents import STEADY
from tests.stress.chaos.liveness import Exemption
from tests.stress.chaos.oracle import FaultWindow
from tests.stress.chaos.plan import LEASE_S
from tests.stress.chaos.settings import FLAKY_DESTINATIONS

T = TypeVar("T")
Fault = Callable[[], Awaitable[None]]

#: So long that another replica can reclaim the jobs: it takes an expired lease at its second look.
FREEZE_S = LEASE_S + 4.0
_BACKENDS = b"SELECT pid FROM pg_stat_activity WHERE application_name LIKE 'relay %' ORDER BY pid"
# With a single database, every so many faults one is a crash of its server.
_CRASH_EVERY = 3
# A signal takes a moment to arrive.
_SIGNAL = timedelta(seconds=0.1)


class FaultInjector:
    """Injects one fault after another, while operators act. The system can recover from each."""

    def __init__(self, experiment: Experiment) -> None:
        self.kills = 0
        self.crashes = 0
        self.forgotten_claims = 0
        #: The replicas that were found to have ended by themselves.
        self.ended: list[str] = []
        self.done: list[str] = []
        self._experiment = experiment
        self._fleet = experiment.fleet
        # Each series draws from its own numbers, so that a seed gives the same faults whatever the timing.
        self._rng = random.Random(f"{experiment.plan.seed}-faults")
        self._of_operators = random.Random(f"{experiment.plan.seed}-operators")

    async def run(self, seconds: float) -> None:
        """Injects for `seconds`, then undoes what lasts. Even the shortest run has each act of an operator."""
        acts: list[Fault] = [self._pause, self._redrive, self._retry, self._replay, self._reload]
        await asyncio.gather(
            self._series(shuffled_cycle(acts, self._of_operators), seconds, self._of_operators, least=len(acts)),
            self._inject(seconds),
        )
        await self._restart_dead()
        await self._experiment.operators.resume_the_rest(but="paused")

    async def _inject(self, seconds: float) -> None:
        faults = (self._crash if n % _CRASH_EVERY == 1 else self._drawn() for n in count())
        await self._series(faults, seconds, self._rng)

    def _drawn(self) -> Fault:
        weights = {self._kill: 5, self._freeze: 2, self._backends: 3, self._stop: 2, self._rollout: 2}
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
            except psycopg.Error as error:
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

    def _reachable(self, rng: random.Random) -> AppDatabase:
        """A database whose server has no fault at the moment, if there is one."""
        served = self._experiment.served()
        return rng.choice([each for each in served if not each.server.turn.locked()] or served)

    # Replicas

    async def _kill(self) -> None:
        name = await self._replica()
        self._strike(name, signal.SIGKILL, 1.0)
        await self._fleet.end(name, signal.SIGKILL)
        await asyncio.sleep(self._rng.uniform(0.0, 1.0))
        await self._fleet.start(name)

    async def _freeze(self) -> None:
        name = await self._replica()
        self._strike(name, signal.SIGSTOP, FREEZE_S)
        await self._fleet.freeze(name, FREEZE_S)

    async def _stop(self) -> None:
        name = await self._replica()
        await self._fleet.end(name)
        await self._fleet.start(name)

    async def _rollout(self) -> None:
        await self._fleet.roll_out()

    def _strike(self, name: str, number: signal.Signals, away_s: float) -> None:
        """Makes a replica stop moving for `away_s`, and takes note of the time."""
        experiment, began, now_s = self._experiment, datetime.now(UTC), time.monotonic()
        experiment.installation.latest[name].signal(number)
        blow = FaultWindow(name, began, datetime.now(UTC) + _SIGNAL)
        self.kills += 1
        journal = experiment.journal
        for member in experiment.members:
            member.blows.append(blow)
            # The wake requests that it has accepted, and the times that only it knows, wait for its return.
            if any(each[:2] == (member.name, name) for each in experiment.balancer.accepted):
                before = frozenset(each.job for each in journal.expected if each.database == member.name)
                journal.excuses.append(Exemption(now_s, now_s + away_s, member.name, jobs=before))

    # Servers

    async def _backends(self) -> None:
        member, began = self._reachable(self._rng), datetime.now(UTC)
        with self._experiment.excused(member.server):
            async with await AsyncConnection.connect(member.dsn, autocommit=True) as connection:
                pids = [row[0] for row in await (await connection.execute(_BACKENDS)).fetchall()]
                for pid in self._rng.sample(pids, min(len(pids), 3)):
                    await connection.execute(b"SELECT pg_terminate_backend(%s)", (pid,))
        for each in self._experiment.served(member.server):
            each.cuts.append(FaultWindow("%", began, datetime.now(UTC) + _SIGNAL))

    async def _crash(self) -> None:
        await self._crash_of(self._experiment.servers[0], self._rng)

    async def _crash_of(self, server: Server, rng: random.Random) -> None:
        async with server.turn:
            # The first one gets a burst of jobs, so it should be one that is served.
            members = sorted(
                (each for each in self._experiment.members if each.server is server), key=lambda each: each.left
            )
            with self._experiment.excused(server):
                self.forgotten_claims += await crash(members, self._experiment.answers, rng)
            self.crashes += 1
            self.kills += 1

    # Operators

    def _target(self, *destinations: str) -> tuple[AppDatabase, str]:
        return self._reachable(self._of_operators), self._of_operators.choice(destinations)

    async def _pause(self) -> None:
        target = self._target(*FLAKY_DESTINATIONS, *(["rules"] if self._experiment.plan.has("rules") else []))
        try:
            await self._experiment.operators.pause(*target)
            await asyncio.sleep(self._of_operators.uniform(0.5, 2.0))
        finally:
            await self._experiment.operators.resume(*target)

    async def _redrive(self) -> None:
        await self._experiment.operators.redrive(*self._target(*FLAKY_DESTINATIONS))

    async def _retry(self) -> None:
        member, destination = self._target(*FLAKY_DESTINATIONS)
        await self._experiment.operators.command(member, "job", "retry", f"--destination={destination}", "--yes")

    async def _replay(self) -> None:
        await self._experiment.operators.replay(*self._target(STEADY, STEADY, *FLAKY_DESTINATIONS))

    async def _reload(self) -> None:
        self._experiment.operators.reload()


def shuffled_cycle(choices: Sequence[T], rng: random.Random) -> Iterator[T]:
    """Yields all choices in a random order, again and again."""
    while True:
        yield from rng.sample(choices, len(choices))
