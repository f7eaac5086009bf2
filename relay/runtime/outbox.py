"""The per-database part of a replica: the delivery engine, its features and maintenance loops, and their lifecycle."""

import asyncio
import contextlib
import math
import time
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from typing import Any

from relay.captures.refreshing import CaptureLoop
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
from relay.tasks import cancel
from relay.telemetry.counters import Counters
from relay.telemetry.log import redact_credentials
from relay.timers.firing import TimerLoop

# A stopping replica removes itself from the list of live replicas once these loops have ended.
_CLAIM_LOOPS = (LoopName.CLAIM, LoopName.ENDPOINT_CLAIM, LoopName.HEARTBEAT, LoopName.FLAG)
# These loops keep running during shutdown, because attempts in progress need them.
_DRAIN_LOOPS = (LoopName.LOAD, LoopName.RECHECK, LoopName.SETTLE, LoopName.RENEW)
# These loops read the configuration on each step but may sleep for a long time, so a reload wakes them.
_WOKEN_BY_RELOAD = (
    LoopName.HEARTBEAT,
    LoopName.UNPARK,
    LoopName.RECLAIM,
    LoopName.REPAIR,
    LoopName.SCAN,
    LoopName.RETAIN,
    LoopName.SAMPLE,
    LoopName.REGISTRY,
)
# Deliveries are delayed while any of these loops is overdue.
_DELIVERY_LOOPS = (LoopName.CLAIM, LoopName.LOAD, LoopName.SETTLE, LoopName.ENDPOINT_CLAIM, LoopName.ENDPOINT_POLL)
# Deliveries are delayed while any of these loops fails. A failure is reported only after `_REPORT_FAILURE_AFTER_S`,
# which outlasts a transient conflict or a dropped connection.
_NEEDED = (*_DELIVERY_LOOPS, LoopName.POLL, LoopName.RECHECK, LoopName.RENEW, LoopName.RECLAIM)
_REPORT_FAILURE_AFTER_S = 5.0
# A maintenance loop has nothing more to do for now if the pause before its next step is at least this fraction of
# `retention.sweep_s`, or at least `_DONE_WAIT_S`.
_DONE_WAIT_FRACTION, _DONE_WAIT_S = 0.75, 3.75


def outbox_pool(process: Process, section: DatabaseSection) -> Database:
    """Returns the pool that an outbox needs. It connects when its context is entered."""
    # The loops retry a failed statement and log the outage, so claims need not pay for a check of the connection.
    return create_pool(
        section,
        process.connection_name,
        on_warning=process.report_lost_event,
        prefer_single=True,
        check_last_used=False,
    )


class Outbox:
    """The engine, listener and background loops that serve one awake database.

    The caller enters the `database` context, and then calls `prepare`, `start`, `stop`, `drain` and `close` in that
    order. `counters` outlives the outbox. `on_reconnect` is called after each new connection that may have reached a
    different server.
    """

    def __init__(
        self,
        process: Process,
        section: DatabaseSection,
        database: Database,
        counters: Counters,
        *,
        on_reconnect: Callable[[], None],
    ) -> None:
        self._name = section.name
        self._on_reconnect = on_reconnect
        self._process = process
        self._findings = ReplicaFindings()
        self._unregistered: Mapping[str, Sequence[str]] = {}
        self._missing_topics: Mapping[str, float] = {}
        # Use a copy of the destinations. The process's own object would keep this outbox's change callbacks after the
        # outbox is closed.
        self._destinations = ServedDestinations(process.destinations.values())
        self._counters = counters
        counters.add_destinations(self._destinations)
        self._destinations.watch(counters.add_destinations)
        self.database = database
        self._switchover = SwitchoverWatcher(section, reconnect=self._renew_connections, rng=process.rng)
        self.engine: Engine = Engine(
            process.context,
            database,
            self._destinations,
            host=self,
            database_name=section.name,
            counters=counters,
            can_sleep=section.sleeps,
        )
        engine, self.loops = self.engine, self.engine.loops
        #: Samples the gauges that need a query, and checks the schema version and the clock offset.
        self.sampler: Sampler = Sampler(
            database,
            counters,
            locked_by=process.locked_by,
            clock=engine.clock,
            every_s=lambda: 2 * process.retention().sweep_s,
            rng=process.rng,
            incidents=IncidentTracker(database, section.name, lambda: process.settings),
        )
        discards = DiscardStore(database, on_discarded=engine.on_discarded)
        self._port = DatabaseDispatcherPort(process.scheduler, section.name, wake=engine.wake)
        self.configured = self._add_configured(discards, sleeps=section.sleeps)
        self.endpoints = self._add_endpoints(discards)
        self._add_maintenance(discards)
        self._captures = CaptureLoop(
            database,
            section,
            has_captures=partial(self.configured.heartbeat.has_work_for, LoopName.CAPTURES),
            wake=partial(self.loops.wake, LoopName.CAPTURES),
            on_jobs=partial(engine.on_notify, NotifyCommand.POLL),
        )
        self.loops.add(LoopName.CAPTURES, self._captures.step)
        self.listener: Listener = Listener(
            section.current_listen_dsn,
            # If databases sleep, connections per server are limited, so the NOTIFY self-test uses the existing pool.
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

        def check_superseded(job: Job, destination: Destination) -> None:
            superseder.put(job, destination)
            self.loops.wake(LoopName.SUPERSEDE)

        group = ConfiguredGroup(
            self.engine,
            dispatcher,
            self._port,
            send=process.senders.configured.send,
            check_superseded=check_superseded,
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
        """Adds the database maintenance loops. Any replica may do this work on behalf of all replicas."""
        process, database, loops = self._process, self.database, self.loops
        discarder = Discarder(
            discards,
            self._destinations,
            process.retention,
            rng=process.rng,
            has_only_scheduled=self.sampler.shared_count.has_only_scheduled,
        )
        pruner = Pruner(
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
        loops.add(LoopName.RETAIN, pruner.step)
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
        """Records the configured topics that are not registered in the database, for the heartbeat to publish."""
        self._unregistered, self._missing_topics = topics, missing_for_s

    def heartbeat_state(self) -> dict[str, object]:
        """Returns what the heartbeat publishes: this replica's problems, unregistered topics and any proxy failure."""
        state: dict[str, object] = {}
        if proxy_error := self._process.senders.proxy_error():
            state[ALL_ENDPOINTS] = {"proxy": f"{proxy_error.why}; {proxy_error.remedy}"}
        reason = self.endpoints.cache.unusable_reason if self.endpoints else None
        self._findings.record(
            "endpoints_unusable", reason and f"some endpoints cannot be used, for example {reason}", time.time()
        )
        self._findings.record("replica_failing", next(self._failing_loops(), None), time.time())
        findings = [*self._process.findings.to_json(), *self._findings.to_json()]
        parts = {"findings": findings, "unregistered": self._unregistered, "missing_topics": self._missing_topics}
        if replica_state := {key: value for key, value in parts.items() if value}:
            state[REPLICA_KEY] = replica_state
        return state

    def _failing_loops(self) -> Iterator[str]:
        for loop in self.loops:
            if loop.name in _NEEDED and loop.failure and time.monotonic() - loop.failure[0] >= _REPORT_FAILURE_AFTER_S:
                yield f"the {loop.name} loop keeps failing ({redact_credentials(loop.failure[1])})"

    @property
    def last_poll_s(self) -> float:
        """When the last poll succeeded or, if earlier, when claiming or saving outcomes became overdue (monotonic)."""
        overdue_s = max(loop.success_overdue_s for loop in self.loops if loop.name in _DELIVERY_LOOPS)
        return min(self.loops[LoopName.POLL].last_success_s, time.monotonic() - overdue_s)

    def load(self) -> DatabaseLoad:
        """Returns the current activity, which decides whether the database may sleep or must make way for another."""
        engine, scheduler = self.engine, self._process.scheduler
        has_jobs = engine.leases.count > 0 or not engine.settler.is_empty
        has_error = any(each.database_error is not None for each in self.loops)
        done_s = min(_DONE_WAIT_S, _DONE_WAIT_FRACTION * self._process.retention().sweep_s)
        # Stay awake longer while outcomes cannot be written: closing the outbox would lose them, and their jobs would
        # be sent twice. Limit the extension to one lease, because a forgotten transaction may hold a lock for hours,
        # and other databases must not wait that long.
        extension_s = engine.context.replica.lease_s if engine.settler.is_stalled else 0.0
        return DatabaseLoad(
            has_jobs=has_jobs or (not has_error and engine.retries.is_busy),
            settled_s=self._counters.last_settle_s,
            last_progress_s=max(each.last_progress_s for each in (self._port, self.endpoints) if each is not None),
            has_blocked_destination=lambda: bool(scheduler.blocked_destinations(self._name, retry=True)),
            has_waiting=lambda: scheduler.has_waiting(self._name),
            maintenance_done=has_error
            or all(each.planned_wait_s >= done_s for each in self.loops if each.name in wake_delays.MAINTENANCE_LOOPS),
            extension_s=math.inf if has_error and has_jobs else extension_s,
        )

    def incomplete_loops(self) -> dict[str, str | None]:
        """After `stop`, maps each loop that ran to the reason that it could not finish its work, or to None."""
        reasons = {
            loop.name: reason
            for loop in self.loops
            if (reason := loop.failure_reason) or loop.last_success_s > -math.inf
        }
        if not self.engine.settler.is_empty:
            reasons[LoopName.SETTLE] = reasons.get(LoopName.SETTLE) or "some delivery outcomes were not recorded"
        return reasons

    def counts(self) -> Counter[str]:
        """Returns the counts of lost leases, repaired lanes and LISTEN failures, which `Counters` does not track."""
        return Counter(
            leases_lost=self.engine.leases.lost_count,
            lanes_healed=self.engine.sweeper.repaired_count,
            listen_failures=self.listener.failures,
        )

    def wake(self) -> None:
        """Handles a wake request by polling for jobs, unless the listener is connected and will receive the NOTIFY."""
        if not self.listener.is_listening:
            self.engine.on_missed_notify()

    def poll_now(self) -> None:
        """Runs the pollers and the loops that make jobs due immediately, because a check has found due work."""
        self.engine.on_missed_notify()
        self.loops.wake(LoopName.REPLAY)
        self.loops.wake(LoopName.UNPARK)
        self.loops.wake(LoopName.CAPTURES)

    async def prepare(self, schema: SchemaComparison) -> None:
        """Raises an error if the database has a fatal schema problem, and otherwise reads the database's clock."""
        await raise_on_fatal_problems(schema, self.database)
        # The query above left an open connection in the pool, so connecting does not inflate the measured round trip.
        await self.engine.clock.synchronize(self.database)

    def start(self, *, woken: bool = False) -> list[asyncio.Task[None]]:
        """Starts the loops and the listener. Returns their tasks, which the caller cancels after `drain`.

        If `woken` is true, the database has just woken, and maintenance and the listener start after a delay.
        """
        group = self._process.group
        tasks = self.loops.start(group, exclude=_CLAIM_LOOPS, after_s=wake_delays.LOOP_DELAYS_S if woken else None)
        self._claiming = group.create_task(self._claim(), name="claim")
        self._watching = group.create_task(self._switchover.run(), name="switchover")
        tasks += [self._claiming, self._watching]
        if self._process.settings.replica.notify:
            after_s = wake_delays.LISTEN_DELAY_S if woken else 0.0
            self._listening = group.create_task(self.listener.run(after_s), name="listen")
            tasks.append(self._listening)
        return tasks

    def on_reload(self) -> None:
        """Applies the process's current settings after a configuration reload."""
        self._destinations.replace(self._process.destinations.values())
        self.engine.settle_store.keep_done = self._process.retention().done_s > 0
        for loop in self.loops:
            if loop.name in _WOKEN_BY_RELOAD:
                loop.wake()

    def stop(self) -> None:
        """Stops starting jobs and releases queued jobs. Requests in flight finish, and their outcomes are written."""
        self.loops.stop(exclude=_DRAIN_LOOPS)
        self._captures.stop()
        for task in (self._listening, self._watching):
            if task is not None:
                task.cancel()
        self._stop_dispatching()

    def _stop_dispatching(self) -> None:
        self._port.stop()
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
        """Waits for requests in flight until `deadline_s` (monotonic). Aborts the rest and returns their number."""

        def left_s() -> float:
            return max(0.0, deadline_s - time.monotonic())

        # Wait for a claim in progress, because the dispatcher must release any jobs that it returns.
        if self._claiming is not None:
            await asyncio.wait([self._claiming], timeout=left_s())
            self._claiming.cancel()
        aborted = sum([await dispatcher.drain(self._name, left_s()) for dispatcher in self._dispatchers])
        # Let batches finish, or a slow query would never progress in a database that must make way for others.
        if batches := self._captures.stop():
            await asyncio.wait(batches, timeout=left_s())
            await cancel(batches)
        return aborted

    def abort(self) -> None:
        """Aborts all requests in flight immediately and releases their jobs."""
        for dispatcher in self._dispatchers:
            dispatcher.abort(self._name)
        for batch in self._captures.stop():
            batch.cancel()

    def _renew_connections(self) -> None:
        for pool in (self.database, *self._process.directory.web_pools[self._name]):
            pool.recycle()
        self.listener.reconnect()
        self.loops.wake(LoopName.HEARTBEAT)
        self.on_connected()

    async def _claim(self) -> None:
        """Runs the loops in `_CLAIM_LOOPS` until they stop, then deregisters this replica."""
        await asyncio.gather(*(loop.run() for loop in self.loops if loop.name in _CLAIM_LOOPS))
        # A failure is harmless: this replica's row expires automatically, as does the flag that requests NOTIFYs.
        with contextlib.suppress(*DATABASE_ERRORS):
            await self.configured.leave_fleet()

    # Implementation of the engine's `Host` protocol (`heartbeat_state` is above)

    def is_listening(self) -> bool:
        """Whether this replica currently receives NOTIFYs."""
        return self.listener.is_listening

    def unremovable_rows(self) -> float | None:
        """Returns the latest sample's number of dead rows that vacuum cannot remove."""
        return self.sampler.unremovable_rows

    async def list_unfinished(self, older_than_s: float) -> UnfinishedListing | None:
        """Lists unfinished jobs if vacuum is blocked. Starts at the sampler's saved position, to skip dead tuples."""
        return await list_unfinished_since(self.database, self.sampler.watermark, older_than_s=older_than_s)

    def rules_out_stranded(self) -> bool:
        """Whether the latest count of the whole backlog found no job that is blocked with no job ahead of it."""
        return self.sampler.shared_count.rules_out_stranded()

    def on_rejoined(self) -> None:
        """Checks the registry, because a test cleaner that deleted this replica's row may have emptied it too."""
        self.loops.wake(LoopName.REGISTRY)

    def on_read_only(self) -> None:
        """Starts looking for a writable server, because there may have been a switchover."""
        self._switchover.on_read_only()

    # Implementation of the `ListenerHandler` protocol (`on_read_only` is above)

    def on_commit(self) -> None:
        """Records a producer's commit, to estimate the load on PostgreSQL's server-wide NOTIFY lock."""
        self.engine.idle_flag.on_commit(time.monotonic())

    def on_connected(self) -> None:
        """Polls and rechecks the database after reconnecting: a NOTIFY may have been missed, or the server changed."""
        self._on_reconnect()
        self.engine.on_missed_notify()
        self.loops.wake(LoopName.FLAG)

    def on_disconnected(self) -> None:
        """Updates the flag that makes producers send NOTIFY, because it should not stay set while nothing listens."""
        self.loops.wake(LoopName.FLAG)

    def on_notify(self, payload: str) -> None:
        """Wakes the replay loop, or passes the NOTIFY to the engine."""
        if payload == NotifyCommand.REPLAY:
            self.loops.wake(LoopName.REPLAY)
        else:
            self.engine.on_notify(payload)
