"""Serves one database for as long as it is in the list. No failure of the database terminates the replica.

The state machine in `relay.multidb.lifecycle` decides what happens next. `DatabaseRunner` performs the I/O of each
state, and passes the result back.
"""

import asyncio
import contextlib
import logging
import math
import time
from collections import Counter
from collections.abc import Awaitable, Iterator, Sequence
from typing import Literal, NamedTuple

from relay.config import Settings
from relay.config.sections import DatabaseSection
from relay.database.connection.errors import (
    DATABASE_ERRORS,
    LOGIN_ERRORS,
    UNAVAILABLE_ERRORS,
    is_too_many_connections,
    raise_if_cancelled,
    to_relay_error,
)
from relay.database.connection.pool import Database
from relay.database.schema.migration import SchemaComparison, compare_migrations, known_migrations
from relay.errors import RelayError, SchemaError
from relay.model.loop import LoopName
from relay.model.multidb import CachedFindings, SleepState
from relay.multidb.directory import read_identity
from relay.multidb.duplicate_check import DuplicateCheck
from relay.multidb.duplicates import database_oid
from relay.multidb.lifecycle import DUE_SOON_S, LATE_POLL_S, DatabaseLifecycle, UnservedReason, WorkCheckResult
from relay.multidb.server_limits import ServerPermits
from relay.multidb.spare_connections import ConnectionCounts, connection_reserve_error, is_exempt, server_full_advice
from relay.multidb.visit_schedule import needs_sync
from relay.runtime.multidb.joining import Joiner
from relay.runtime.multidb.visitor import Visitor, VisitOutcome, require_usable_schema
from relay.runtime.outbox import Outbox, outbox_pool
from relay.runtime.process import Process
from relay.runtime.registry import RegistryReconciler
from relay.runtime.shutdown import stop_outbox, try_briefly, write_last_reports
from relay.runtime.startup import STARTUP_TIMEOUT_S
from relay.tasks import race
from relay.telemetry import event
from relay.telemetry.counters import Counters, Gauge
from relay.telemetry.log import CURRENT_DATABASE
from relay.text.copy_advice import with_copy_warning

DatabaseStatus = Literal["connecting", "served", "unreachable", "unusable", "duplicate", "no_room", "leaving", "asleep"]

# How long maintenance alone may keep an `--until-idle` run alive. Maintenance also runs while jobs are being sent, and
# continues in later runs.
_MAX_MAINTENANCE_S = 10.0


class DatabaseOptions(NamedTuple):
    """The options that differ between single-database and multi-database mode; set by `relay.runtime.replica`."""

    counters: Counters
    #: Whether the replica updates the destination registry itself if the database has missed a `relay sync`.
    auto_sync: bool
    #: The settings that were already compared with the destination registry at startup, if any.
    compared_settings: Settings | None
    #: If true, logs "database_served" when the database opens, and logs waking and sleeping only at debug level.
    logs_as_listed: bool


class DatabaseRunner:
    """Runs one database of a replica. `outbox` is set while the database is awake.

    Any thread may read its properties.
    """

    def __init__(
        self,
        process: Process,
        section: DatabaseSection,
        options: DatabaseOptions,
        server: ServerPermits,
        duplicates: DuplicateCheck,
        joiner: Joiner,
    ) -> None:
        self.name, self.section, self.counters = section.name, section, options.counters
        self.outbox: Outbox | None = None
        #: The totals of `Outbox.counts` from this database's earlier awake periods.
        self.counts = Counter[str]()
        self.joined_s = time.monotonic()
        #: Set once the first connection attempt has ended, leaving the database awake, asleep or failed.
        self.first_try_done = asyncio.Event()
        self.lifecycle = DatabaseLifecycle(
            self.name,
            server,
            sleep_after_s=section.sleep_after_s or math.inf,
            visit_s=section.visit_s if section.sleeps else math.inf,
            grace_s=max(STARTUP_TIMEOUT_S, 2 * section.connect_timeout_s) if section.sleeps else 0.0,
            maintenance_s=_MAX_MAINTENANCE_S if process.until_idle else math.inf,
        )
        self._process, self._options, self._server, self._duplicates = process, options, server, duplicates
        self._visitor = Visitor(process, section)
        self._joiner = joiner
        self._compared_settings = options.compared_settings
        self._was_awake = self._was_asleep = False
        # The most recently reported failure: its category and its message.
        self._logged_failure: tuple[UnservedReason, str] | None = None
        #: The category and message of the latest failure, even if it is not logged yet; None after a success.
        self.failure: tuple[UnservedReason, str] | None = None
        # By loop name: why the loop's latest run could not finish its work, or None if it could.
        self._loop_failures: dict[str, str | None] = {}
        self._changed, self._stopped = asyncio.Event(), asyncio.Event()

    # State for health probes, metrics and the dashboard

    @property
    def status(self) -> DatabaseStatus:
        """The database's status: "served", "asleep", or the reason that it is not being served."""
        lifecycle, outbox = self.lifecycle, self.outbox
        if lifecycle.stopped:
            return "leaving"
        if outbox is None:
            return lifecycle.unserved_reason or ("asleep" if self._visitor.seen_s > -math.inf else "connecting")
        errors = {loop.database_error for loop in outbox.loops if loop.database_error is not None}
        schema = outbox.sampler.schema
        if errors & {"database_away", "login_refused"}:
            return "unreachable"
        return "unusable" if errors or (schema is not None and not schema.usable) else "served"

    @property
    def error(self) -> str | None:
        """The error that prevents opening the database, if any. None while a serverless database may be starting."""
        return logged[1] if (logged := self._logged_failure) else None

    @property
    def poll_age_s(self) -> float:
        """The seconds since the last poll for jobs. For a sleeping database, how long its next check is overdue."""
        outbox = self.outbox
        return max(
            0.0, time.monotonic() - max(self.lifecycle.checked_until_s, outbox.last_poll_s if outbox else -math.inf)
        )

    @property
    def sleep_state(self) -> SleepState:
        """Whether the database is asleep, and the times of its last and next check for work."""
        now_s, outbox = time.monotonic(), self.outbox
        seen_s = max(self._visitor.seen_s, outbox.last_poll_s if outbox else -math.inf)
        return SleepState(self.status == "asleep", now_s - seen_s, max(0.0, self.lifecycle.next_visit_at_s - now_s))

    @property
    def gauges(self) -> Sequence[Gauge]:
        """The latest gauge values that this replica has read from the database."""
        outbox = self.outbox
        return (outbox.sampler.gauges if outbox else ()) or self._visitor.gauges

    @property
    def is_read_only(self) -> bool | None:
        """Whether the last heartbeat or check for work found the database read-only by default; None if unknown."""
        from_heartbeat = outbox.configured.heartbeat.is_read_only if (outbox := self.outbox) else None
        return self._visitor.is_read_only if from_heartbeat is None else from_heartbeat

    @property
    def cached_findings(self) -> CachedFindings:
        """The cached diagnosis and sample of jobs, which the dashboard uses while the database sleeps."""
        identities, findings_cache = self._duplicates.identities, self._visitor.findings_cache
        if self.status == "duplicate" and self.name in identities.by_name:
            return CachedFindings(duplicate_of=identities.duplicate_of(self.name))
        return findings_cache.cached_findings if findings_cache else CachedFindings()

    # State for `--until-idle`

    @property
    def was_visited(self) -> bool:
        """Whether the first check of the database for work has ended, successfully or not."""
        return self._visitor.seen_s > -math.inf or self.first_try_done.is_set()

    @property
    def paused(self) -> Sequence[str]:
        """The destinations that were paused in this database at the last check for work."""
        return self._visitor.paused

    @property
    def incomplete_reason(self) -> str | None:
        """A message about a loop or a query capture that could not finish its work; None if all of them finished."""
        return next(
            (
                f"the {name} loop could not finish: {message}"
                for name, message in self._loop_failures.items()
                if message
            ),
            self._visitor.capture_failure,
        )

    @property
    def is_finished(self) -> bool:
        """Whether the database has no more work, or cannot be served."""
        return self.lifecycle.is_quiescent or (self.lifecycle.unserved_reason is not None and self.outbox is None)

    # External events

    def wake(self) -> None:
        """Handles a wake request: checks for jobs immediately, because an application has committed one."""
        if self.outbox is not None:
            self.outbox.wake()
        self.lifecycle.on_wake_request(time.monotonic())
        self.notify()

    def recheck(self) -> None:
        """Schedules another check because the last result may be stale; see `DatabaseLifecycle.recheck`."""
        self.lifecycle.recheck(time.monotonic())
        self.notify()

    def publish_findings(self) -> None:
        """Writes the replica's own problems to the database, by triggering a heartbeat or a check for work."""
        self._wake_heartbeat()
        if self.lifecycle.sleeps:
            self.recheck()

    def _wake_heartbeat(self) -> None:
        if self.outbox is not None:
            self.outbox.loops.wake(LoopName.HEARTBEAT)

    def notify(self) -> None:
        """Wakes `run`, so that it advances the state machine, for example once the database is allowed to connect."""
        self._changed.set()

    def stop(self, *, abort: bool = False) -> None:
        """Stops starting jobs. `run` returns once the requests in flight have ended; `abort` cancels them."""
        if self.outbox is not None:
            if abort:
                self.outbox.abort()
            self.outbox.stop()
        self.lifecycle.stop()
        self._stopped.set()
        self.notify()

    def _on_capacity(self) -> None:
        self.lifecycle.on_capacity()
        self.notify()

    # State handlers

    async def run(self) -> None:
        """Runs until `stop`."""
        CURRENT_DATABASE.set(self.name)
        self._process.scheduler.wake_callbacks[self.name] = self._on_capacity
        self._process.scheduler.hold_callbacks[self.name] = self._wake_heartbeat
        if self.lifecycle.sleeps:
            self._process.scheduler.permits[self.name] = self._server.awake
        try:
            while (state := self.lifecycle.advance(time.monotonic())) != "ended":
                if state == "visiting":
                    await self._try(self._visit())
                    if self._process.until_idle and self.lifecycle.state == "queued":
                        await self._try(self._process.outages_loaded.wait())
                elif state == "opening":
                    await self._open_and_serve()
                else:
                    await self._wait()
                if self.lifecycle.state in {"asleep", "refused"}:
                    self._report_state()
        finally:
            self._process.scheduler.forget(self.name)
            self.first_try_done.set()

    async def _wait(self) -> None:
        self._changed.clear()
        wait_s = self.lifecycle.wait_s(time.monotonic())
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(wait_s if wait_s < math.inf else None):
                await self._changed.wait()

    async def _visit(self) -> None:
        if not self.first_try_done.is_set():
            self._duplicates.expect(self.name)
        outcome = await self._visitor.visit()
        if await self._verify_identity(outcome.identity):
            self.lifecycle.on_visited(time.monotonic(), self._effective_work(outcome))

    async def _open_and_serve(self) -> None:
        with self._record_failures():
            async with contextlib.AsyncExitStack() as stack:
                await self._try(self._open(stack))
                if self.outbox is not None:
                    await self._serve(self.outbox)
        self.lifecycle.on_closed(time.monotonic())

    async def _open(self, stack: contextlib.AsyncExitStack) -> None:
        """Opens the pool and checks for work. If there is work, builds an outbox on the already connected pool."""
        database = await stack.enter_async_context(outbox_pool(self._process, self.section))
        schema = compare_migrations(list(await database.fetch("migrations", {})), known_migrations())
        require_usable_schema(schema, self.name)
        outcome = await self._visitor.check_work(database, waking=True)
        if not await self._verify_identity(outcome.identity):
            return
        if self.lifecycle.should_wake(time.monotonic(), self._effective_work(outcome)):
            stack.callback(self._duplicates.release, self.name)
            if await self._has_room(database, self._duplicates.identities.acquire(self.name)):
                self.outbox = await self._build(stack, database, schema, outcome)
                self.lifecycle.on_opened(time.monotonic())
        else:
            await self._cache_findings(database, outcome)

    async def _build(
        self, stack: contextlib.AsyncExitStack, database: Database, schema: SchemaComparison, outcome: VisitOutcome
    ) -> Outbox:
        process, built_with = self._process, self._process.settings
        outbox = Outbox(process, self.section, database, self.counters, on_reconnect=self.recheck)
        stack.callback(self._close_outbox, outbox)
        await outbox.prepare(schema)
        outbox.engine.scopes_keys = await self._joiner.join(self.section, database)
        await self._visitor.load_holds(database)
        missed_sync = self._has_missed_sync(outcome)
        reconciler = RegistryReconciler(
            process,
            database,
            self._visitor.subscriber,
            on_synced=lambda: outbox.loops.wake(LoopName.ROUTE),
            on_compared=outbox.set_unregistered,
            auto_sync=self._options.auto_sync,
            compared_settings=None if missed_sync else self._compared_settings,
        )
        if missed_sync:
            await reconciler.step()  # sync the registry before the first claim
        else:
            # A replica that has started must not miss events. The loop retries if the registry cannot be written now.
            with contextlib.suppress(*DATABASE_ERRORS):
                await self._visitor.subscriber.apply(database)
            raise_if_cancelled()
        outbox.loops.add(LoopName.REGISTRY, reconciler.step)
        if process.settings is not built_with:
            outbox.on_reload()
        self._compared_settings, self._was_awake = process.settings, True
        return outbox

    async def _serve(self, outbox: Outbox) -> None:
        lifecycle, process = self.lifecycle, self._process
        tasks = outbox.start(woken=lifecycle.sleeps)
        self._report_state()
        try:
            await self._try(self._watch(outbox))
            lifecycle.checked_until_s = max(lifecycle.checked_until_s, outbox.last_poll_s)
            outbox.stop()
            if not lifecycle.stopped:
                # Unlike a shutdown, going to sleep lets requests in flight take up to a full lease to finish.
                await self._try(outbox.drain(time.monotonic() + process.settings.replica.lease_s))
        finally:
            await stop_outbox(process, outbox, tasks)
            self._loop_failures |= outbox.incomplete_loops()
        if lifecycle.needs_final_check:
            await self._try(self._run_final_check(outbox))
        if lifecycle.state == "draining":
            await asyncio.gather(
                write_last_reports(outbox, until_idle=process.until_idle),
                try_briefly(self._visitor.read_capture_failure(outbox.database)),
            )

    async def _watch(self, outbox: Outbox) -> None:
        lifecycle = self.lifecycle
        while lifecycle.state == "awake":
            if lifecycle.needs_identity(time.monotonic()):
                await self._identify(outbox.database)
            elif lifecycle.sleeps:
                await asyncio.sleep(lifecycle.wait_s(time.monotonic()))
                if lifecycle.state == "awake" and lifecycle.check(time.monotonic(), outbox.load()):
                    outcome = await self._visitor.check_work(outbox.database)
                    if lifecycle.on_checked(time.monotonic(), outcome.work, outbox.load()):
                        outbox.poll_now()
            else:
                await self._wait()

    async def _identify(self, database: Database) -> None:
        try:
            identity = await read_identity(database)
        except DATABASE_ERRORS:
            raise_if_cancelled()
            self.lifecycle.on_identity_failed(time.monotonic())
            return
        previous = self._duplicates.identities.by_name[self.name]
        if await self._verify_identity(identity) and database_oid(identity) != database_oid(previous):
            advice = with_copy_warning("follow docs/operate/backup.md if it was restored from a backup")
            event(logging.WARNING, "database_replaced", advice=advice)
            self._fail(None)

    async def _run_final_check(self, outbox: Outbox) -> None:
        """Runs the final check for work before the database sleeps, after the last outcome is written.

        Health reports and gauges are written first, because writing them may insert an event, which is a new job that
        the check must see.
        """
        await outbox.configured.heartbeat.report_health()
        await outbox.configured.heartbeat.save_state(until_idle=self._process.until_idle)
        await outbox.sampler.force_sample()
        await self._visitor.read_capture_failure(outbox.database)
        self.lifecycle.begin_work_check(time.monotonic())
        outcome = await self._visitor.check_work(outbox.database)
        self.lifecycle.on_drained(time.monotonic(), outcome.work)
        await self._cache_findings(outbox.database, outcome)
        self._report_asleep()

    async def _cache_findings(self, database: Database, outcome: VisitOutcome) -> None:
        """Caches the diagnosis before sleep, unless this database will wake soon or another is waiting to wake."""
        if (findings_cache := self._visitor.findings_cache) is None:
            return
        if outcome.work.due_in_s <= DUE_SOON_S or self._server.awake.has_waiters(time.monotonic()):
            findings_cache.invalidate()
        elif await findings_cache.sample(database):
            await findings_cache.read(database)

    def _close_outbox(self, outbox: Outbox) -> None:
        self.outbox, self.counts = None, self.counts + outbox.counts()
        outbox.close()

    # Conditions for waking the database

    def _effective_work(self, outcome: VisitOutcome) -> WorkCheckResult:
        # Row-level security may hide every job from the query that checks for work. Wake the database once, because
        # only `Outbox.prepare` detects that problem.
        unchecked = outcome.details is not None and outcome.details.has_row_security and not self._was_awake
        must_wake = unchecked or self._visitor.subscriber.has_work or self._has_missed_sync(outcome)
        return outcome.work._replace(due_in_s=0.0) if must_wake else outcome.work

    def _has_missed_sync(self, outcome: VisitOutcome) -> bool:
        process = self._process
        if not self._options.auto_sync or outcome.details is None:
            return self._options.auto_sync
        return needs_sync(
            outcome.details,
            list(process.destinations.values()),
            endpoints=process.endpoint_policy is not None,
            generation=process.settings.registry.generation,
        )

    async def _verify_identity(self, identity: str | None) -> bool:
        if identity is None or (duplicate_of := await self._duplicates.find_duplicate(self.name, identity)) is None:
            return True
        if self._duplicates.identities.precedes(duplicate_of, self.name):
            self._fail(
                "duplicate",
                f"it is the same database as {duplicate_of}, which is already served; remove one of the two names",
            )
        else:
            self._fail(None)  # the other name is about to disconnect
        return False

    async def _has_room(self, database: Database, databases: int) -> bool:
        """Whether the server has enough free connections for this database. If not, records a "no_room" failure."""
        section, process = self.section, self._process
        if is_exempt(databases, section.connection_reserve):
            return True
        [row] = await database.fetch("connection_counts", {"name": process.connection_name})
        per_database, reserve = 1 + process.settings.replica.notify, section.connection_reserve
        if message := connection_reserve_error(
            row.into(ConnectionCounts),
            databases=databases,
            per_database=per_database,
            reserve=reserve,
            sleeps=section.sleeps,
        ):
            self._fail("no_room", message)
        return message is None

    # Failure handling and logging

    async def _try(self, work: Awaitable[object]) -> None:
        """Awaits `work` and records any failure. Cancels it on `stop`, or if it is slow and blocks other databases."""
        working, _ = await race(work, self._wait_for_stop_or_timeout())
        if not working.cancelled():
            with self._record_failures():
                working.result()

    async def _wait_for_stop_or_timeout(self) -> None:
        while self.lifecycle.state in {"visiting", "opening"}:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(LATE_POLL_S):
                    await self._stopped.wait()
            if self._stopped.is_set() or self.lifecycle.should_abandon_check(time.monotonic()):
                return
        await self._stopped.wait()

    @contextlib.contextmanager
    def _record_failures(self) -> Iterator[None]:
        try:
            yield
        except (RelayError, *DATABASE_ERRORS) as error:
            raise_if_cancelled()
            try:
                converted: Exception = to_relay_error(error)
            except DATABASE_ERRORS:
                converted = error
            is_unavailable = isinstance(error, UNAVAILABLE_ERRORS) and not isinstance(error, LOGIN_ERRORS)
            message = " ".join(str(converted).split())
            if is_too_many_connections(converted):
                self._fail(
                    "no_room",
                    f"{message}: {server_full_advice(sleeps=self.section.sleeps)}",
                    may_be_starting=is_unavailable,
                )
            else:
                self._fail(
                    "unusable" if isinstance(converted, SchemaError) else "unreachable",
                    message,
                    may_be_starting=is_unavailable,
                )
        except Exception as bug:  # noqa: BLE001 - a bug triggered by one database must not stop the others
            event(logging.ERROR, "loop_crashed", loop=LoopName.DATABASES.value, exc_info=bug)
            self._fail(None)

    def _fail(self, reason: UnservedReason | None, message: str = "", *, may_be_starting: bool = False) -> None:
        self.lifecycle.fail(time.monotonic(), reason, self._process.rng.random(), may_be_starting=may_be_starting)
        self._duplicates.cancel_expected(self.name)
        self._process.scheduler.set_waitlists(self.name, {})
        self.failure = (reason, message) if reason else self.failure
        if reason is None or reason != self.lifecycle.unserved_reason:
            return
        # The messages of "unreachable" and "no_room" vary between attempts, so log only the first failure.
        is_repeat = (
            self._logged_failure is not None
            and self._logged_failure[0] == reason
            and reason in {"unreachable", "no_room"}
        )
        if not (is_repeat or self._logged_failure == (reason, message)):
            event(logging.ERROR, "database_unserved", state=reason, why=message)
        self._logged_failure = reason, message

    def _report_state(self) -> None:
        """Logs that the database is served, awake or asleep if that has changed, and sets `first_try_done`."""
        lifecycle = self.lifecycle
        if not (lifecycle.stopped or lifecycle.state == "refused"):
            if self._logged_failure is not None or (self._options.logs_as_listed and not lifecycle.sleeps):
                event(logging.INFO, "database_served")
            self._logged_failure = self.failure = None
            if self.outbox is not None and lifecycle.sleeps:
                event(logging.DEBUG if self._options.logs_as_listed else logging.INFO, "database_awake")
            elif self.outbox is None and not self._was_asleep:
                self._report_asleep()
        self.first_try_done.set()

    def _report_asleep(self) -> None:
        self._was_asleep = True
        in_s = round(self.sleep_state.next_visit_s, 1)
        event(logging.DEBUG if self._options.logs_as_listed else logging.INFO, "database_asleep", next_visit_s=in_s)
