"""The faults of a run with several databases: of the replicas, of the servers and of the list, all at once."""

import asyncio
import contextlib
import random
from collections.abc import Awaitable, Callable, Iterator, Sequence
from datetime import UTC, datetime
from itertools import chain, cycle
from typing import TypeVar

from tests.stress.chaos import database_oracle, outages
from tests.stress.chaos.databases import Blow, Member, Server
from tests.stress.chaos.faults import Fault, Faults
from tests.stress.chaos.fleet import Fleet
from tests.stress.chaos.listing import Listing
from tests.stress.chaos.oracle import Verdict
from tests.stress.chaos.receiver import Receiver
from tests.stress.chaos.visitor import Visitor
from tests.support.postgres import Postgres

T = TypeVar("T")

_RESUMES = 3
_START_S = 180


class FaultsOfSeveral(Faults):
    """Even the shortest run kills a replica, and has each fault of a server and each change of the list."""

    def __init__(
        self, listing: Listing, servers: Sequence[Server], fleet: Fleet, receiver: Receiver, seed: str, freeze_s: float
    ) -> None:
        super().__init__(listing.members, fleet, receiver, seed, freeze_s)
        self._listing = listing
        self._visitor = Visitor(listing.members, fleet.ports, f"{seed}-visitor")
        # Each series draws from its own numbers, so that a seed gives the same faults whatever the timing.
        self._of_servers = random.Random(f"{seed}-servers")
        self._of_list = random.Random(f"{seed}-list")
        self._targets = _rounds(servers, self._of_servers)
        self._paused: set[str] = set()

    async def run(self, seconds: float) -> None:
        """Injects for `seconds`, then undoes what lasts."""
        await self._all_send()
        of_servers: list[Fault] = [self._crash, self._silent, self._read_only]
        of_list: list[Fault] = [self._join, self._away, self._leave]
        visiting = asyncio.create_task(self._visitor.run())
        await asyncio.gather(
            self._series(chain([self._kill], iter(self._drawn, None)), seconds, self._rng, least=1),
            self._series(_rounds(of_servers, self._of_servers), seconds, self._of_servers, least=len(of_servers)),
            self._series(cycle(of_list), seconds, self._of_list, least=len(of_list)),
        )
        visiting.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await visiting
        await self._restart_dead()
        # A database that was unreachable or off the list has missed its `resume`.
        for destination in self._paused:
            for _ in range(_RESUMES):
                code, _ = await self._fleet.command("resume", destination)
                if code == 0:
                    break

    async def conclude(self, verdict: Verdict) -> list[database_oracle.Page]:
        """Reads the pages of each database once more, and adds what the replicas failed to do; returns all pages."""
        before = len(self._visitor.pages)
        await self._visitor.see_all()
        served = [each.name for each in self._members if not each.left]
        verdict.faults += database_oracle.unseen(served, self._visitor.pages[before:])
        verdict.faults += [*self._listing.overdue, *(f"{name} ended by itself" for name in self.ended)]
        return self._visitor.pages

    async def _all_send(self) -> None:
        """Returns when each replica has sent a request, so that the first kill finds it at work."""
        async with asyncio.timeout(_START_S):
            while {each.replica for each in self._receiver.arrivals} != set(self._fleet.names):
                await asyncio.sleep(0.1)

    async def _resume(self, destination: str) -> None:
        self._paused.add(destination)
        await super()._resume(destination)

    async def _crash(self) -> None:
        await self._crash_of(next(self._targets), self._of_servers)

    async def _silent(self) -> None:
        # Either shorter than a lease, or long enough for a reclaim.
        await self._outage(outages.silent, self._of_servers.choice((4.0, self._freeze_s)))

    async def _read_only(self) -> None:
        await self._outage(outages.read_only, self._of_servers.uniform(2.0, 6.0))

    async def _outage(self, outage: Callable[[Postgres, float], Awaitable[None]], seconds: float) -> None:
        server = next(self._targets)
        async with server.turn:
            began = datetime.now(UTC)
            await outage(server.postgres, seconds)
            for member in self._members:
                if member.server is server:
                    member.blows.append(Blow("%", began, datetime.now(UTC)))

    async def _join(self) -> None:
        await self._listing.join()

    async def _away(self) -> None:
        """Takes a database off the list for a moment, so that it may return while the replicas still drain it."""
        member = self._of_list.choice([each for each in self._members[1:] if not each.left])
        await self._listing.remove(member)
        await asyncio.sleep(self._of_list.uniform(0.5, 4.0))
        await self._listing.add(member)

    async def _leave(self) -> None:
        await self._listing.leave(self._of_list.choice(self._spare()))

    def _spare(self) -> list[Member]:
        """The listed databases that are not the last of their server."""
        served = [each for each in self._members if not each.left]
        return [each for each in served[1:] if sum(other.server is each.server for other in served) > 1]


def _rounds(choices: Sequence[T], rng: random.Random) -> Iterator[T]:
    """Yields all choices in a random order, again and again."""
    while True:
        yield from rng.sample(choices, len(choices))
