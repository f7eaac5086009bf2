"""One replica: a process and the databases that it serves, as signals, reloads, probes and metrics see them.

A single database is a list of one, whose name is empty, so that it gives no label and no header. All else that differs
is decided here: the replica neither starts nor is ready without it, and never syncs it.
"""

import asyncio
import time
from collections.abc import Callable, Collection, Mapping, Sequence

from relay.config import Settings
from relay.database.schema.migration import Comparison
from relay.database.schema.problems import refuse_problems
from relay.databases.handover import Handover
from relay.engine.loops import Loop
from relay.model.databases import CachedFindings, Rest
from relay.model.destination import Destination
from relay.model.loop import LoopName
from relay.runtime.databases.served import ServedDatabase, Terms
from relay.runtime.databases.served_list import ServedDatabases
from relay.runtime.process import Process
from relay.runtime.registry import report_differences
from relay.runtime.sources import sources
from relay.runtime.startup import STARTUP_S, open_pool, retried, usable_schema
from relay.tasks import cancel
from relay.telemetry.sources import Sources
from relay.telemetry.tally import Gauge, Tally
from relay.text.counts import some_of


class Replica:
    """Serves the outbox in each database of the settings of `process`."""

    def __init__(self, process: Process) -> None:
        self.process = process
        self.handover = Handover(process.settings)
        #: The counts of a single database. It stays empty with several, since each has its own.
        self.tally = Tally(process.destinations)
        self._several = process.settings.databases.is_present
        self._databases = ServedDatabases(process, self._terms, on_stopped=self.handover.pass_on)
        self._single: ServedDatabase | None = None if self._several else self._databases.by_name[""]
        #: Whether the configuration on disk was refused. The previous one then stays in use.
        self.outdated = False
        #: Whether it has begun to serve.
        self.started = False
        self._stop_requested = asyncio.Event()

    def _terms(self) -> Terms:
        process = self.process
        if self._several:
            return Terms(Tally(()), syncs=True, compared=None, logs_as_listed=True)
        return Terms(self.tally, syncs=False, compared=process.settings, logs_as_listed=process.until_idle)

    async def check(self, patience_s: float = STARTUP_S) -> str | None:
        """Waits for a single database, and returns a sentence about its schema. Raises an error if it is unusable."""
        if self._several:
            return None
        process, settings = self.process, self.process.settings
        schema, destinations = await usable_schema(settings, patience_s), list(process.destinations.values())
        async with open_pool(settings.database, process.connection_name, on_warning=process.report_lost_event) as pool:
            await pool.wait(STARTUP_S)
            await retried(lambda: refuse_problems(schema, pool))
            await retried(lambda: report_differences(pool, settings, destinations, process.skipped))
        return schema.sentence

    async def run(self, on_started: Callable[[], None] = lambda: None) -> None:
        """Runs until `stop`; then finishes what is in flight and writes its outcomes."""
        process = self.process
        async with process.group as group:
            tasks = [group.create_task(self._start(on_started), name="start"), *process.loops.start(group)]
            await self._stop_requested.wait()
            process.loops.stop()
            # A request that got its connection only late in the drain might be cut off, and then be sent twice.
            process.senders.stop_waiting()
            await self._databases.ended()
            await cancel(tasks)

    async def _start(self, on_started: Callable[[], None]) -> None:
        if self._single is not None:
            await self._single.tried.wait()
        self.started = True
        on_started()

    def stop(self, *, cut_off: bool = False) -> None:
        """Ends `run`: no more jobs start, and those in flight may finish unless they are `cut_off`."""
        self._databases.stop(cut_off=cut_off)
        self._stop_requested.set()

    def configure(self, settings: Settings, destinations: Sequence[Destination]) -> None:
        """Uses these settings and destinations from now on.

        The sections that need a restart must be those that the replica started with (`relay.config.changes.live`).
        """
        before = self._what_decides_work()
        self.process.settings = settings
        self.process.destinations.replace(destinations)
        self.process.resize_payload_budget()
        # Other changes, such as a renewed secret, make no job due, and must not start a serverless database.
        may_make_due = before != self._what_decides_work()
        for each in self._databases.by_name.values():
            if each.outbox is not None:
                each.outbox.on_configured()
            if may_make_due:
                each.recheck()
        self.process.loops.wake(LoopName.DATABASES)

    def _what_decides_work(self) -> object:
        process = self.process
        return set(process.destinations), process.skipping, process.settings.registry.generation

    def note_configuration(self, refused_why: str | None, skipped: Mapping[str, str]) -> None:
        """Records why the configuration on disk was refused, if it was, and which destinations are skipped."""
        self.outdated = refused_why is not None
        cause = f"the configuration of {some_of(sorted(skipped))} is invalid, and not in use" if skipped else None
        if refused_why is not None:
            # The error may name one of several databases, which the others must not learn of.
            why = "" if self._several else f" ({refused_why.splitlines()[0]})"
            cause = f"a changed configuration is invalid, so the previous one stays in use{why}"
        if self.process.findings.note("configuration_refused", cause, time.time()) and self.started:
            for each in self._databases.by_name.values():
                each.report()

    def wake(self, name: str) -> bool:
        """Looks for the jobs of a database at once, or has another replica do so. Returns whether the name is known."""
        if (served := self._databases.by_name.get(name)) is None:
            return False
        if self.stopping:
            self.handover.pass_on(name)
        else:
            served.wake()
        return True

    # What `--until-idle` reads

    @property
    def served(self) -> Collection[ServedDatabase]:
        """The databases of this replica."""
        return self._databases.by_name.values()

    @property
    def has_list(self) -> bool:
        """Whether the replica has tried to read the list of databases, with or without success."""
        return self._databases.has_list

    # What the health probes, the metrics and the dashboard read

    def rest(self, name: str) -> Rest | None:
        """Whether a database sleeps; None if the name is unknown."""
        return served.rest if (served := self._databases.by_name.get(name)) else None

    def gauges(self, name: str) -> Sequence[Gauge]:
        """The latest sample of a database."""
        return served.gauges if (served := self._databases.by_name.get(name)) else ()

    def cached_findings(self, name: str) -> CachedFindings:
        """What the replica last found in a sleeping database."""
        return served.cached_findings if (served := self._databases.by_name.get(name)) else CachedFindings()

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
        outbox = self._single and self._single.outbox
        return outbox.sampler.schema if outbox else None

    @property
    def fault(self) -> str | None:
        """Why a single database cannot be opened."""
        return self._single.fault if self._single else None

    @property
    def loops(self) -> Sequence[Loop]:
        """The loops that decide whether the replica is ready. With several databases, only the process's own count."""
        outbox = self._single and self._single.outbox
        return [*(outbox.loops if outbox else ()), *self.process.loops]

    @property
    def loops_by_database(self) -> Mapping[str, Sequence[Loop]]:
        """The loops of each of several databases."""
        several = self._databases.by_name if self._several else {}
        return {name: list(outbox.loops) for name, each in several.items() if (outbox := each.outbox)}

    def sources(self) -> Sources:
        """What the metrics are read from."""
        return sources(self.process, self._databases, several=self._several, outdated=lambda: self.outdated)
