"""Fault injection for multi-database runs: concurrent replica faults, server faults and database list changes."""

import asyncio
import random
from collections.abc import Awaitable, Callable
from itertools import chain, cycle

from tests.stress.chaos import outages
from tests.stress.chaos.database_list import DatabaseList
from tests.stress.chaos.databases import AppDatabase
from tests.stress.chaos.experiment import Experiment
from tests.stress.chaos.faults import FREEZE_S, Fault, FaultInjector, shuffled_cycle
from tests.support.postgres import Postgres


class MultiDbFaultInjector(FaultInjector):
    """Injects at least one replica kill and every kind of server fault and list change, even in a short run."""

    def __init__(self, experiment: Experiment, listing: DatabaseList) -> None:
        super().__init__(experiment)
        self._listing = listing
        self._of_servers = random.Random(f"{experiment.plan.seed}-servers")
        self._of_list = random.Random(f"{experiment.plan.seed}-list")
        self._targets = shuffled_cycle(experiment.servers, self._of_servers)

    async def _inject(self, seconds: float) -> None:
        of_servers: list[Fault] = [self._crash, self._silent, self._read_only]
        of_list: list[Fault] = [self._join, self._away, self._leave]
        await asyncio.gather(
            self._series(chain([self._kill], iter(self._drawn, None)), seconds, self._rng, least=1),
            self._series(
                shuffled_cycle(of_servers, self._of_servers), seconds, self._of_servers, least=len(of_servers)
            ),
            self._series(cycle(of_list), seconds, self._of_list, least=len(of_list)),
        )

    async def _crash(self) -> None:
        await self._crash_of(next(self._targets), self._of_servers)

    async def _silent(self) -> None:
        # The freeze is either shorter than a lease, or long enough for jobs to be reclaimed.
        await self._outage(outages.silent, self._of_servers.choice((4.0, FREEZE_S)))

    async def _read_only(self) -> None:
        await self._outage(outages.read_only, self._of_servers.uniform(2.0, 6.0))

    async def _outage(self, outage: Callable[[Postgres, float], Awaitable[None]], seconds: float) -> None:
        server = next(self._targets)
        async with self._experiment.outage(server):
            with self._experiment.excused(server):
                await outage(server.postgres, seconds)

    async def _join(self) -> None:
        await self._listing.join()

    async def _away(self) -> None:
        """Removes a database from the list briefly, so that it may be added back while replicas still drain it."""
        member = self._of_list.choice(self._experiment.served()[1:])
        await self._listing.remove(member)
        await asyncio.sleep(self._of_list.uniform(0.5, 4.0))
        await self._listing.add(member)

    async def _leave(self) -> None:
        await self._listing.leave(self._of_list.choice(self._spare()))

    def _spare(self) -> list[AppDatabase]:
        """Returns the databases that may be dropped: busy, listed by the query, and not the last on their server."""
        return [
            each
            for each in self._experiment.served()[1:]
            if not each.quiet and len(self._experiment.served(each.server)) > 1
        ]
