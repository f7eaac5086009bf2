"""One replica: a process and the outboxes that it serves, as signals, reloads, probes and metrics see them."""

import asyncio
from collections.abc import Mapping, Sequence

from relay.config import Settings
from relay.database.schema.migration import Comparison
from relay.model.destination import Destination
from relay.model.loop import LoopName
from relay.model.sleep import Rest
from relay.runtime.loop import Loop
from relay.runtime.member import Member
from relay.runtime.members import Members
from relay.runtime.outbox.outbox import Outbox, outbox_pool
from relay.runtime.process import Process
from relay.runtime.shutdown import cancel, stop_outbox
from relay.runtime.sleep.sleeper import Sleeper
from relay.runtime.sources import sources
from relay.telemetry.sources import Sources
from relay.telemetry.tally import Gauge


def _served(process: Process) -> Members | Sleeper | Outbox:
    section = process.settings.database
    if process.settings.databases.is_present:
        return Members(process)
    if section.sleeps:
        return Sleeper(process, section, twin_of=_no_twin)
    return Outbox(process, section, outbox_pool(process, section), process.tally)


async def _no_twin(_member: Member) -> None:
    return None


class Replica:
    """Serves the outbox in each database of the settings of `process`."""

    def __init__(self, process: Process) -> None:
        self.process = process
        self._served = _served(process)
        #: A single database that sleeps. The replica neither starts nor is ready without a single database.
        self.sleeper = self._served if isinstance(self._served, Sleeper) else None
        #: The outbox of a single database that never sleeps.
        self.outbox = self._served if isinstance(self._served, Outbox) else None
        #: Several databases, each of which is served whenever it can be.
        self.several = self._served if isinstance(self._served, Members) else None
        #: Whether the configuration on disk was refused. The previous one then stays in use.
        self.outdated = False
        #: Whether it has begun to claim.
        self.started = False
        self._stop_requested = asyncio.Event()

    @property
    def members(self) -> Mapping[str, Member]:
        """Each of several databases by name. Any thread may read them."""
        return self.several.by_name if self.several else {}

    @property
    def outboxes(self) -> Sequence[Outbox]:
        """The outboxes that are served now. Any thread may read them."""
        return list(filter(None, [self.outbox, *(each.outbox for each in self._all_members.values())]))

    @property
    def _all_members(self) -> Mapping[str, Member]:
        return {"": self.sleeper} if self.sleeper else self.members

    def wake(self, name: str) -> bool:
        """Looks for the jobs of a database at once; a single one has the name "". Returns whether the name is known."""
        if member := self._all_members.get(name):
            member.wake()
            return True
        if self.outbox is not None and not name:
            self.outbox.wake()
            return True
        return False

    def rest(self, name: str) -> Rest | None:
        """Whether a database sleeps; None if the name is unknown, or if databases never sleep."""
        member = self._all_members.get(name)
        return member.rest if isinstance(member, Sleeper) else None

    def gauges(self, name: str) -> Sequence[Gauge]:
        """The latest sample of a database that may sleep."""
        member = self._all_members.get(name)
        return member.gauges if isinstance(member, Sleeper) else ()

    async def run(self) -> None:
        """Runs until `stop`; then finishes what is in flight and writes its outcomes."""
        process = self.process
        async with process.group as group:
            tasks = self.outbox.start() if self.outbox else []
            own_tasks = process.loops.start(group)
            if self.sleeper is not None:
                own_tasks.append(group.create_task(self.sleeper.run(), name="database"))
            self.started = True
            await self._stop_requested.wait()
            process.loops.stop()
            # A request that got its connection only late in the drain might be cut off, and then be sent twice.
            process.senders.stop_waiting()
            if self.outbox is not None:
                await stop_outbox(process, self.outbox, tasks)
            if self.several is not None:
                await self.several.stop()
            if self.sleeper is not None:
                self.sleeper.stop()
                await self.sleeper.ended.wait()
            await cancel(own_tasks)

    def stop(self) -> None:
        """Ends `run`: no more jobs start, and those in flight may finish. A second call cuts them off."""
        for outbox in self.outboxes:
            if self.stopping:
                outbox.cut_off()
            outbox.stop()
        self._stop_requested.set()

    def configure(self, settings: Settings, destinations: Sequence[Destination]) -> None:
        """Uses these settings and destinations from now on.

        The sections that need a restart must be those that the replica started with (`relay.config.changes.live`).
        """
        before = set(self.process.destinations), self.process.settings.registry.generation
        self.process.settings = settings
        self.process.destinations.replace(destinations)
        self.process.skipped = settings.destination_names() - self.process.destinations.keys()
        for outbox in self.outboxes:
            outbox.on_configured()
        # Other changes, such as a renewed secret, make no job due, and must not start a serverless database.
        if before != (set(self.process.destinations), settings.registry.generation):
            for member in self._all_members.values():
                if isinstance(member, Sleeper):
                    member.visit_soon()
        if self.several is not None:
            self.process.loops.wake(LoopName.DATABASES)

    # What the health probes and the metrics read

    @property
    def stopping(self) -> bool:
        """Whether `stop` was called."""
        return self._stop_requested.is_set()

    @property
    def has_receivers(self) -> bool:
        """Whether a destination or the section `endpoints` is configured."""
        return bool(self.process.destinations) or self.process.endpoint_policy is not None

    @property
    def schema(self) -> Comparison | None:
        """How a single database's schema compares with this version's; None before the first sample."""
        outbox = self._single
        return outbox.maintenance.sampler.schema if outbox else None

    @property
    def fault(self) -> str | None:
        """Why a single database that sleeps cannot be visited or woken."""
        return self.sleeper.fault if self.sleeper else None

    @property
    def _single(self) -> Outbox | None:
        return self.sleeper.outbox if self.sleeper else self.outbox

    @property
    def loops(self) -> Sequence[Loop]:
        """The loops without which the replica is not ready: none of those of several databases."""
        outbox = self._single
        return [*(outbox.loops if outbox else ()), *self.process.loops]

    @property
    def loops_by_database(self) -> Mapping[str, Sequence[Loop]]:
        """The loops of each of several databases."""
        return {name: list(outbox.loops) for name, each in self.members.items() if (outbox := each.outbox)}

    def sources(self) -> Sources:
        """What the metrics are read from."""
        return sources(self.process, self._served, outdated=lambda: self.outdated)
