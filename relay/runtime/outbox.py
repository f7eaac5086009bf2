"""The database's half of a replica: an engine with the features and maintenance around it, its start and its stop."""

import asyncio
import contextlib
import math
import time
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from typing import Any

from relay.config.sections import DatabaseSection
from relay.database.connection.errors import DATABASE_ERRORS
from relay.database.connection.notifications import send_probe
from relay.database.connection.pool import Database
from relay.database.schema.migration import SchemaComparison
from relay.database.schema.problems import raise_on_fatal_problems
from relay.discards.expiry import Discarder
from relay.discards.store import DiscardStore
from relay.discards.supersede import Superseder
from relay.endpoints import maintenance as endpoint_maintenance
from relay.endpoints.group import EndpointGroup
from relay.engine.claim.notify import Listener
from relay.engine.configured_group import ConfiguredGroup
from relay.engine.dispatch.dispatcher import Dispatcher
from relay.engine.engine import Engine
from relay.engine.vacuum.watermarks import list_unfinished_since
from relay.maintenance.gauges import Sampler
from relay.maintenance.incidents.tracker import IncidentTracker
from relay.maintenance.retention import Pruner
from relay.maintenance.routing import Router
from relay.model.delivery import Job
from relay.model.destination import Destination
from relay.model.endpoints import ALL_ENDPOINTS
from relay.model.loop import LoopName
from relay.model.notification import NotifyCommand
from relay.model.served import ServedDestinations
from relay.model.watermarks import UnfinishedListing
from relay.multidb import wake_delays
from relay.multidb.dispatcher_port import DatabaseDispatcherPort
from relay.multidb.lifecycle import DatabaseLoad
from relay.replay.replayer import Replayer
from relay.rules.diagnosis.replica_findings import REPLICA_KEY, ReplicaFindings
from relay.runtime.process import Process
from relay.runtime.startup import create_pool
from relay.runtime.switchover import SwitchoverWatcher
from relay.telemetry.counters import Counters
from relay.telemetry.log import redact_credentials
from relay.timers.firing import TimerLoop

# A stopping replica leaves the fleet once these loops have ended.
_CLAIMING = (LoopName.CLAIM, LoopName.ENDPOINT_CLAIM, LoopName.HEARTBEAT, LoopName.FLAG)
# These loops write outcomes and renew leases, which the open requests of a stopping replica still need.
_UNTIL_THE_END = (LoopName.SETTLE, LoopName.RENEW)
# These loops ask for the configuration in each step, and their pauses may be long.
_WOKEN_BY_RELOAD = (
    LoopName.HEARTBEAT,
    LoopName.RECLAIM,
    LoopName.REPAIR,
    LoopName.SCAN,
    LoopName.RETAIN,
    LoopName.SAMPLE,
    LoopName.REGISTRY,
)
# While one of these loops is overdue, jobs wait.
_DELIVERING = (LoopName.CLAIM, LoopName.SETTLE, LoopName.ENDPOINT_CLAIM, LoopName.ENDPOINT_POLL)
# While one of these loops fails, jobs wait too. A passing conflict or a lost connection ends sooner than `_FAILING_S`.
_NEEDED = (*_DELIVERING, LoopName.POLL, LoopName.RENEW, LoopName.RECLAIM)
_FAILING_S = 5.0
# A maintenance loop counts as done if it pauses for this share of `retention.sweep_s`, or for `_DONE_S`.
_DONE_SHARE, _DONE_S = 0.75, 3.75


def outbox_pool(process: Process, section: DatabaseSection) -> Database:
    """Returns the pool that an outbox needs. It connects when its context is entered."""
    return create_pool(section, process.connection_name, on_warning=process.report_lost_event, prefer_single=True)


class Outbox:
    """The outbox of one database, as `process` serves it.

    The caller enters `database`, and then calls `prepare`, `start`, `stop`, `drain` and `close`.
    `tally` outlasts it. `on_missed_notify` is called when the connection string may lead to another server.
    """

    def __init__(
        self,
        process: Process,
        section: DatabaseSection,
        database: Database,
        tally: Counters,
        *,
        on_reconnect: Callable[[], None],
    ) -> None:
        self._name = section.name
        self._report_gap = on_reconnect
        self._process = process
        self._findings = ReplicaFindings()
        self._unregistered: Mapping[str, Sequence[str]] = {}
        self._missing_topics: Mapping[str, float] = {}
        # The outbox watches a copy. Otherwise the process would keep its watchers after the database has left.
        self._destinations = ServedDestinations(process.destinations.values())
        self._tally = tally
        tally.add_destinations(self._destinations)
        self._destinations.watch(tally.add_destinations)
        self.database = database
        self._switchover = SwitchoverWatcher(section, reconnect=self._renew_connections, rng=process.rng)
        self.engine: Engine = Engine(
            process.context,
            database,
            self._destinations,
            host=self,
            database_name=section.name,
            counters=tally,
            can_sleep=section.sleeps,
        )
        engine, self.loops = self.engine, self.engine.loops
        #: Reads the gauges that need a query, compares the schema, and compares the clocks.
        self.sampler: Sampler = Sampler(
            database,
            tally,
            locked_by=process.locked_by,
            clock=engine.clock,
            every_s=lambda: 2 * process.retention().sweep_s,
            rng=process.rng,
            incidents=IncidentTracker(database, section.name, lambda: process.settings),
        )
        discards = DiscardStore(database, on_discarded=engine.on_discarded)
        self._intake = DatabaseDispatcherPort(process.scheduler, section.name, wake=engine.wake)
        self.configured = self._add_configured(discards, sleeps=section.sleeps)
        self.endpoints = self._add_endpoints(discards)
        self._add_maintenance(discards)
        self.listener: Listener = Listener(
            section.current_listen_dsn,
            # The connections to a server are limited if its databases sleep, so the probe gets none of its own.
            partial(self.database.transact, ("notify_probe", {}))
            if section.sleeps
            else partial(send_probe, section.current_dsn, section.connect_timeout_s),
            handler=self,
            connect_timeout_s=section.connect_timeout_s,
            connection_max_age_s=section.connection_max_age_s,
            name=f"{process.connection_name} listen",
            rng=process.rng,
        )
        self._claiming: asyncio.Task[None] | None = None
        self._listening: asyncio.Task[None] | None = None
        self._watching: asyncio.Task[None] | None = None

    def _add_configured(self, discards: DiscardStore, *, sleeps: bool) -> ConfiguredGroup:
        process, dispatcher = self._process, self._process.scheduler.dispatcher
        superseder = Superseder(discards, on_checked=dispatcher.on_supersede_checked)
        self.loops.add(LoopName.SUPERSEDE, superseder.step)

        def look_ahead(job: Job, destination: Destination) -> None:
            superseder.put(job, destination)
            self.loops.wake(LoopName.SUPERSEDE)

        group = ConfiguredGroup(
            self.engine,
            dispatcher,
            self._intake,
            send=process.senders.configured.send,
            check_superseded=look_ahead,
            fingerprint_after_s=wake_delays.FINGERPRINT_DELAY_S if process.settings.database.sleeps else 0.0,
            short_lived=sleeps or process.until_idle,
        )
        self.engine.groups.append(group)
        return group

    def _add_endpoints(self, discards: DiscardStore) -> EndpointGroup | None:
        process = self._process
        policy, sender, budgets = process.endpoint_policy, process.senders.endpoints, process.endpoint_budgets
        if not (policy and sender and budgets):
            return None
        group = EndpointGroup(self.engine, policy, sender, budgets, process.group)
        self.engine.groups.append(group)
        endpoint_maintenance.add_loops(self.engine, discards, policy)
        return group

    def _add_maintenance(self, discards: DiscardStore) -> None:
        """Adds the loops that clean up the database. Any replica may do their work for all."""
        process, database, loops = self._process, self.database, self.loops
        discarder = Discarder(
            discards,
            self._destinations,
            process.retention,
            rng=process.rng,
            has_only_scheduled=self.sampler.shared_count.has_only_scheduled,
        )
        retainer = Pruner(
            database,
            self._destinations,
            process.retention,
            wake=self.engine.wake,
            rng=process.rng,
            serves_endpoints=self.endpoints is not None,
            sleeps=process.settings.database.sleeps,
        )
        loops.add(LoopName.EXPIRE, discarder.expire)
        loops.add(LoopName.SCAN, discarder.scan)
        loops.add(LoopName.ROUTE, Router(database, actor=process.locked_by).step)
        loops.add(LoopName.RETAIN, retainer.step)
        loops.add(LoopName.REPLAY, Replayer(database).step)
        has_timers = partial(self.configured.heartbeat.has_work_for, LoopName.TIMERS)
        loops.add(
            LoopName.TIMERS, TimerLoop(database, has_timers=has_timers, on_fired=self.engine.on_missed_notify).step
        )
        loops.add(LoopName.SAMPLE, self.sampler.step)

    @property
    def _dispatchers(self) -> Sequence[Dispatcher[Any]]:
        return [self._process.scheduler.dispatcher, *([self.endpoints.dispatcher] if self.endpoints else [])]

    def set_unregistered(self, topics: Mapping[str, Sequence[str]], missing_for_s: Mapping[str, float]) -> None:
        """Has the heartbeat publish the configured topics that are missing from the registry or the catalog."""
        self._unregistered, self._missing_topics = topics, missing_for_s

    def heartbeat_state(self) -> dict[str, object]:
        """Returns what the heartbeat publishes about this replica itself: its findings, and a fault of the proxy."""
        state: dict[str, object] = {}
        if fault := self._process.senders.proxy_error():
            state[ALL_ENDPOINTS] = {"proxy": f"{fault.why}; {fault.remedy}"}
        why = self.endpoints.cache.unusable_reason if self.endpoints else None
        self._findings.record(
            "endpoints_unusable", why and f"some endpoints cannot be used, for example {why}", time.time()
        )
        self._findings.record("replica_failing", next(self._failing_loops(), None), time.time())
        findings = [*self._process.findings.to_json(), *self._findings.to_json()]
        parts = {"findings": findings, "unregistered": self._unregistered, "missing_topics": self._missing_topics}
        if own := {key: each for key, each in parts.items() if each}:
            state[REPLICA_KEY] = own
        return state

    def _failing_loops(self) -> Iterator[str]:
        for each in self.loops:
            if each.name in _NEEDED and each.failure and time.monotonic() - each.failure[0] >= _FAILING_S:
                yield f"the {each.name} loop keeps failing ({redact_credentials(each.failure[1])})"

    @property
    def last_poll_s(self) -> float:
        """When the replica last polled for jobs, or since when a claim or a settle is overdue (monotonic)."""
        behind_s = max(each.success_overdue_s for each in self.loops if each.name in _DELIVERING)
        return min(self.loops[LoopName.POLL].last_success_s, time.monotonic() - behind_s)

    def load(self) -> DatabaseLoad:
        """Returns the activity that decides whether the database falls asleep, or gives its permit to another."""
        engine, scheduler = self.engine, self._process.scheduler
        has_jobs = engine.leases.count > 0 or not engine.settler.is_empty
        has_fault = any(each.database_error is not None for each in self.loops)
        done_s = min(_DONE_S, _DONE_SHARE * self._process.retention().sweep_s)
        # An outcome that cannot be written now would be lost with the outbox, and its job be sent twice. But a
        # forgotten transaction may hold its lock for hours, which must not keep the other databases waiting.
        respite_s = engine.context.replica.lease_s if engine.settler.is_stalled else 0.0
        return DatabaseLoad(
            has_jobs=has_jobs or (not has_fault and engine.retries.is_busy),
            settled_s=self._tally.last_settle_s,
            last_progress_s=max(each.last_progress_s for each in (self._intake, self.endpoints) if each is not None),
            is_held_back=lambda: bool(scheduler.blocked_destinations(self._name, retry=True)),
            has_waiting=lambda: scheduler.has_waiting(self._name),
            maintenance_done=has_fault
            or all(each.planned_wait_s >= done_s for each in self.loops if each.name in wake_delays.MAINTENANCE_LOOPS),
            extension_s=math.inf if has_fault and has_jobs else respite_s,
        )

    def incomplete_loops(self) -> dict[str, str | None]:
        """After the stop, returns why each loop could not do its work, or None if it could. Leaves out unused loops."""
        found = {
            each.name: why for each in self.loops if (why := each.failure_reason) or each.last_success_s > -math.inf
        }
        if not self.engine.settler.is_empty:
            found[LoopName.SETTLE] = found.get(LoopName.SETTLE) or "some delivery outcomes were not recorded"
        return found

    def counts(self) -> Counter[str]:
        """Returns the outbox's counters that are not in `tally`."""
        return Counter(
            leases_lost=self.engine.leases.lost_count,
            lanes_healed=self.engine.sweeper.repaired_count,
            listen_failures=self.listener.failures,
        )

    def wake(self) -> None:
        """Looks for the job that an application has just committed, unless the listener will get its NOTIFY."""
        if not self.listener.is_listening:
            self.engine.on_missed_notify()

    def poll_now(self) -> None:
        """Makes the pollers and the replay loop run now, because a visit has found work for them."""
        self.engine.on_missed_notify()
        self.loops.wake(LoopName.REPLAY)

    async def prepare(self, schema: SchemaComparison) -> None:
        """Refuses a database that cannot be served, and reads its clock."""
        await raise_on_fatal_problems(schema, self.database)
        # The pool now has a free connection, so no wait for one counts as a part of the round trip.
        await self.engine.clock.synchronize(self.database)

    def start(self, *, woken: bool = False) -> list[asyncio.Task[None]]:
        """Starts the loops and the listener. Returns their tasks, which the caller cancels after `drain`.

        In a database that was just `woken`, maintenance and the listener start later.
        """
        group = self._process.group
        tasks = self.loops.start(group, exclude=_CLAIMING, after_s=wake_delays.LOOP_DELAYS_S if woken else None)
        self._claiming = group.create_task(self._claim(), name="claim")
        self._watching = group.create_task(self._switchover.run(), name="switchover")
        tasks += [self._claiming, self._watching]
        if self._process.settings.replica.notify:
            after_s = wake_delays.LISTEN_DELAY_S if woken else 0.0
            self._listening = group.create_task(self.listener.run(after_s), name="listen")
            tasks.append(self._listening)
        return tasks

    def on_reload(self) -> None:
        """Applies the settings that a reload has given the process."""
        self._destinations.replace(self._process.destinations.values())
        self.engine.settle_store.keep_done = self._process.retention().done_s > 0
        for each in self.loops:
            if each.name in _WOKEN_BY_RELOAD:
                each.wake()

    def stop(self) -> None:
        """Starts no more jobs and releases the waiting ones. Open requests go on, and their outcomes are written."""
        self.loops.stop(exclude=_UNTIL_THE_END)
        for task in (self._listening, self._watching):
            if task is not None:
                task.cancel()
        self._stop_dispatching()

    def _stop_dispatching(self) -> None:
        self._intake.stop()
        if self.endpoints is not None:
            self.endpoints.dispatcher.stop(self._name)
            self.endpoints.dispatcher.release_slots()

    def close(self) -> None:
        """Removes this database from the dispatchers and slots that it shares with other databases."""
        self._stop_dispatching()
        self._process.scheduler.dispatcher.detach(self._name)
        if self.endpoints is not None:
            self.endpoints.dispatcher.close()

    async def drain(self, deadline_s: float) -> int:
        """Waits for the open requests until `deadline_s` (monotonic), then cuts off the rest; returns how many."""

        def left_s() -> float:
            return max(0.0, deadline_s - time.monotonic())

        # The claim under way may still bring jobs, which the dispatcher releases.
        if self._claiming is not None:
            await asyncio.wait([self._claiming], timeout=left_s())
            self._claiming.cancel()
        return sum([await each.drain(self._name, left_s()) for each in self._dispatchers])

    def abort(self) -> None:
        """Cuts off all open requests at once and releases their jobs."""
        for dispatcher in self._dispatchers:
            dispatcher.abort(self._name)

    def _renew_connections(self) -> None:
        for pool in (self.database, *self._process.directory.web_pools[self._name]):
            pool.recycle()
        self.listener.reconnect()
        self.loops.wake(LoopName.HEARTBEAT)
        self.on_connected()

    async def _claim(self) -> None:
        """Runs the claims, the heartbeat and the idle flag; then tells the fleet that this replica starts no jobs."""
        await asyncio.gather(*(each.run() for each in self.loops if each.name in _CLAIMING))
        # A failure is harmless here: this replica's row and the idle flag both expire by themselves.
        with contextlib.suppress(*DATABASE_ERRORS):
            await self.configured.leave_fleet()

    # The engine's `Host`, together with `heartbeat_state`

    def is_listening(self) -> bool:
        """Whether this replica currently receives NOTIFYs."""
        return self.listener.is_listening

    def unremovable_rows(self) -> float | None:
        """Returns the latest sample's number of dead rows that vacuum cannot remove."""
        return self.sampler.unremovable_rows

    async def list_unfinished(self, older_than_s: float) -> UnfinishedListing | None:
        """Lists unfinished jobs from the latest sample's position, if vacuum is blocked."""
        return await list_unfinished_since(self.database, self.sampler.watermark, older_than_s=older_than_s)

    def rules_out_stranded(self) -> bool:
        """Whether the latest full count shows that no lane is stranded."""
        return self.sampler.shared_count.rules_out_stranded()

    def on_read_only(self) -> None:
        """Starts looking for a writable server, because there may have been a switchover."""
        self._switchover.on_read_only()

    # The listener's `ListenerHandler`, together with `on_read_only`

    def on_commit(self) -> None:
        """Counts a producer's commit toward the load on the server's NOTIFY lock."""
        self.engine.idle_flag.on_commit(time.monotonic())

    def on_connected(self) -> None:
        """Catches up after a new connection, which may have missed a NOTIFY or lead to a different server."""
        self._report_gap()
        self.engine.on_missed_notify()
        self.loops.wake(LoopName.FLAG)

    def on_disconnected(self) -> None:
        """Updates the idle flag, which this replica must not keep raised while it receives no NOTIFY."""
        self.loops.wake(LoopName.FLAG)

    def on_notify(self, payload: str) -> None:
        """Wakes the replay loop, or passes the NOTIFY to the engine."""
        if payload == NotifyCommand.REPLAY:
            self.loops.wake(LoopName.REPLAY)
        else:
            self.engine.on_notify(payload)
