"""Keeps the findings of a sleeping database for the dashboard's list, which must not connect to it."""

import asyncio
import contextlib
import logging
import math
import time
from collections.abc import AsyncIterator

from relay.config.sections import DatabaseSection
from relay.database.connection.errors import DATABASE_ERRORS, raise_if_cancelled
from relay.database.connection.pool import Database
from relay.database.connection.session import Session
from relay.errors import RelayError
from relay.model.loop import LoopName
from relay.model.multidb import CachedFindings
from relay.multidb.findings import unavailable_finding
from relay.operator.findings.diagnosis import diagnose, precheck_statement
from relay.operator.findings.facts import ExpectedConfig
from relay.runtime.process import Process
from relay.runtime.startup import create_pool
from relay.telemetry import event

# How many times a second the findings are read, in all databases together. Reading costs more than a visit.
_READS_PER_S = 2.0


class FindingsCache:
    """Reads a database's findings while the replica is connected anyway: at a visit, and before it sleeps.

    No method raises, since nothing that only the dashboard needs may keep a database from being served.
    """

    def __init__(self, process: Process, section: DatabaseSection) -> None:
        self._process, self._section = process, section
        self.cached_findings = CachedFindings()
        self._read_s = -math.inf

    @property
    def is_due(self) -> bool:
        """Whether the next visit should read the findings."""
        return time.monotonic() - self._read_s >= len(self._process.directory.members) / _READS_PER_S

    def invalidate(self) -> None:
        """Makes the next visit read the findings."""
        self._read_s = -math.inf

    async def sample(self, source: Database | Session) -> bool:
        """Checks cheaply whether the database can have findings, and samples its jobs. If True, call `read`."""
        self._read_s = time.monotonic()
        async with self._guarded():
            expected = ExpectedConfig.from_settings(self._process.settings)
            [(may,)], jobs = await source.transact(precheck_statement(expected), ("sampled_jobs", {}))
            self.cached_findings = CachedFindings(
                self.cached_findings.findings if may else (), frozenset(each for (each,) in jobs)
            )
            return bool(may)
        return False

    async def read(self, database: Database | None = None) -> None:
        """Reads the findings; without a pool, on a connection of its own."""
        process = self._process
        async with self._guarded(), contextlib.AsyncExitStack() as stack:
            if database is None:
                name, lost = f"{process.connection_name} visit", process.report_lost_event
                pool = create_pool(self._section, name, on_warning=lost, pool_size=1, stay_connected=False)
                database = await stack.enter_async_context(pool)
            status = await diagnose(database, ExpectedConfig.from_settings(process.settings))
            self.cached_findings = self.cached_findings._replace(findings=status.findings)

    @contextlib.asynccontextmanager
    async def _guarded(self) -> AsyncIterator[None]:
        limit_s = self._section.connect_timeout_s
        try:
            async with asyncio.timeout(limit_s):
                yield
        except (RelayError, TimeoutError, *DATABASE_ERRORS) as error:
            raise_if_cancelled()
            self._fail(" ".join(str(error).split()) or f"no response within {limit_s:.15g} s")
        except Exception as bug:  # noqa: BLE001 - see the class
            event(logging.ERROR, "loop_crashed", loop=LoopName.DATABASES.value, exc_info=bug)
            self._fail(f"{type(bug).__name__} in the relay")

    def _fail(self, why: str) -> None:
        finding = unavailable_finding(self._section.name, f"its findings could not be read ({why})")
        self.cached_findings = self.cached_findings._replace(findings=[finding])
