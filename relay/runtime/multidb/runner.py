"""One database, from when it joins the list until it has left. Nothing that goes wrong with it ends the replica.

`relay.multidb.lifecycle` decides what comes next. This class does the I/O of each state, and reports the
result.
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
from relay.runtime.multidb.visitor import Visitor, VisitOutcome, require_usable_schema
from relay.runtime.outbox import Outbox, outbox_pool
from relay.runtime.process import Process
from relay.runtime.registry import RegistryReconciler
from relay.runtime.shutdown import stop_outbox, write_last_reports
from relay.runtime.startup import STARTUP_TIMEOUT_S
from relay.tasks import race
from relay.telemetry import event
from relay.telemetry.counters import Counters, Gauge
from relay.telemetry.log import CURRENT_DATABASE
from relay.text.copy_advice import with_copy_warning

DatabaseStatus = Literal["connecting", "served", "unreachable", "unusable", "duplicate", "no_room", "leaving", "asleep"]

# How long maintenance may keep `--until-idle` from ending. It also goes on while jobs are sent, and in later runs.
_MAINTENANCE_S = 10.0


class DatabaseOptions(NamedTuple):
    """What differs between a single database and one of several; `relay.runtime.replica` decides it."""

    counters: Counters
    #: Whether the replica syncs a registry that `relay sync` has missed.
    auto_sync: bool
    #: The settings with which the registry has been compared already.
    compared_settings: Settings | None
    #: Whether the log says when the database is served, and has its waking and falling asleep only at the level debug.
    logs_as_listed: bool


class DatabaseRunner:
    """One database of a replica. It has an `outbox` whenever the database can be used and has work.

    Any thread may read its properties.
    """

    def __init__(
        self,
        process: Process,
        section: DatabaseSection,
        terms: DatabaseOptions,
        server: ServerPermits,
        duplicates: DuplicateCheck,
    ) -> None:
        self.name, self.section, self.counters = section.name, section, terms.counters
        self.outbox: Outbox | None = None
        #: The counters of the outboxes that have ended; see `Outbox.counts`.
        self.counts = Counter[str]()
        self.joined_s = time.monotonic()
        #: Set once the first try has ended: the database is awake, asleep or refused.
        self.first_try_done = asyncio.Event()
        self.lifecycle = DatabaseLifecycle(
            self.name,
            server,
            sleep_after_s=section.sleep_after_s or math.inf,
            visit_s=section.visit_s if section.sleeps else math.inf,
            grace_s=max(STARTUP_TIMEOUT_S, 2 * section.connect_timeout_s) if section.sleeps else 0.0,
            maintenance_s=_MAINTENANCE_S if process.until_idle else math.inf,
        )
        self._process, self._terms, self._server, self._duplicates = process, terms, server, duplicates
        self._visitor = Visitor(process, section)
        self._compared = terms.compared_settings
        self._was_awake = self._was_asleep = False
        # The refusal that the log has shown last, and its reason.
        self._logged: tuple[UnservedReason, str] | None = None
        #: Why the last try has failed, even if the log does not show it yet; None after a success.
        self.failure: tuple[UnservedReason, str] | None = None
        # Why each loop could not do its work, or None, as of the last time that the loop ran.
        self._undone: dict[str, str | None] = {}
        self._changed, self._stopped = asyncio.Event(), asyncio.Event()

    # What health, metrics and the dashboard read

    @property
    def status(self) -> DatabaseStatus:
        """Whether the database is served, and otherwise why not."""
        machine, outbox = self.lifecycle, self.outbox
        if machine.stopped:
            return "leaving"
        if outbox is None:
            return machine.unserved_reason or ("asleep" if self._visitor.seen_s > -math.inf else "connecting")
        faults = {each.database_error for each in outbox.loops if each.database_error is not None}
        schema = outbox.sampler.schema
        if faults & {"database_away", "login_refused"}:
            return "unreachable"
        return "unusable" if faults or (schema is not None and not schema.usable) else "served"

    @property
    def error(self) -> str | None:
        """Why the database cannot be opened; None while a serverless host may still be starting it."""
        return logged[1] if (logged := self._logged) else None

    @property
    def poll_age_s(self) -> float:
        """The seconds since the replica last looked for jobs that it could claim, or since a visit was due."""
        outbox = self.outbox
        return max(
            0.0, time.monotonic() - max(self.lifecycle.checked_until_s, outbox.last_poll_s if outbox else -math.inf)
        )

    @property
    def sleep_state(self) -> SleepState:
        """Whether the database sleeps, when it was last visited, and when the next visit is due."""
        now_s, outbox = time.monotonic(), self.outbox
        seen_s = max(self._visitor.seen_s, outbox.last_poll_s if outbox else -math.inf)
        return SleepState(self.status == "asleep", now_s - seen_s, max(0.0, self.lifecycle.next_visit_at_s - now_s))

    @property
    def gauges(self) -> Sequence[Gauge]:
        """The latest sample that this replica has read."""
        outbox = self.outbox
        return (outbox.sampler.gauges if outbox else ()) or self._visitor.gauges

    @property
    def cached_findings(self) -> CachedFindings:
        """The findings and sampled jobs of the last visit, which the dashboard shows while the database sleeps."""
        identities, findings_cache = self._duplicates.identities, self._visitor.findings_cache
        if self.status == "duplicate" and self.name in identities.by_name:
            return CachedFindings(duplicate_of=identities.duplicate_of(self.name))
        return findings_cache.cached_findings if findings_cache else CachedFindings()

    # What `--until-idle` reads

    @property
    def was_visited(self) -> bool:
        """Whether the first visit to the database has ended, with or without an answer."""
        return self._visitor.seen_s > -math.inf or self.first_try_done.is_set()

    @property
    def paused(self) -> Sequence[str]:
        """The destinations that were paused in it at the last visit."""
        return self._visitor.paused

    @property
    def incomplete_reason(self) -> str | None:
        """Which loop could not do its work when it last ran, and why; None if all could."""
        return next((f"the {name} loop could not finish: {why}" for name, why in self._undone.items() if why), None)

    @property
    def is_finished(self) -> bool:
        """Whether the database has no more work, or cannot be served."""
        return self.lifecycle.is_quiescent or (self.lifecycle.unserved_reason is not None and self.outbox is None)

    # Events from outside

    def wake(self) -> None:
        """Looks for jobs at once, since an application has committed one."""
        if self.outbox is not None:
            self.outbox.wake()
        self.lifecycle.on_wake_request(time.monotonic())
        self.notify()

    def recheck(self) -> None:
        """Has the database checked again, because its last answer may be outdated; see `DatabaseLifecycle.recheck`."""
        self.lifecycle.recheck(time.monotonic())
        self.notify()

    def publish_findings(self) -> None:
        """Tells the database at once that the replica's own findings have changed."""
        self._beat()
        if self.lifecycle.sleeps:
            self.recheck()

    def _beat(self) -> None:
        if self.outbox is not None:
            self.outbox.loops.wake(LoopName.HEARTBEAT)

    def notify(self) -> None:
        """Wakes `run`, so that it advances the state machine, for example after the database was given a permit."""
        self._changed.set()

    def stop(self, *, abort: bool = False) -> None:
        """Starts no more jobs, and ends `run` once the open requests have ended or are `abort`."""
        if self.outbox is not None:
            if abort:
                self.outbox.abort()
            self.outbox.stop()
        self.lifecycle.stop()
        self._stopped.set()
        self.notify()

    def _on_call(self) -> None:
        self.lifecycle.on_capacity()
        self.notify()

    # The states

    async def run(self) -> None:
        """Runs until `stop`."""
        CURRENT_DATABASE.set(self.name)
        self._process.scheduler.wake_callbacks[self.name] = self._on_call
        self._process.scheduler.hold_callbacks[self.name] = self._beat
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
        answer = await self._visitor.visit()
        if await self._has_right_name(answer.identity):
            self.lifecycle.on_visited(time.monotonic(), self._work(answer))

    async def _open_and_serve(self) -> None:
        with self._failures_recorded():
            async with contextlib.AsyncExitStack() as stack:
                await self._try(self._open(stack))
                if self.outbox is not None:
                    await self._serve(self.outbox)
        self.lifecycle.on_closed(time.monotonic())

    async def _open(self, stack: contextlib.AsyncExitStack) -> None:
        """Opens the pool and asks for work. If there is any, builds an outbox whose first claim uses the connection."""
        database = await stack.enter_async_context(outbox_pool(self._process, self.section))
        schema = compare_migrations(list(await database.fetch("migrations", {})), known_migrations())
        require_usable_schema(schema, self.name)
        answer = await self._visitor.check_work(database, waking=True)
        if not await self._has_right_name(answer.identity):
            return
        if self.lifecycle.should_wake(time.monotonic(), self._work(answer)):
            stack.callback(self._duplicates.release, self.name)
            if await self._has_room(database, self._duplicates.identities.acquire(self.name)):
                self.outbox = await self._build(stack, database, schema, answer)
                self.lifecycle.on_opened(time.monotonic())
        else:
            await self._cache_findings(database, answer)

    async def _build(
        self, stack: contextlib.AsyncExitStack, database: Database, schema: SchemaComparison, answer: VisitOutcome
    ) -> Outbox:
        process, built_with = self._process, self._process.settings
        outbox = Outbox(process, self.section, database, self.counters, on_reconnect=self.recheck)
        stack.callback(self._forget, outbox)
        await outbox.prepare(schema)
        await self._visitor.load_holds(database)
        lacks = self._lacks_sync(answer)
        keeper = RegistryReconciler(
            process,
            database,
            on_synced=lambda: outbox.loops.wake(LoopName.ROUTE),
            on_compared=outbox.set_unregistered,
            auto_sync=self._terms.auto_sync,
            compared_settings=None if lacks else self._compared,
        )
        if lacks:
            await keeper.step()  # before the first claim
        outbox.loops.add(LoopName.REGISTRY, keeper.step)
        if process.settings is not built_with:
            outbox.on_reload()
        self._compared, self._was_awake = process.settings, True
        return outbox

    async def _serve(self, outbox: Outbox) -> None:
        machine, process = self.lifecycle, self._process
        tasks = outbox.start(woken=machine.sleeps)
        self._report_state()
        try:
            await self._try(self._watch(outbox))
            machine.checked_until_s = max(machine.checked_until_s, outbox.last_poll_s)
            outbox.stop()
            if not machine.stopped:
                # Unlike a stop, the end of a turn cuts off no request.
                await self._try(outbox.drain(time.monotonic() + process.settings.replica.lease_s))
        finally:
            await stop_outbox(process, outbox, tasks)
            self._undone |= outbox.incomplete_loops()
        if machine.needs_final_check:
            await self._try(self._ask_again(outbox))
        if machine.state == "draining":
            await write_last_reports(outbox, until_idle=process.until_idle)

    async def _watch(self, outbox: Outbox) -> None:
        machine = self.lifecycle
        while machine.state == "awake":
            if machine.needs_identity(time.monotonic()):
                await self._identify(outbox.database)
            elif machine.sleeps:
                await asyncio.sleep(machine.wait_s(time.monotonic()))
                if machine.state == "awake" and machine.check(time.monotonic(), outbox.load()):
                    answer = await self._visitor.check_work(outbox.database)
                    if machine.on_checked(time.monotonic(), answer.work, outbox.load()):
                        outbox.poll_now()
            else:
                await self._wait()

    async def _identify(self, database: Database) -> None:
        try:
            found = await read_identity(database)
        except DATABASE_ERRORS:
            raise_if_cancelled()
            self.lifecycle.on_identity_failed(time.monotonic())
            return
        before = self._duplicates.identities.by_name[self.name]
        if await self._has_right_name(found) and database_oid(found) != database_oid(before):
            advice = with_copy_warning("run `relay advance-ids` if it was restored from a backup")
            event(logging.WARNING, "database_replaced", advice=advice)
            self._fail(None)

    async def _ask_again(self, outbox: Outbox) -> None:
        """Asks for work once more before the database sleeps, after the last outcome is written.

        The reports are written first, since one may insert an event.
        """
        await outbox.configured.heartbeat.report_health()
        await outbox.configured.heartbeat.save_state(until_idle=self._process.until_idle)
        await outbox.sampler.force_sample()
        self.lifecycle.begin_work_check(time.monotonic())
        answer = await self._visitor.check_work(outbox.database)
        self.lifecycle.on_drained(time.monotonic(), answer.work)
        await self._cache_findings(outbox.database, answer)
        self._report_asleep()

    async def _cache_findings(self, database: Database, answer: VisitOutcome) -> None:
        """Reads the findings before the database sleeps, unless it wakes again soon or another one needs its permit."""
        if (findings_cache := self._visitor.findings_cache) is None:
            return
        if answer.work.due_in_s <= DUE_SOON_S or self._server.awake.has_waiters(time.monotonic()):
            findings_cache.invalidate()
        elif await findings_cache.sample(database):
            await findings_cache.read(database)

    def _forget(self, outbox: Outbox) -> None:
        self.outbox, self.counts = None, self.counts + outbox.counts()
        outbox.close()

    # Reasons to wake it, or not to

    def _work(self, answer: VisitOutcome) -> WorkCheckResult:
        # Row-level security may hide every job, and only an outbox checks that.
        unchecked = answer.details is not None and answer.details.has_row_security and not self._was_awake
        return answer.work._replace(due_in_s=0.0) if unchecked or self._lacks_sync(answer) else answer.work

    def _lacks_sync(self, answer: VisitOutcome) -> bool:
        process = self._process
        if not self._terms.auto_sync or answer.details is None:
            return self._terms.auto_sync
        return needs_sync(
            answer.details,
            list(process.destinations.values()),
            endpoints=process.endpoint_policy is not None,
            generation=process.settings.registry.generation,
        )

    async def _has_right_name(self, found: str | None) -> bool:
        if found is None or (duplicate_of := await self._duplicates.find_duplicate(self.name, found)) is None:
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
        """Whether the server has connections left for this database. If not, records the refusal."""
        section, process = self.section, self._process
        if is_exempt(databases, section.connection_reserve):
            return True
        [row] = await database.fetch("connection_counts", {"name": process.connection_name})
        each, reserve = 1 + process.settings.replica.notify, section.connection_reserve
        if why := connection_reserve_error(
            row.into(ConnectionCounts), databases=databases, per_database=each, reserve=reserve, sleeps=section.sleeps
        ):
            self._fail("no_room", why)
        return why is None

    # Failures, and the log

    async def _try(self, work: Awaitable[object]) -> None:
        """Awaits `work`, and records its failure. Cancels it at `stop`, or if its answer is late."""
        working, _ = await race(work, self._stop_or_late_answer())
        if not working.cancelled():
            with self._failures_recorded():
                working.result()

    async def _stop_or_late_answer(self) -> None:
        while self.lifecycle.state in {"visiting", "opening"}:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(LATE_POLL_S):
                    await self._stopped.wait()
            if self._stopped.is_set() or self.lifecycle.should_abandon_check(time.monotonic()):
                return
        await self._stopped.wait()

    @contextlib.contextmanager
    def _failures_recorded(self) -> Iterator[None]:
        try:
            yield
        except (RelayError, *DATABASE_ERRORS) as error:
            raise_if_cancelled()
            try:
                found: Exception = to_relay_error(error)
            except DATABASE_ERRORS:
                found = error
            away = isinstance(error, UNAVAILABLE_ERRORS) and not isinstance(error, LOGIN_ERRORS)
            why = " ".join(str(found).split())
            if is_too_many_connections(found):
                self._fail("no_room", f"{why}: {server_full_advice(sleeps=self.section.sleeps)}", may_be_starting=away)
            else:
                self._fail("unusable" if isinstance(found, SchemaError) else "unreachable", why, may_be_starting=away)
        except Exception as bug:  # noqa: BLE001 - a bug with one database must not end the others
            event(logging.ERROR, "loop_crashed", loop=LoopName.DATABASES.value, exc_info=bug)
            self._fail(None)

    def _fail(self, refusal: UnservedReason | None, why: str = "", *, may_be_starting: bool = False) -> None:
        self.lifecycle.fail(time.monotonic(), refusal, self._process.rng.random(), may_be_starting=may_be_starting)
        self._duplicates.cancel_expected(self.name)
        self._process.scheduler.set_waitlists(self.name, {})
        self.failure = (refusal, why) if refusal else self.failure
        if refusal is None or refusal != self.lifecycle.unserved_reason:
            return
        # The reasons for these two differ from try to try.
        is_known = self._logged is not None and self._logged[0] == refusal and refusal in {"unreachable", "no_room"}
        if not (is_known or self._logged == (refusal, why)):
            event(logging.ERROR, "database_unserved", state=refusal, why=why)
        self._logged = refusal, why

    def _report_state(self) -> None:
        """Logs what is new about a database that is awake, asleep or refused."""
        machine = self.lifecycle
        if not (machine.stopped or machine.state == "refused"):
            if self._logged is not None or (self._terms.logs_as_listed and not machine.sleeps):
                event(logging.INFO, "database_served")
            self._logged = self.failure = None
            if self.outbox is not None and machine.sleeps:
                event(logging.DEBUG if self._terms.logs_as_listed else logging.INFO, "database_awake")
            elif self.outbox is None and not self._was_asleep:
                self._report_asleep()
        self.first_try_done.set()

    def _report_asleep(self) -> None:
        self._was_asleep = True
        in_s = round(self.sleep_state.next_visit_s, 1)
        event(logging.DEBUG if self._terms.logs_as_listed else logging.INFO, "database_asleep", next_visit_s=in_s)
