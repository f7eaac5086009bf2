"""One database, from when it joins the list until it has left. Nothing that goes wrong with it ends the replica.

`relay.databases.lifecycle` decides what comes next. This class does the I/O of each state, and reports the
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
from relay.database.connection.faults import ERRORS, LOGIN_REFUSED, UNAVAILABLE, explained, is_full, raise_if_cancelled
from relay.database.connection.pool import Database
from relay.database.schema.migration import Comparison, judge, known_migrations
from relay.databases.directory import identity
from relay.databases.duplicate_check import DuplicateCheck
from relay.databases.duplicates import oid_of
from relay.databases.lifecycle import ANSWER_S, SOON_S, Refusal, Serving, Work
from relay.databases.server_limits import Server
from relay.databases.spare_connections import ConnectionCounts, is_exempt, lack_of, remedy
from relay.databases.visit_schedule import lacks_sync
from relay.errors import RelayError, SchemaError
from relay.model.databases import CachedFindings, Rest
from relay.model.loop import LoopName
from relay.runtime.databases.visitor import Answer, Visitor, refuse_unusable
from relay.runtime.outbox import Outbox, outbox_pool
from relay.runtime.process import Process
from relay.runtime.registry import RegistryKeeper
from relay.runtime.shutdown import end_loops, write_last_reports
from relay.runtime.startup import STARTUP_S
from relay.tasks import race
from relay.telemetry import event
from relay.telemetry.log import DATABASE
from relay.telemetry.tally import Gauge, Tally
from relay.text.copy_advice import unless_copy

Condition = Literal["connecting", "served", "unreachable", "unusable", "duplicate", "no_room", "leaving", "asleep"]

# How long maintenance may keep `--until-idle` from ending. It also goes on while jobs are sent, and in later runs.
_MAINTENANCE_S = 10.0


class Terms(NamedTuple):
    """What differs between a single database and one of several; `relay.runtime.replica` decides it."""

    tally: Tally
    #: Whether the replica syncs a registry that `relay sync` has missed.
    syncs: bool
    #: The settings with which the registry has been compared already.
    compared: Settings | None
    #: Whether the log says when the database is served, and has its waking and falling asleep only at the level debug.
    logs_as_listed: bool


class ServedDatabase:
    """One database of a replica. It has an `outbox` whenever the database can be used and has work.

    Any thread may read its properties.
    """

    def __init__(
        self, process: Process, section: DatabaseSection, terms: Terms, server: Server, duplicates: DuplicateCheck
    ) -> None:
        self.name, self.section, self.tally = section.name, section, terms.tally
        self.outbox: Outbox | None = None
        #: The counters of the outboxes that have ended; see `Outbox.counts`.
        self.counts = Counter[str]()
        self.joined_s = time.monotonic()
        #: Set once the first try has ended: the database is awake, asleep or refused.
        self.tried = asyncio.Event()
        self.machine = Serving(
            self.name,
            server,
            sleep_after_s=section.sleep_after_s or math.inf,
            visit_s=section.visit_s if section.sleeps else math.inf,
            grace_s=max(STARTUP_S, 2 * section.connect_timeout_s) if section.sleeps else 0.0,
            maintenance_s=_MAINTENANCE_S if process.until_idle else math.inf,
        )
        self._process, self._terms, self._server, self._duplicates = process, terms, server, duplicates
        self._visitor = Visitor(process, section)
        self._compared = terms.compared
        self._was_awake = self._was_asleep = False
        # The refusal that the log has shown last, and its reason.
        self._logged: tuple[Refusal, str] | None = None
        #: Why the last try has failed, even if the log does not show it yet; None after a success.
        self.failure: tuple[Refusal, str] | None = None
        # Why each loop could not do its work, or None, as of the last time that the loop ran.
        self._undone: dict[str, str | None] = {}
        self._changed, self._stopped = asyncio.Event(), asyncio.Event()

    # What health, metrics and the dashboard read

    @property
    def condition(self) -> Condition:
        """Whether the database is served, and otherwise why not."""
        machine, outbox = self.machine, self.outbox
        if machine.stopped:
            return "leaving"
        if outbox is None:
            return machine.refusal or ("asleep" if self._visitor.seen_s > -math.inf else "connecting")
        faults = {each.fault for each in outbox.loops if each.fault is not None}
        schema = outbox.sampler.schema
        if faults & {"database_away", "login_refused"}:
            return "unreachable"
        return "unusable" if faults or (schema is not None and not schema.usable) else "served"

    @property
    def fault(self) -> str | None:
        """Why the database cannot be opened; None while a serverless host may still be starting it."""
        return logged[1] if (logged := self._logged) else None

    @property
    def looked_age_s(self) -> float:
        """The seconds since the replica last looked for jobs that it could claim, or since a visit was due."""
        outbox = self.outbox
        return max(0.0, time.monotonic() - max(self.machine.looked_s, outbox.looked_s if outbox else -math.inf))

    @property
    def rest(self) -> Rest:
        """Whether the database sleeps, when it was last visited, and when the next visit is due."""
        now_s, outbox = time.monotonic(), self.outbox
        seen_s = max(self._visitor.seen_s, outbox.looked_s if outbox else -math.inf)
        return Rest(self.condition == "asleep", now_s - seen_s, max(0.0, self.machine.next_s - now_s))

    @property
    def gauges(self) -> Sequence[Gauge]:
        """The latest sample that this replica has read."""
        outbox = self.outbox
        return (outbox.sampler.gauges if outbox else ()) or self._visitor.gauges

    @property
    def cached_findings(self) -> CachedFindings:
        """The findings and sampled jobs of the last visit, which the dashboard shows while the database sleeps."""
        identities, findings_cache = self._duplicates.identities, self._visitor.findings_cache
        if self.condition == "duplicate" and self.name in identities.of:
            return CachedFindings(duplicate_of=identities.duplicate_of(self.name))
        return findings_cache.cached_findings if findings_cache else CachedFindings()

    # What `--until-idle` reads

    @property
    def was_visited(self) -> bool:
        """Whether the first visit to the database has ended, with or without an answer."""
        return self._visitor.seen_s > -math.inf or self.tried.is_set()

    @property
    def paused(self) -> Sequence[str]:
        """The destinations that were paused in it at the last visit."""
        return self._visitor.paused

    @property
    def undone(self) -> str | None:
        """Which loop could not do its work when it last ran, and why; None if all could."""
        return next((f"the {name} loop could not finish: {why}" for name, why in self._undone.items() if why), None)

    @property
    def is_finished(self) -> bool:
        """Whether the database has no more work, or cannot be served."""
        return self.machine.is_at_rest or (self.machine.refusal is not None and self.outbox is None)

    # Events from outside

    def wake(self) -> None:
        """Looks for jobs at once, since an application has committed one."""
        if self.outbox is not None:
            self.outbox.wake()
        self.machine.ask(time.monotonic())
        self.go_on()

    def recheck(self) -> None:
        """Has the database checked again, because its last answer may be outdated; see `Serving.recheck`."""
        self.machine.recheck(time.monotonic())
        self.go_on()

    def report(self) -> None:
        """Tells the database at once that the replica's own findings have changed."""
        self._beat()
        if self.machine.sleeps:
            self.recheck()

    def _beat(self) -> None:
        if self.outbox is not None:
            self.outbox.loops.wake(LoopName.HEARTBEAT)

    def go_on(self) -> None:
        """Wakes `run`, so that it advances the state machine, for example after the database was given a permit."""
        self._changed.set()

    def stop(self, *, cut_off: bool = False) -> None:
        """Starts no more jobs, and ends `run` once the open requests have ended or are `cut_off`."""
        if self.outbox is not None:
            if cut_off:
                self.outbox.cut_off()
            self.outbox.stop()
        self.machine.stop()
        self._stopped.set()
        self.go_on()

    def _on_call(self) -> None:
        self.machine.call()
        self.go_on()

    # The states

    async def run(self) -> None:
        """Runs until `stop`."""
        DATABASE.set(self.name)
        self._process.scheduler.on_call[self.name] = self._on_call
        self._process.scheduler.on_wait[self.name] = self._beat
        if self.machine.sleeps:
            self._process.scheduler.permits[self.name] = self._server.awake
        try:
            while (state := self.machine.advance(time.monotonic())) != "ended":
                if state == "visiting":
                    await self._try(self._visit())
                    if self._process.until_idle and self.machine.state == "queued":
                        await self._try(self._process.outages_known.wait())
                elif state == "opening":
                    await self._open_and_serve()
                else:
                    await self._wait()
                if self.machine.state in {"asleep", "refused"}:
                    self._report_state()
        finally:
            self._process.scheduler.forget(self.name)
            self.tried.set()

    async def _wait(self) -> None:
        self._changed.clear()
        wait_s = self.machine.wait_s(time.monotonic())
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(wait_s if wait_s < math.inf else None):
                await self._changed.wait()

    async def _visit(self) -> None:
        if not self.tried.is_set():
            self._duplicates.expect(self.name)
        answer = await self._visitor.visit()
        if await self._has_right_name(answer.identity):
            self.machine.visited(time.monotonic(), self._work(answer))

    async def _open_and_serve(self) -> None:
        with self._failures_recorded():
            async with contextlib.AsyncExitStack() as stack:
                await self._try(self._open(stack))
                if self.outbox is not None:
                    await self._serve(self.outbox)
        self.machine.closed(time.monotonic())

    async def _open(self, stack: contextlib.AsyncExitStack) -> None:
        """Opens the pool and asks for work. If there is any, builds an outbox whose first claim uses the connection."""
        database = await stack.enter_async_context(outbox_pool(self._process, self.section))
        schema = judge(list(await database.fetch("migrations", {})), known_migrations())
        refuse_unusable(schema, self.name)
        answer = await self._visitor.ask(database, waking=True)
        if not await self._has_right_name(answer.identity):
            return
        if self.machine.should_wake(time.monotonic(), self._work(answer)):
            stack.callback(self._duplicates.release, self.name)
            if await self._has_room(database, self._duplicates.identities.use(self.name)):
                self.outbox = await self._build(stack, database, schema, answer)
                self.machine.opened(time.monotonic())
        else:
            await self._cache_findings(database, answer)

    async def _build(
        self, stack: contextlib.AsyncExitStack, database: Database, schema: Comparison, answer: Answer
    ) -> Outbox:
        process, built_with = self._process, self._process.settings
        outbox = Outbox(process, self.section, database, self.tally, on_gap=self.recheck)
        stack.callback(self._forget, outbox)
        await outbox.prepare(schema)
        await self._visitor.recall_waits(database)
        lacks = self._lacks_sync(answer)
        keeper = RegistryKeeper(
            process,
            database,
            on_synced=lambda: outbox.loops.wake(LoopName.ROUTE),
            on_compared=outbox.note_unregistered,
            syncs=self._terms.syncs,
            compared=None if lacks else self._compared,
        )
        if lacks:
            await keeper.step()  # before the first claim
        outbox.loops.add(LoopName.REGISTRY, keeper.step)
        if process.settings is not built_with:
            outbox.on_configured()
        self._compared, self._was_awake = process.settings, True
        return outbox

    async def _serve(self, outbox: Outbox) -> None:
        machine, process = self.machine, self._process
        tasks = outbox.start(woken=machine.sleeps)
        self._report_state()
        try:
            await self._try(self._watch(outbox))
            machine.looked_s = max(machine.looked_s, outbox.looked_s)
            outbox.stop()
            if not machine.stopped:
                # Unlike a stop, the end of a turn cuts off no request.
                await self._try(outbox.drain(time.monotonic() + process.settings.replica.lease_s))
        finally:
            await end_loops(process, outbox, tasks)
            self._undone |= outbox.undone()
        if machine.asks_again:
            await self._try(self._ask_again(outbox))
        if machine.state == "draining":
            await write_last_reports(outbox, until_idle=process.until_idle)

    async def _watch(self, outbox: Outbox) -> None:
        machine = self.machine
        while machine.state == "awake":
            if machine.needs_identity(time.monotonic()):
                await self._identify(outbox.database)
            elif machine.sleeps:
                await asyncio.sleep(machine.wait_s(time.monotonic()))
                if machine.state == "awake" and machine.check(time.monotonic(), outbox.load()):
                    answer = await self._visitor.ask(outbox.database)
                    if machine.checked(time.monotonic(), answer.work, outbox.load()):
                        outbox.look_for_work()
            else:
                await self._wait()

    async def _identify(self, database: Database) -> None:
        try:
            found = await identity(database)
        except ERRORS:
            raise_if_cancelled()
            self.machine.lacks_identity(time.monotonic())
            return
        before = self._duplicates.identities.of[self.name]
        if await self._has_right_name(found) and oid_of(found) != oid_of(before):
            advice = unless_copy("run `relay advance-ids` if it was restored from a backup")
            event(logging.WARNING, "database_replaced", advice=advice)
            self._fail(None)

    async def _ask_again(self, outbox: Outbox) -> None:
        """Asks for work once more before the database sleeps, after the last outcome is written.

        The reports are written first, since one may insert an event.
        """
        await outbox.configured.heartbeat.report()
        await outbox.configured.heartbeat.leave_state(of_run=self._process.until_idle)
        await outbox.sampler.renew()
        self.machine.begin_question(time.monotonic())
        answer = await self._visitor.ask(outbox.database)
        self.machine.drained(time.monotonic(), answer.work)
        await self._cache_findings(outbox.database, answer)
        self._report_asleep()

    async def _cache_findings(self, database: Database, answer: Answer) -> None:
        """Reads the findings before the database sleeps, unless it wakes again soon or another one needs its permit."""
        if (findings_cache := self._visitor.findings_cache) is None:
            return
        if answer.work.due_in_s <= SOON_S or self._server.awake.wanted(time.monotonic()):
            findings_cache.postpone()
        elif await findings_cache.sample(database):
            await findings_cache.read(database)

    def _forget(self, outbox: Outbox) -> None:
        self.outbox, self.counts = None, self.counts + outbox.counts()
        outbox.close()

    # Reasons to wake it, or not to

    def _work(self, answer: Answer) -> Work:
        # Row-level security may hide every job, and only an outbox checks that.
        unchecked = answer.details is not None and answer.details.guarded and not self._was_awake
        return answer.work._replace(due_in_s=0.0) if unchecked or self._lacks_sync(answer) else answer.work

    def _lacks_sync(self, answer: Answer) -> bool:
        process = self._process
        if not self._terms.syncs or answer.details is None:
            return self._terms.syncs
        return lacks_sync(
            answer.details,
            list(process.destinations.values()),
            endpoints=process.endpoint_policy is not None,
            generation=process.settings.registry.generation,
        )

    async def _has_right_name(self, found: str | None) -> bool:
        if found is None or (duplicate_of := await self._duplicates.judge(self.name, found)) is None:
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
        [row] = await database.fetch("room", {"name": process.connection_name})
        each, reserve = 1 + process.settings.replica.notify, section.connection_reserve
        if why := lack_of(
            row.into(ConnectionCounts), databases=databases, each=each, reserve=reserve, sleeps=section.sleeps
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
        while self.machine.state in {"visiting", "opening"}:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(ANSWER_S):
                    await self._stopped.wait()
            if self._stopped.is_set() or self.machine.is_late(time.monotonic()):
                return
        await self._stopped.wait()

    @contextlib.contextmanager
    def _failures_recorded(self) -> Iterator[None]:
        try:
            yield
        except (RelayError, *ERRORS) as error:
            raise_if_cancelled()
            try:
                found: Exception = explained(error)
            except ERRORS:
                found = error
            away = isinstance(error, UNAVAILABLE) and not isinstance(error, LOGIN_REFUSED)
            why = " ".join(str(found).split())
            if is_full(found):
                self._fail("no_room", f"{why}: {remedy(sleeps=self.section.sleeps)}", may_be_starting=away)
            else:
                self._fail("unusable" if isinstance(found, SchemaError) else "unreachable", why, may_be_starting=away)
        except Exception as bug:  # noqa: BLE001 - a bug with one database must not end the others
            event(logging.ERROR, "loop_crashed", loop=LoopName.DATABASES.value, fault=bug)
            self._fail(None)

    def _fail(self, refusal: Refusal | None, why: str = "", *, may_be_starting: bool = False) -> None:
        self.machine.fail(time.monotonic(), refusal, self._process.rng.random(), may_be_starting=may_be_starting)
        self._duplicates.miss(self.name)
        self._process.scheduler.set_waitlists(self.name, {})
        self.failure = (refusal, why) if refusal else self.failure
        if refusal is None or refusal != self.machine.refusal:
            return
        # The reasons for these two differ from try to try.
        is_known = self._logged is not None and self._logged[0] == refusal and refusal in {"unreachable", "no_room"}
        if not (is_known or self._logged == (refusal, why)):
            event(logging.ERROR, "database_unserved", state=refusal, why=why)
        self._logged = refusal, why

    def _report_state(self) -> None:
        """Logs what is new about a database that is awake, asleep or refused."""
        machine = self.machine
        if not (machine.stopped or machine.state == "refused"):
            if self._logged is not None or (self._terms.logs_as_listed and not machine.sleeps):
                event(logging.INFO, "database_served")
            self._logged = self.failure = None
            if self.outbox is not None and machine.sleeps:
                event(logging.DEBUG if self._terms.logs_as_listed else logging.INFO, "database_awake")
            elif self.outbox is None and not self._was_asleep:
                self._report_asleep()
        self.tried.set()

    def _report_asleep(self) -> None:
        self._was_asleep = True
        in_s = round(self.rest.next_visit_s, 1)
        event(logging.DEBUG if self._terms.logs_as_listed else logging.INFO, "database_asleep", next_visit_s=in_s)
