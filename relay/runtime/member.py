"""One of several databases, from when it joins until it has left. Nothing that goes wrong with it ends the replica."""

import asyncio
import contextlib
import logging
import math
import time
from collections.abc import Awaitable, Callable
from typing import Literal

from relay.config.sections import DatabaseSection
from relay.database.connection.faults import ERRORS, explained, raise_if_cancelled
from relay.database.connection.pool import Database
from relay.database.schema.migrate import compare
from relay.database.schema.migration import Comparison
from relay.errors import RelayError, SchemaError
from relay.model.loop import LoopName
from relay.operator.databases import identity, oid_of
from relay.operator.registry import Destinations
from relay.runtime.outbox.outbox import Outbox, outbox_pool
from relay.runtime.outbox.registry import RegistryKeeper
from relay.runtime.process import Process
from relay.runtime.shutdown import cancel, stop_outbox
from relay.telemetry import event
from relay.telemetry.log import DATABASE
from relay.telemetry.tally import Tally

State = Literal["connecting", "served", "unreachable", "unusable", "duplicate", "leaving", "asleep"]

_FIRST_PAUSE_S, _LONGEST_PAUSE_S = 0.25, 5.0
# How often a served database is asked for its identity, which changes when its server restarts.
_IDENTITY_S = 60.0
_COUNT_S = 5.0


def refuse_unusable(schema: Comparison, name: str) -> None:
    """Raises SchemaError unless a replica can use the schema of the database with this name."""
    if not schema.usable:
        migrate = f"`relay migrate --database {name}`" if name else "`relay migrate`"
        raise SchemaError(schema.sentence.replace("`relay migrate`", migrate))


class Member:
    """Serves a database whenever it can be used.

    `twin_of` gets the member once its `identity` is known, and returns the member that serves the same database.
    """

    def __init__(
        self, process: Process, section: DatabaseSection, *, twin_of: Callable[["Member"], Awaitable["Member | None"]]
    ) -> None:
        self.name = section.name
        self.section = section
        #: None while the database is not served.
        self.outbox: Outbox | None = None
        #: See `relay.operator.databases.identity`; None until the database has answered.
        self.identity: str | None = None
        #: Set once the first try has found the identity, or has failed.
        self.tried = asyncio.Event()
        #: Set once it has no task and no connection left.
        self.ended = asyncio.Event()
        self._process = process
        self._twin_of = twin_of
        self._twin: Member | None = None
        self._state: State = "connecting"
        self._why = ""
        self._looked_s = -math.inf
        self._stop = asyncio.Event()
        self._has_left = False
        self._pause_s = 0.0
        # Whether jobs were unfinished when the database left; None if that is not known.
        self._unfinished: bool | None = None

    @property
    def state(self) -> State:
        """Whether the database is served, and otherwise why not. Any thread may read it."""
        if self._stop.is_set():
            return "leaving"
        if (outbox := self.outbox) is None:
            return self._state
        faults = {each.fault[0] for each in outbox.loops if each.fault is not None}
        schema = outbox.maintenance.sampler.schema
        if faults & {"database_away", "login_refused"}:
            return "unreachable"
        return "unusable" if faults or (schema is not None and not schema.usable) else "served"

    @property
    def looked_age_s(self) -> float:
        """The seconds since this replica last looked for its jobs and could claim them; infinite if it never has."""
        outboxes = [each.outbox for each in (self, self._twin) if each is not None]
        return time.monotonic() - max([self._looked_s, *(each.looked_s for each in outboxes if each is not None)])

    @property
    def left_unfinished(self) -> bool:
        """Whether the database has left the list, and is not known to be without unfinished jobs."""
        return self._has_left and self._unfinished is not False and self._state != "duplicate"

    def wake(self) -> None:
        """Looks for jobs at once, since an application has committed one."""
        if self.outbox is not None:
            self.outbox.wake()

    def stop(self, *, has_left: bool = False) -> None:
        """Ends `run`, as a replica stops. If the database `has_left` the list, its unfinished jobs are reported."""
        self._has_left = self._has_left or has_left
        self._stop.set()

    async def run(self) -> None:
        """Runs until `stop`."""
        DATABASE.set(self.name)
        try:
            while not self._stop.is_set():
                await self._try_serving()
                self.tried.set()
                await self._unless_stopped(self._pause())
            if self._has_left:
                await self._leave()
        finally:
            self.tried.set()
            self.ended.set()

    async def _pause(self) -> None:
        """Waits before the next try."""
        self._pause_s = min(_LONGEST_PAUSE_S, 2 * self._pause_s or _FIRST_PAUSE_S)
        await asyncio.sleep(self._pause_s * self._process.rng.uniform(0.5, 1.5))

    async def _try_serving(self) -> None:
        try:
            await self._serve()
        except (RelayError, *ERRORS) as error:
            raise_if_cancelled()
            self._refuse(error)
        except Exception as bug:  # noqa: BLE001 - a bug with one database must not end the others
            event(logging.ERROR, "loop_crashed", loop=LoopName.DATABASES.value, fault=bug)
        if self._twin is not None:
            await self._unless_stopped(self._twin.ended.wait())
            self._looked_s, self._twin = time.monotonic(), None

    async def _serve(self) -> None:
        """Serves the database until `stop`, or until `_watch` returns."""
        async with contextlib.AsyncExitStack() as stack:
            await self._unless_stopped(self._prepare(stack))
            if (outbox := self.outbox) is None:
                return
            tasks = outbox.start()
            event(logging.INFO, "database_served")
            try:
                await self._unless_stopped(self._watch(outbox))
            finally:
                self._looked_s = max(self._looked_s, outbox.looked_s)
                await stop_outbox(self._process, outbox, tasks)
            if self._has_left:
                await self._count_unfinished(outbox.database)

    async def _prepare(self, stack: contextlib.AsyncExitStack) -> None:
        """Sets `outbox`, unless the database is served under another name. `stack` closes it."""
        schema = await compare(self.section.current_dsn())
        refuse_unusable(schema, self.name)
        outbox = Outbox(self._process, self.section, outbox_pool(self._process, self.section), Tally(()))
        stack.callback(self._forget, outbox)
        await stack.enter_async_context(outbox.database)
        if await self._is_duplicate(outbox):
            return
        await outbox.prepare(schema)
        keeper = RegistryKeeper(self._process, outbox.database, on_synced=lambda: outbox.loops.wake(LoopName.ROUTE))
        # The first step comes before the first claim.
        await keeper.step()
        outbox.loops.add(LoopName.REGISTRY, keeper.step)
        outbox.on_configured()
        self.outbox, self._state = outbox, "connecting"

    def _forget(self, outbox: Outbox) -> None:
        self.outbox = None
        outbox.close()

    async def _is_duplicate(self, outbox: Outbox) -> bool:
        return await self._has_twin(await identity(outbox.database))

    async def _has_twin(self, found: str) -> bool:
        self.identity = found
        self.tried.set()
        self._twin = await self._twin_of(self)
        if self._twin is not None and self._twin.state != "leaving":
            advice = "remove one of the two names"
            self._report("duplicate", f"it is the same database as {self._twin.name}, which is served; {advice}")
        return self._twin is not None

    async def _watch(self, outbox: Outbox) -> None:
        """Returns once the database turns out to be a duplicate, or another one has taken its place."""
        while True:
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(outbox.in_doubt.wait(), _IDENTITY_S)
            outbox.in_doubt.clear()
            before = self.identity
            try:
                if await self._is_duplicate(outbox):
                    return
            except ERRORS:
                raise_if_cancelled()
                await asyncio.sleep(_LONGEST_PAUSE_S)
                outbox.in_doubt.set()
            if oid_of(self.identity) != oid_of(before):
                event(logging.WARNING, "database_replaced", advice="if it is a restored copy, see relay advance-ids")
                return

    async def _unless_stopped(self, work: Awaitable[object]) -> None:
        """Awaits `work`, and cancels it at `stop`."""
        working, stopping = asyncio.ensure_future(work), asyncio.ensure_future(self._stop.wait())
        try:
            await asyncio.wait([working, stopping], return_when=asyncio.FIRST_COMPLETED)
        finally:
            await cancel([working, stopping])
        if not working.cancelled():
            working.result()

    def _refuse(self, error: Exception) -> None:
        try:
            found: Exception = explained(error)
        except ERRORS:
            found = error
        self._report("unusable" if isinstance(found, SchemaError) else "unreachable", " ".join(str(found).split()))

    def _report(self, state: State, why: str) -> None:
        """Logs why the database is not served, unless that is known."""
        if state != self._state or (state != "unreachable" and why != self._why):
            event(logging.ERROR, "database_unserved", state=state, why=why)
        self._state, self._why = state, why

    async def _count_unfinished(self, database: Database) -> None:
        async def count() -> None:
            with contextlib.suppress(RelayError, *ERRORS):
                self._unfinished = (await Destinations(database).status()).has_unfinished

        counting = asyncio.ensure_future(count())
        await asyncio.wait([counting], timeout=_COUNT_S)
        await cancel([counting])

    async def _leave(self) -> None:
        if not self.left_unfinished:
            event(logging.INFO, "database_left", unfinished=False)
        else:
            found = "it has unfinished jobs" if self._unfinished else "its jobs could not be counted"
            advice = f"{found}, and no replica sends them; to have them sent, list the database again under this name"
            event(logging.WARNING, "database_left", unfinished=self._unfinished, advice=advice)
