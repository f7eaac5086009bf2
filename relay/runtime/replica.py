"""One replica: a process and the databases that it serves, as signals, reloads, probes and metrics see them.

A single database is a list of one, whose name is empty, so that it gives no label and no header. All else that differs
is decided here: the replica neither starts nor is ready without it, and never syncs it.
"""

import asyncio
import time
from collections.abc import Callable, Collection, Mapping, Sequence

from relay.config import Settings
from relay.database.schema.migration import SchemaComparison
from relay.database.schema.problems import raise_on_fatal_problems
from relay.engine.loops import Loop
from relay.model.destination import Destination
from relay.model.loop import LoopName
from relay.model.multidb import CachedFindings, SleepState
from relay.multidb.wake_forwarder import WakeForwarder
from relay.runtime.metric_sources import build_metric_sources
from relay.runtime.multidb.runner import DatabaseOptions, DatabaseRunner
from relay.runtime.multidb.supervisor import DatabaseSupervisor
from relay.runtime.process import Process
from relay.runtime.registry import report_differences
from relay.runtime.startup import STARTUP_TIMEOUT_S, create_pool, retry_while_unavailable, wait_for_schema
from relay.tasks import cancel
from relay.telemetry.counters import Counters, Gauge
from relay.telemetry.sources import MetricSources
from relay.text.counts import join_names


class Replica:
    """Serves the outbox in each database of the settings of `process`."""

    def __init__(self, process: Process) -> None:
        self.process = process
        self.wake_forwarder = WakeForwarder(process.settings)
        #: The counts of a single database. It stays empty with several, since each has its own.
        self.counters = Counters(process.destinations)
        self._several = process.settings.databases.is_present
        self._databases = DatabaseSupervisor(process, self._terms, on_stopped=self.wake_forwarder.forward)
        self._single: DatabaseRunner | None = None if self._several else self._databases.by_name[""]
        #: Whether the configuration on disk was refused. The previous one then stays in use.
        self.config_outdated = False
        #: Whether it has begun to serve.
        self.started = False
        self._stop_requested = asyncio.Event()

    def _terms(self) -> DatabaseOptions:
        process = self.process
        if self._several:
            return DatabaseOptions(Counters(()), auto_sync=True, compared_settings=None, logs_as_listed=True)
        return DatabaseOptions(
            self.counters, auto_sync=False, compared_settings=process.settings, logs_as_listed=process.until_idle
        )

    async def check(self, timeout_s: float = STARTUP_TIMEOUT_S) -> str | None:
        """Waits for a single database, and returns a sentence about its schema. Raises an error if it is unusable."""
        if self._several:
            return None
        process, settings = self.process, self.process.settings
        schema, destinations = await wait_for_schema(settings, timeout_s), list(process.destinations.values())
        async with create_pool(
            settings.database, process.connection_name, on_warning=process.report_lost_event
        ) as pool:
            await pool.wait_until_connected(STARTUP_TIMEOUT_S)
            await retry_while_unavailable(lambda: raise_on_fatal_problems(schema, pool))
            await retry_while_unavailable(
                lambda: report_differences(pool, settings, destinations, process.invalid_destinations)
            )
        return schema.message

    async def run(self, on_started: Callable[[], None] = lambda: None) -> None:
        """Runs until `stop`; then finishes what is in flight and writes its outcomes."""
        process = self.process
        async with process.group as group:
            tasks = [group.create_task(self._start(on_started), name="start"), *process.loops.start(group)]
            await self._stop_requested.wait()
            process.loops.stop()
            # A request that got its connection only late in the drain might be cut off, and then be sent twice.
            process.senders.stop_waiting()
            await self._databases.wait_stopped()
            await cancel(tasks)

    async def _start(self, on_started: Callable[[], None]) -> None:
        if self._single is not None:
            await self._single.first_try_done.wait()
        self.started = True
        on_started()

    def stop(self, *, abort: bool = False) -> None:
        """Ends `run`: no more jobs start, and those in flight may finish unless they are `cut_off`."""
        self._databases.stop(abort=abort)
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
                each.outbox.on_reload()
            if may_make_due:
                each.recheck()
        self.process.loops.wake(LoopName.DATABASES)

    def _what_decides_work(self) -> object:
        process = self.process
        return set(process.destinations), process.skip_dead_destinations, process.settings.registry.generation

    def set_config_status(self, refused_why: str | None, skipped: Mapping[str, str]) -> None:
        """Records why the configuration on disk was refused, if it was, and which destinations are skipped."""
        self.config_outdated = refused_why is not None
        cause = f"the configuration of {join_names(sorted(skipped))} is invalid, and not in use" if skipped else None
        if refused_why is not None:
            # The error may name one of several databases, which the others must not learn of.
            why = "" if self._several else f" ({refused_why.splitlines()[0]})"
            cause = f"a changed configuration is invalid, so the previous one stays in use{why}"
        if self.process.findings.record("configuration_refused", cause, time.time()) and self.started:
            for each in self._databases.by_name.values():
                each.publish_findings()

    def wake(self, name: str) -> bool:
        """Looks for the jobs of a database at once, or has another replica do so. Returns whether the name is known."""
        if (served := self._databases.by_name.get(name)) is None:
            return False
        if self.stopping:
            self.wake_forwarder.forward(name)
        else:
            served.wake()
        return True

    # What `--until-idle` reads

    @property
    def runners(self) -> Collection[DatabaseRunner]:
        """The databases of this replica."""
        return self._databases.by_name.values()

    @property
    def list_attempted(self) -> bool:
        """Whether the replica has tried to read the list of databases, with or without success."""
        return self._databases.list_attempted

    # What the health probes, the metrics and the dashboard read

    def sleep_state(self, name: str) -> SleepState | None:
        """Whether a database sleeps; None if the name is unknown."""
        return served.sleep_state if (served := self._databases.by_name.get(name)) else None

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
    def schema(self) -> SchemaComparison | None:
        """How a single database's schema compares with this version's; None before the first sample."""
        outbox = self._single and self._single.outbox
        return outbox.sampler.schema if outbox else None

    @property
    def error(self) -> str | None:
        """Why a single database cannot be opened."""
        return self._single.error if self._single else None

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

    def metric_sources(self) -> MetricSources:
        """What the metrics are read from."""
        return build_metric_sources(
            self.process, self._databases, multidb=self._several, outdated=lambda: self.config_outdated
        )
