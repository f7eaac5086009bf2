"""A database that is served only while it has work: it sleeps, is visited, wakes, and falls asleep again."""

import asyncio
import contextlib
import functools
import logging
import math
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Sequence

from relay.config import Settings
from relay.config.sections import DatabaseSection
from relay.database.connection.faults import ERRORS, LOGIN_REFUSED, UNAVAILABLE
from relay.database.connection.pool import Database, server_name
from relay.database.schema.migration import Comparison, judge, known_migrations
from relay.errors import RelayError
from relay.model.loop import LoopName
from relay.model.sleep import Rest, Visited
from relay.rules.visits import Activity, lacks_sync
from relay.runtime.member import Member, refuse_unusable
from relay.runtime.outbox.outbox import Outbox, outbox_pool
from relay.runtime.outbox.registry import RegistryKeeper
from relay.runtime.places import Places, Server
from relay.runtime.process import Process
from relay.runtime.shutdown import cancel, end_loops, write_last_sample
from relay.runtime.sleep.stay import SOON_S, stay
from relay.runtime.sleep.visitor import Visitor
from relay.runtime.startup import STARTUP_S, open_pool
from relay.telemetry import event
from relay.telemetry.tally import Gauge, Tally

_FIRST_PAUSE_S, _STARTING_PAUSE_S, _LONGEST_PAUSE_S = 0.25, 2.0, 60.0
# While others wait for its place, a database that has had no visit first must answer within this time.
_ANSWER_S = 1.0


async def _answers_in_time(looking: asyncio.Future[tuple[Comparison, Visited]], places: Places) -> bool:
    """Waits until `looking` is done, and gives up if it is slow while others wait for a place."""
    while True:
        await asyncio.wait([looking], timeout=_ANSWER_S)
        if looking.done() or places.wanted:
            return looking.done()


class Sleeper(Member):
    """A member with `database.sleep_after_s`. A single database that sleeps is one too, with the name ""."""

    def __init__(
        self, process: Process, section: DatabaseSection, *, twin_of: Callable[[Member], Awaitable[Member | None]]
    ) -> None:
        super().__init__(process, section, twin_of=twin_of)
        #: Outlasts the outboxes, so that no count is lost between two readings of the metrics.
        self.tally = Tally(()) if self.name else process.tally
        #: The other counters of the outboxes that have ended; see `Outbox.counts`.
        self.counts = Counter[str]()
        #: When it was created, on the monotonic clock.
        self.joined_s = time.monotonic()
        self._visitor = Visitor(process, section)
        # Set by a wake request, and cleared just before the statement that will see the request's job.
        self._asked = asyncio.Event()
        self._alarm: asyncio.Timeout | None = None
        self._failing_since_s: float | None = None
        self._compared: Settings | None = None if self.name else process.settings
        self._was_awake = False
        self._activity = Activity(section.sleep_after_s or 0.0)

    @property
    def looked_age_s(self) -> float:
        """For how many seconds a visit or a waking has been overdue; see `Member.looked_age_s` while it is awake."""
        return max(0.0, super().looked_age_s)

    @property
    def rest(self) -> Rest:
        """Whether it sleeps, and when it is seen. Any thread may read it."""
        now_s, outbox = time.monotonic(), self.outbox
        seen_s = max(self._visitor.seen_s, outbox.looked_s if outbox else -math.inf)
        return Rest(self.state == "asleep", now_s - seen_s, max(0.0, self._visitor.next_s - now_s))

    @property
    def gauges(self) -> Sequence[Gauge]:
        """The latest sample that this replica has read. Any thread may read it."""
        outbox = self.outbox
        return (outbox.maintenance.sampler.gauges if outbox else ()) or self._visitor.gauges

    @property
    def fault(self) -> str | None:
        """Why the database cannot be visited or woken; None while a serverless host may still be starting it."""
        return self._why if self._state in {"unreachable", "unusable"} else None

    def wake(self) -> None:
        """Looks for jobs at once. A request that arrives at any moment of falling asleep causes another visit."""
        super().wake()
        self._asked.set()
        self._looked_s = min(self._looked_s, time.monotonic())

    def visit_soon(self) -> None:
        """Makes the next visit due, behind those that wait."""
        self._visitor.next_s = min(self._visitor.next_s, time.monotonic())
        self._looked_s = min(self._looked_s, time.monotonic())
        if self._alarm is not None and not self._alarm.expired():
            self._alarm.reschedule(0)

    async def _serve(self) -> None:
        while not self._stop.is_set() and self._twin is None:
            async with contextlib.AsyncExitStack() as stack:
                await self._unless_stopped(self._sleep_and_wake(stack))
                if self.outbox is not None:
                    await self._stay(self.outbox)

    async def _sleep_and_wake(self, stack: contextlib.AsyncExitStack) -> None:
        """Sets `outbox`, unless the database is served under another name. `stack` closes it and frees its place."""
        while True:
            await self._asked_within(self._visitor.next_s - time.monotonic())
            expects_work = self._asked.is_set() and self._state == "asleep" and self._failing_since_s is None
            has_answered = expects_work and await self._wake_for_work(stack, patient=False)
            if not has_answered and await self._visit_finds_work():
                await self._wake_for_work(stack, patient=True)
            if self.outbox is not None or self._twin is not None:
                return
            is_first = self._state == "connecting"
            self._rest()
            if is_first:
                self._report_asleep()

    async def _visit_finds_work(self) -> bool:
        places = self._server.visits if self._failing_since_s is None else self._server.retries
        async with places.taken(self.name, self._asked):
            was_asked = self._asked.is_set()
            self._asked.clear()
            found = await self._visitor.visit()
        if not await self._must_wake(found, was_asked=was_asked):
            return False
        if self._state == "connecting":
            self._state = "asleep"
        if was_asked:
            self._asked.set()
        return True

    async def _wake_for_work(self, stack: contextlib.AsyncExitStack, *, patient: bool) -> bool:
        """Waits for a place, and wakes the database if it has work by then: another replica may have done it.

        It looks through the connection that the first claim will use, so a wake request needs no visit. Returns whether
        the database has answered. Unless it is `patient`, it passes the place on if the answer is slow.
        """
        places = self._server.awake
        async with contextlib.AsyncExitStack() as trial:
            await trial.enter_async_context(places.taken(self.name, self._asked))
            database = await trial.enter_async_context(outbox_pool(self._process, self.section))
            was_asked = self._asked.is_set()
            looking = asyncio.ensure_future(self._first_look(database))
            trial.push_async_callback(cancel, [looking])
            if not (patient or await _answers_in_time(looking, places)):
                self._asked.set()
                return False
            # Only `cancel` may end the task, since the driver can swallow a single cancellation.
            schema, found = await asyncio.shield(looking)
            if not await self._must_wake(found, was_asked=was_asked):
                return True
            outbox = Outbox(self._process, self.section, database, self.tally)
            stack.callback(self._forget, outbox)
            stack.push_async_exit(trial.pop_all())
        await self._open(outbox, schema, found)
        return True

    async def _first_look(self, database: Database) -> tuple[Comparison, Visited]:
        schema = judge(list(await database.fetch("migrations", {})), known_migrations())
        refuse_unusable(schema, self.name)
        self._asked.clear()
        return schema, await self._visitor.look(database)

    async def _must_wake(self, found: Visited, *, was_asked: bool) -> bool:
        if found.identity != self.identity and await self._has_twin(found.identity):
            return False
        # Requests tend to repeat, and each would need a new connection if the database were left to another replica.
        untidy = found.untidy and (was_asked or not found.attended)
        # Row-level security may hide every job, and only an outbox checks that.
        unchecked = found.guarded and not self._was_awake
        return found.is_due(SOON_S) or untidy or unchecked or self._lacks_sync(found)

    async def _open(self, outbox: Outbox, schema: Comparison, found: Visited) -> None:
        process, built_with = self._process, self._process.settings
        await outbox.prepare(schema)
        lacks = self._lacks_sync(found)
        keeper = RegistryKeeper(
            process,
            outbox.database,
            on_synced=lambda: outbox.loops.wake(LoopName.ROUTE),
            syncs=bool(self.name),
            compared=None if lacks else self._compared,
        )
        if lacks:
            await keeper.step()
        outbox.loops.add(LoopName.REGISTRY, keeper.step)
        if process.settings is not built_with:
            outbox.on_configured()
        self._recover()
        self.outbox, self._state, self._compared, self._was_awake = outbox, "asleep", process.settings, True

    async def _stay(self, outbox: Outbox) -> None:
        """Serves the database until it may sleep, and plans the next visit."""
        tasks = outbox.start(woken=True)
        event(logging.DEBUG if self.name else logging.INFO, "database_awake")
        try:
            await self._unless_stopped(self._until_tired(outbox))
        finally:
            self._looked_s = max(self._looked_s, outbox.looked_s)
            await end_loops(self._process, outbox, tasks)
        if self._twin is None and not self._stop.is_set():
            await self._unless_stopped(self._last_look(outbox))
        if self._twin is None and not self._stop.is_set():
            self._report_asleep()
        else:
            # The last look takes a sample too, but it was left out or cut off.
            await write_last_sample(outbox.maintenance.sampler)

    def _report_asleep(self) -> None:
        next_visit_s = round(self.rest.next_visit_s, 1)
        event(logging.DEBUG if self.name else logging.INFO, "database_asleep", next_visit_s=next_visit_s)

    async def _until_tired(self, outbox: Outbox) -> None:
        staying = stay(self.name, outbox, self._visitor, self._server.awake, asked=self._asked, activity=self._activity)
        tasks = [asyncio.ensure_future(each) for each in (staying, self._watch(outbox))]
        try:
            done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        finally:
            await cancel(tasks)
        done.pop().result()
        # Unlike a stop, the end of a turn cuts off no request.
        outbox.stop()
        await outbox.drain(time.monotonic() + self._process.settings.replica.lease_s)

    async def _last_look(self, outbox: Outbox) -> None:
        """Runs after the last outcome is written, so that it sees every retry."""
        await outbox.maintenance.sampler.renew()
        self._asked.clear()
        if (await self._visitor.look(outbox.database)).is_due(0.0):
            # Its turn was over, or a job has just arrived.
            self._asked.set()
        else:
            self._rest()

    def _rest(self) -> None:
        self._recover()
        self._state, self._looked_s = "asleep", time.monotonic() if self._asked.is_set() else self._visitor.next_s

    def _recover(self) -> None:
        if self._state in {"unreachable", "unusable", "duplicate"}:
            event(logging.INFO, "database_served")
        self._failing_since_s, self._pause_s = None, 0.0

    def _forget(self, outbox: Outbox) -> None:
        self.outbox, self.counts = None, self.counts + outbox.counts()
        outbox.close()

    async def _try_serving(self) -> None:
        await super()._try_serving()
        # The next try begins with a visit, and looks for a twin again.
        self._visitor.next_s, self._looked_s = -math.inf, min(self._looked_s, time.monotonic())
        if self._state == "duplicate":
            self.identity = None

    async def _leave(self) -> None:
        """Counts the unfinished jobs of a database that may be asleep, and reports them."""
        if self._state != "duplicate":
            with contextlib.suppress(RelayError, *ERRORS):
                await self._count_last()
        await super()._leave()

    async def _count_last(self) -> None:
        section, lost = self.section, self._process.report_lost_event
        database = open_pool(section, self._process.connection_name, on_event_lost=lost, stays_connected=False)
        async with self._server.retries.taken(self.name, self._asked), database:
            await self._count_unfinished(database)

    def _refuse(self, error: Exception) -> None:
        """Reports a failure, unless a serverless host may still be starting the database."""
        if self._failing_since_s is None:
            self._failing_since_s = time.monotonic()
        if not (self._may_be_starting and isinstance(error, UNAVAILABLE)) or isinstance(error, LOGIN_REFUSED):
            super()._refuse(error)

    @property
    def _may_be_starting(self) -> bool:
        since_s = self._failing_since_s
        return since_s is None or time.monotonic() - since_s < max(STARTUP_S, 2 * self.section.connect_timeout_s)

    async def _pause(self) -> None:
        longest_s = _STARTING_PAUSE_S if self._may_be_starting else _LONGEST_PAUSE_S
        self._pause_s = min(longest_s, self.section.visit_s, 2 * self._pause_s or _FIRST_PAUSE_S)
        pause_s = self._pause_s * self._process.rng.uniform(0.5, 1.0)
        # A wake request shortens the pause, but many of them must not make a failing database busy.
        await asyncio.sleep(min(pause_s, _STARTING_PAUSE_S))
        await self._asked_within(pause_s - _STARTING_PAUSE_S)

    async def _asked_within(self, wait_s: float) -> None:
        if wait_s <= 0:
            return
        try:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(wait_s) as self._alarm:
                    await self._asked.wait()
        finally:
            self._alarm = None

    def _lacks_sync(self, found: Visited) -> bool:
        process = self._process
        return bool(self.name) and lacks_sync(
            found,
            list(process.destinations.values()),
            endpoints=process.endpoint_policy is not None,
            generation=process.settings.registry.generation,
        )

    @functools.cached_property
    def _server(self) -> Server:
        process, section = self._process, self.section
        return process.servers.setdefault(server_name(section.current_dsn()), Server(section.max_awake, process.rng))
