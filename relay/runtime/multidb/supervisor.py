"""Keeps the databases that a replica serves the same as those that the configuration names and lists."""

import asyncio
import contextlib
import math
import time
from collections.abc import Callable, Mapping

from relay.config.sections import MAX_CONCURRENT_RETRIES, MAX_CONCURRENT_VISITS, DatabaseSection
from relay.database.connection.errors import DATABASE_ERRORS
from relay.database.connection.pool import server_name
from relay.errors import RelayError
from relay.model.loop import LoopName
from relay.multidb.duplicate_check import DuplicateCheck
from relay.multidb.findings import list_findings
from relay.multidb.list_errors import ListErrorLog
from relay.multidb.server_limits import ServerPermits
from relay.runtime.multidb.departure import RemovedDatabase
from relay.runtime.multidb.runner import DatabaseOptions, DatabaseRunner
from relay.runtime.process import Process
from relay.tasks import cancel

# How long a database that leaves waits for new ones, one of which may be the same under another name.
_SUCCESSOR_S = 5.0
_FAULTY = "the list of databases is empty, cannot be read or has invalid rows, so databases may be missing"


class DatabaseSupervisor:
    """Runs a `DatabaseRunner` for each database of the list, with new `terms`. Adds the loop "databases".

    `on_stopped` gets the name of each database for which the replica knew of work when it stopped.
    """

    def __init__(
        self, process: Process, terms: Callable[[], DatabaseOptions], *, on_stopped: Callable[[str], None]
    ) -> None:
        #: The served databases, including those that are still leaving. The mapping is replaced, so any thread may read
        #: it.
        self.by_name: Mapping[str, DatabaseRunner] = {}
        #: How many databases have left with jobs that were unfinished, or could not be counted.
        self.left_unfinished = 0
        #: Whether it has tried to read the list.
        self.list_attempted = False
        self._process, self._terms, self._on_stopped = process, terms, on_stopped
        self._tasks: dict[str, asyncio.Task[None]] = {}
        self._departures: set[asyncio.Task[None]] = set()
        self._stopping = False
        self._followed: Mapping[str, DatabaseSection] = {}
        self._faults = ListErrorLog()
        self._servers: dict[str, ServerPermits] = {}
        self._duplicates = DuplicateCheck(lambda name: self.by_name[name].recheck())
        self._counts = asyncio.Semaphore(MAX_CONCURRENT_RETRIES)
        self._follow()
        process.loops.add(LoopName.DATABASES, self._step)

    def stop(self, *, abort: bool) -> None:
        """Stops all databases at the same time; see `DatabaseRunner.stop`."""
        self._stopping = True
        for each in self.by_name.values():
            each.stop(abort=abort)

    async def wait_stopped(self) -> None:
        """Waits until all databases have disconnected, after `stop`."""
        await asyncio.gather(*self._tasks.values())
        await cancel(list(self._departures))

    async def _step(self) -> float:
        """Reads the list; returns the seconds until it is read again."""
        # The named databases do not wait for the list.
        self._process.directory.reconfigure()
        self._follow_and_start()
        await self._process.directory.refresh()
        self._faults.report(self._process.directory)
        # The faults themselves may name a database, which the others must not learn of.
        cause = _FAULTY if list_findings(self._process.directory) else None
        findings, now_epoch_s = self._process.findings, time.time()
        recorded = findings.for_visits(now_epoch_s)
        findings.record("database_list_faulty", cause, now_epoch_s)
        if findings.for_visits(now_epoch_s) != recorded:
            for each in self.by_name.values():
                each.publish_findings()
        self._follow_and_start()
        self.list_attempted = True
        listed = self._process.settings.databases.listed
        return listed.every_s * self._process.rng.uniform(0.9, 1.1) if listed.is_present else math.inf

    def _follow_and_start(self) -> None:
        if self._stopping:
            return
        self._follow()
        for name, each in self.by_name.items():
            if name not in self._tasks:
                self._tasks[name] = self._process.group.create_task(self._run(each), name=f"database {name}")

    def _follow(self) -> None:
        wanted = self._process.directory.members
        # Comparing a thousand sections takes so long that deliveries would notice it.
        if wanted is not self._followed:
            self._followed = wanted
            self._duplicates.identities.set_order(wanted)
            for name, each in self.by_name.items():
                if name not in wanted or wanted[name].connection_key != each.section.connection_key:
                    each.stop()
        # A name has one DatabaseRunner at a time. If it has moved or returned, the new one starts after the old one has
        # ended.
        new = {name: self._new(section) for name, section in wanted.items() if name not in self.by_name}
        self.by_name = {**self.by_name, **new}

    def _new(self, section: DatabaseSection) -> DatabaseRunner:
        name = ""
        # The first visit reports a connection string that cannot be read.
        with contextlib.suppress(RelayError, *DATABASE_ERRORS):
            name = server_name(section.current_dsn())
        if name not in self._servers:
            self._servers[name] = ServerPermits(
                visits=MAX_CONCURRENT_VISITS,
                retries=MAX_CONCURRENT_RETRIES,
                awake=section.max_awake if section.sleeps else MAX_CONCURRENT_VISITS,
                on_permit=lambda database: self.by_name[database].notify(),
                shuffle=self._process.rng.shuffle,
            )
        return DatabaseRunner(self._process, section, self._terms(), self._servers[name], self._duplicates)

    async def _run(self, served: DatabaseRunner) -> None:
        name = served.name
        await served.run()
        departure = RemovedDatabase(served.section, self._duplicates.identities.by_name.get(name))
        self._duplicates.release(name, forget=True)
        if name not in self._process.directory.members:
            # The task inherits the name of the database for its log.
            self._departures.add(task := self._process.group.create_task(self._report(departure), name=f"left {name}"))
            task.add_done_callback(self._departures.discard)
        elif self._stopping and served.lifecycle.sleeps and served.lifecycle.may_have_work:
            self._on_stopped(name)
        if not self._stopping:
            self.by_name = {key: each for key, each in self.by_name.items() if key != name}
            del self._tasks[name]
            if name in self._process.directory.members:
                self._follow_and_start()

    async def _report(self, departure: RemovedDatabase) -> None:
        def successor() -> str | None:
            return departure.identity and self._duplicates.identities.first_name(departure.identity)

        try:
            await departure.check_unfinished(self._process, self._counts)
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(_SUCCESSOR_S):
                    for each in self.by_name.values():
                        if departure.unfinished is not False and successor() is None:
                            await each.first_try_done.wait()
        finally:
            self.left_unfinished += departure.report(successor())
