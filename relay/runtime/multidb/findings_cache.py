"""Caches a sleeping database's findings (diagnosed problems), so the dashboard can list them without connecting."""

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

# The target number of diagnoses per second, across all databases. A diagnosis costs more than a check for work.
_READS_PER_S = 2.0


class FindingsCache:
    """Diagnoses a database while the replica is connected anyway: during a periodic check, and just before sleep.

    No method raises, because a failure in a dashboard-only feature must not keep a database from being served.
    """

    def __init__(self, process: Process, section: DatabaseSection) -> None:
        self._process, self._section = process, section
        self.cached_findings = CachedFindings()
        self._read_s = -math.inf

    @property
    def is_due(self) -> bool:
        """Whether the next periodic check of the sleeping database should refresh the cache."""
        return time.monotonic() - self._read_s >= len(self._process.directory.members) / _READS_PER_S

    def invalidate(self) -> None:
        """Makes the next periodic check of the sleeping database refresh the cache."""
        self._read_s = -math.inf

    async def sample(self, source: Database | Session) -> bool:
        """Samples the database's jobs and runs a cheap precheck. Returns True if `read` may find a problem."""
        self._read_s = time.monotonic()
        async with self._catch_errors():
            expected = ExpectedConfig.from_settings(self._process.settings)
            [(may_have_findings,)], jobs = await source.transact(precheck_statement(expected), ("sampled_jobs", {}))
            self.cached_findings = CachedFindings(
                self.cached_findings.findings if may_have_findings else (), frozenset(job for (job,) in jobs)
            )
            return bool(may_have_findings)
        return False

    async def read(self, database: Database | None = None) -> None:
        """Runs the full diagnosis and caches its findings. Opens a temporary connection if `database` is None."""
        process = self._process
        async with self._catch_errors(), contextlib.AsyncExitStack() as stack:
            if database is None:
                name, on_warning = f"{process.connection_name} visit", process.report_lost_event
                pool = create_pool(self._section, name, on_warning=on_warning, pool_size=1, stay_connected=False)
                database = await stack.enter_async_context(pool)
            status = await diagnose(database, ExpectedConfig.from_settings(process.settings))
            self.cached_findings = self.cached_findings._replace(findings=status.findings)

    @contextlib.asynccontextmanager
    async def _catch_errors(self) -> AsyncIterator[None]:
        limit_s = self._section.connect_timeout_s
        try:
            async with asyncio.timeout(limit_s):
                yield
        except (RelayError, TimeoutError, *DATABASE_ERRORS) as error:
            raise_if_cancelled()
            self._fail(" ".join(str(error).split()) or f"no response within {limit_s:.15g} s")
        except Exception as bug:  # noqa: BLE001 - a bug here must not keep the database from being served
            event(logging.ERROR, "loop_crashed", loop=LoopName.DATABASES.value, exc_info=bug)
            self._fail(f"{type(bug).__name__} in the relay")

    def _fail(self, reason: str) -> None:
        finding = unavailable_finding(self._section.name, f"its findings could not be read ({reason})")
        self.cached_findings = self.cached_findings._replace(findings=[finding])
