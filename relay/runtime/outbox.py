"""The database's half of a replica: what it consists of, and how it starts and stops."""

import asyncio
import contextlib
import math
import time
from collections import Counter
from collections.abc import Callable
from functools import partial

from relay.config.sections import DatabaseSection
from relay.database.clock import Clock
from relay.database.connection.faults import ERRORS
from relay.database.connection.notifications import send_probe
from relay.database.connection.pool import Database
from relay.database.schema.migration import Comparison
from relay.database.schema.problems import refuse_problems
from relay.databases import waking
from relay.databases.lifecycle import Load
from relay.engine.claim.notify import Listener
from relay.engine.engine import Pipeline
from relay.engine.loops import Loops
from relay.model.fleet import Reported
from relay.model.loop import LoopName
from relay.model.notification import Command
from relay.model.served import ServedDestinations
from relay.runtime.maintenance import Maintenance
from relay.runtime.process import Process
from relay.runtime.startup import open_pool
from relay.telemetry.tally import Tally

# A stopping replica leaves the fleet once these loops have ended.
_CLAIMING = (LoopName.CLAIM, LoopName.ENDPOINT_CLAIM, LoopName.BEAT, LoopName.FLAG)
# These loops write outcomes and renew leases, which the open requests of a stopping replica still need.
_UNTIL_THE_END = (LoopName.SETTLE, LoopName.RENEW)
# These loops ask for the configuration in each step, and their pauses may be long.
_WOKEN_BY_RELOAD = (
    LoopName.BEAT,
    LoopName.RECLAIM,
    LoopName.HEAL,
    LoopName.SCAN,
    LoopName.RETAIN,
    LoopName.SAMPLE,
    LoopName.REGISTRY,
)
# While one of these loops is overdue, jobs wait.
_DELIVERING = (LoopName.CLAIM, LoopName.SETTLE, LoopName.ENDPOINT_CLAIM, LoopName.ENDPOINT_SCOUT)
# A maintenance loop counts as done if it pauses for this share of `retention.sweep_s`, or for `_DONE_S`.
_DONE_SHARE, _DONE_S = 0.75, 3.75


def outbox_pool(process: Process, section: DatabaseSection) -> Database:
    """Returns the pool that an outbox needs. It connects when its context is entered."""
    return open_pool(section, process.connection_name, on_warning=process.report_lost_event, frugal=True)


class Outbox:
    """The outbox of one database, as `process` serves it.

    The caller enters `database`, and then calls `prepare`, `start`, `stop`, `drain` and `pipeline.close`.
    `tally` and `reported` outlast it. `on_gap` is called when the connection string may lead to another server.
    """

    def __init__(
        self,
        process: Process,
        section: DatabaseSection,
        database: Database,
        tally: Tally,
        reported: Reported,
        *,
        on_gap: Callable[[], None],
    ) -> None:
        name = process.connection_name
        self._name = section.name
        self._report_gap = on_gap
        self._process = process
        # The outbox watches a copy. Otherwise the process would keep its watchers after the database has left.
        self._destinations = ServedDestinations(process.destinations.values())
        self._tally = tally
        tally.add(self._destinations)
        self._destinations.watch(tally.add)
        self.database = database
        #: The database's clock, which dates signatures; compared before the first claim and with every sample.
        self.clock = Clock()
        self.loops = Loops(process.rng)
        self.pipeline: Pipeline = Pipeline(
            process,
            self.database,
            self.clock,
            self.loops,
            name=section.name,
            destinations=self._destinations,
            tally=tally,
            reported=reported,
            hears=lambda: self.listener.hears,
            held_rows=lambda: self.maintenance.sampler.held_rows,
        )
        self.maintenance: Maintenance = Maintenance(
            process,
            self.database,
            self.clock,
            self.loops,
            destinations=self._destinations,
            tally=tally,
            store=self.pipeline.store,
            discards=self.pipeline.discards,
            wake=self.pipeline.wake,
        )
        self.listener: Listener = Listener(
            section.current_listen_dsn,
            # The connections to a server are limited if its databases sleep, so the probe gets none of its own.
            partial(self.database.transact, ("notify_probe", {}))
            if section.sleeps
            else partial(send_probe, section.current_dsn, section.connect_timeout_s),
            on_notify=self._on_notify,
            on_commit=lambda: self.pipeline.flag.on_commit(time.monotonic()),
            on_gap=self._on_gap,
            on_lost=lambda: self.loops.wake(LoopName.FLAG),
            connect_timeout_s=section.connect_timeout_s,
            connection_max_age_s=section.connection_max_age_s,
            name=f"{name} listen",
            rng=process.rng,
        )
        self._claiming: asyncio.Task[None] | None = None
        self._listening: asyncio.Task[None] | None = None

    @property
    def looked_s(self) -> float:
        """When the scout last looked for jobs, or since when a claim or a settle is overdue (monotonic)."""
        behind_s = max(each.behind_s for each in self.loops if each.name in _DELIVERING)
        return min(self.loops[LoopName.SCOUT].succeeded_s, time.monotonic() - behind_s)

    def load(self) -> Load:
        """Returns the activity that decides whether the database falls asleep, or gives up its place to another."""
        pipeline, junction = self.pipeline, self._process.junction
        has_jobs = pipeline.leases.held > 0 or not pipeline.settler.empty
        has_fault = any(each.fault is not None for each in self.loops)
        done_s = min(_DONE_S, _DONE_SHARE * self._process.retention().sweep_s)
        # An outcome that cannot be written now would be lost with the outbox, and its job be sent twice. But a
        # forgotten transaction may hold its lock for hours, which must not keep the other databases waiting.
        respite_s = pipeline.store.lease_s if pipeline.settler.is_held_up else 0.0
        return Load(
            has_jobs=has_jobs,
            settled_s=self._tally.settled_s,
            advanced_s=pipeline.advanced_s,
            is_held_back=lambda: bool(junction.held(self._name, retry=True)),
            has_waiting=lambda: junction.has_waiting(self._name),
            is_tidy=has_fault or all(each.waits_s >= done_s for each in self.loops if each.name in waking.CHORES),
            respite_s=math.inf if has_fault and has_jobs else respite_s,
        )

    def undone(self) -> dict[str, str | None]:
        """After the stop, returns why each loop could not do its work, or None if it could. Leaves out unused loops."""
        found = {each.name: why for each in self.loops if (why := each.undone) or each.succeeded_s > -math.inf}
        if not self.pipeline.settler.empty:
            found[LoopName.SETTLE] = found.get(LoopName.SETTLE) or "outcomes were left unwritten"
        return found

    def counts(self) -> Counter[str]:
        """Returns the outbox's counters that are not in `tally`."""
        return Counter(
            leases_lost=self.pipeline.leases.lost,
            lanes_healed=self.maintenance.sweeper.repaired,
            listen_failures=self.listener.failures,
        )

    def wake(self) -> None:
        """Looks for the job that an application has just committed, unless its NOTIFY does that."""
        if not self.listener.hears:
            self.pipeline.on_gap()

    def look_for_work(self) -> None:
        """Makes the scouts and the replay loop run now, because a visit has found work for them."""
        self.pipeline.on_gap()
        self.loops.wake(LoopName.REPLAY)

    async def prepare(self, schema: Comparison) -> None:
        """Refuses a database that cannot be served, and reads its clock."""
        await refuse_problems(schema, self.database)
        # The pool now has a free connection, so no wait for one counts as a part of the round trip.
        await self.clock.compare(self.database)

    def start(self, *, woken: bool = False) -> list[asyncio.Task[None]]:
        """Starts the loops and the listener. Returns their tasks, which the caller cancels after `drain`.

        In a database that was just `woken`, maintenance and the listener start later.
        """
        group = self._process.group
        tasks = self.loops.start(group, but=_CLAIMING, after_s=waking.LOOPS_AFTER_S if woken else None)
        self._claiming = group.create_task(self._claim(), name="claim")
        tasks.append(self._claiming)
        if self._process.settings.replica.notify:
            after_s = waking.LISTEN_AFTER_S if woken else 0.0
            self._listening = group.create_task(self.listener.run(after_s), name="listen")
            tasks.append(self._listening)
        return tasks

    def on_configured(self) -> None:
        """Applies the settings that a reload has given the process."""
        self._destinations.replace(self._process.destinations.values())
        self.pipeline.store.keep_done = self._process.retention().done_s > 0
        for each in self.loops:
            if each.name in _WOKEN_BY_RELOAD:
                each.wake()

    def stop(self) -> None:
        """Starts no more jobs and releases the waiting ones. Open requests go on, and their outcomes are written."""
        self.loops.stop(but=_UNTIL_THE_END)
        if self._listening is not None:
            self._listening.cancel()
        self.pipeline.stop()

    async def drain(self, deadline_s: float) -> int:
        """Waits for the open requests until `deadline_s` (monotonic), then cuts off the rest; returns how many."""

        def left_s() -> float:
            return max(0.0, deadline_s - time.monotonic())

        # The claim under way may still bring jobs, which the dispatcher releases.
        if self._claiming is not None:
            await asyncio.wait([self._claiming], timeout=left_s())
            self._claiming.cancel()
        return sum([await each.drain(self._name, left_s()) for each in self.pipeline.dispatchers])

    def cut_off(self) -> None:
        """Cuts off all open requests at once and releases their jobs."""
        for dispatcher in self.pipeline.dispatchers:
            dispatcher.cut_off(self._name)

    def _on_gap(self) -> None:
        self._report_gap()
        self.pipeline.on_gap()
        self.loops.wake(LoopName.FLAG)

    async def _claim(self) -> None:
        """Runs the claims, the beat and the flag; then tells the others that this replica starts no more jobs."""
        await asyncio.gather(*(each.run() for each in self.loops if each.name in _CLAIMING))
        # A failure is harmless here: this replica's row and the idle flag both expire by themselves.
        with contextlib.suppress(*ERRORS):
            await self.pipeline.configured.leave_fleet()

    def _on_notify(self, payload: str) -> None:
        """Passes a NOTIFY on to the loop that it is meant for."""
        match payload:
            case Command.RESUME:
                self.loops.wake(LoopName.BEAT)
            case Command.REPLAY:
                self.loops.wake(LoopName.REPLAY)
            case Command.LOWERED:
                self.pipeline.flag.on_lowered_elsewhere(time.monotonic())
            case _:
                self.pipeline.on_notify(payload)
