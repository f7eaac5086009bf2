"""Keeps the databases that a replica serves the same as those that the configuration names and lists."""

import asyncio
import contextlib
import math
from collections.abc import Mapping

from relay.config.sections import DatabaseSection
from relay.model.loop import LoopName
from relay.runtime.list_faults import ListFaults
from relay.runtime.member import Member
from relay.runtime.process import Process
from relay.runtime.sleep.sleeper import Sleeper

# How long a database waits for those before it in the list, one of which may be the same database. If such a one
# answers later, it takes over.
_EARLIER_S = 1.0


class Members:
    """Starts a `Member` for each database that joins, and stops it when it leaves. Adds the loop "databases"."""

    def __init__(self, process: Process) -> None:
        self._process = process
        #: The members by name, those that are still leaving included. It is replaced, so any thread may read it.
        self.by_name: Mapping[str, Member] = {}
        #: How many databases have left with jobs that were unfinished, or could not be counted.
        self.left_unfinished = 0
        self._stopping = False
        self._followed: Mapping[str, DatabaseSection] = {}
        self._faults = ListFaults()
        process.loops.add(LoopName.DATABASES, self._step)

    async def stop(self) -> None:
        """Stops all members at the same time, and waits for them."""
        self._stopping = True
        for member in self.by_name.values():
            member.stop()
        await asyncio.gather(*(member.ended.wait() for member in self.by_name.values()))

    async def _step(self) -> float:
        """Reads the list; returns the seconds until it is read again."""
        # The named databases do not wait for the list.
        self._process.directory.reconfigure()
        self._follow()
        await self._process.directory.refresh()
        self._faults.report(self._process.directory)
        self._follow()
        listed = self._process.settings.databases.listed
        return listed.every_s * self._process.rng.uniform(0.9, 1.1) if listed.is_present else math.inf

    def _follow(self) -> None:
        if self._stopping:
            return
        wanted = self._process.directory.members
        # Comparing a thousand sections takes so long that deliveries would notice it.
        if wanted is not self._followed:
            self._followed = wanted
            for name, member in self.by_name.items():
                if name not in wanted or wanted[name].place != member.section.place:
                    member.stop(has_left=name not in wanted)
        # A name has one member at a time, so one that has moved or returned starts when the old one has ended.
        kind = Sleeper if self._process.settings.database.sleeps else Member
        new = [kind(self._process, wanted[name], twin_of=self._twin_of) for name in wanted if name not in self.by_name]
        self.by_name = {**self.by_name, **{member.name: member for member in new}}
        for member in new:
            self._process.group.create_task(self._run(member), name=f"database {member.name}")

    async def _run(self, member: Member) -> None:
        await member.run()
        self.by_name = {name: each for name, each in self.by_name.items() if each is not member}
        if member.name in self._process.directory.members:
            self._follow()
        else:
            self.left_unfinished += member.left_unfinished

    async def _twin_of(self, member: Member) -> Member | None:
        """Returns the member that serves the same database under an earlier name, or that is still letting go of it."""
        places = {name: place for place, name in enumerate(self._process.directory.members)}

        def place(each: Member) -> int:
            return places.get(each.name, -1)

        others = [each for each in self.by_name.values() if each is not member]
        untried = [each for each in others if not each.tried.is_set() and place(each) < place(member)]
        if untried and member.outbox is None:
            await _tried(untried)
        twins = [each for each in self.by_name.values() if each is not member and each.identity == member.identity]
        leaving = [each for each in twins if each.state == "leaving"]
        if member.outbox is None and (draining := [each for each in leaving if each.outbox is not None]):
            return draining[0]
        if earlier := [each for each in twins if each not in leaving and place(each) < place(member)]:
            return min(earlier, key=place)
        for each in twins:
            if each.outbox is not None:
                each.outbox.in_doubt.set()
        return None


async def _tried(members: list[Member]) -> None:
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(_EARLIER_S):
            for member in members:
                await member.tried.wait()
