"""Provides the `AdminService` for the database in a request's path, and runs operations across all databases."""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable, Collection

from starlette.exceptions import HTTPException
from starlette.requests import Request

from relay.config.sections import DatabaseSection
from relay.database.connection.errors import SCHEMA_ERRORS
from relay.database.connection.pool import Database
from relay.database.schema.migrate import compare_schema_version
from relay.errors import DatabaseUnavailableError, SchemaError
from relay.multidb.directory import Directory
from relay.multidb.fan_out import Duplicate, Failed, FanOut, Outcome
from relay.multidb.findings import copy_findings
from relay.multidb.pools import DatabasePools
from relay.multidb.sleep_view import SleepView, visit_times
from relay.text.commands import scope_to_database
from relay.web.admin.multidb.summary import (
    DatabaseList,
    DatabaseSummary,
    build_database_list,
    summarize,
    summarize_outcome,
    summarize_sleeping,
)
from relay.web.admin.multidb.summary_cache import SummaryCache
from relay.web.admin.service import AdminService
from relay.web.multidb.paths import DATABASE_PARAM, database_path


class DatabaseServices:
    """Creates admin services for the databases in `directory`.

    `pool` returns an unopened connection pool that connects lazily. `create` builds a stateless service from a pool and
    a database name. `list_timeout_s` limits the wait in `list_databases`, and `change_timeout_s` in `change_all`.

    If `multidb` is false, there is a single unnamed database. `sleep_view` is None unless idle databases may sleep.
    """

    def __init__(
        self,
        directory: Directory,
        pool: Callable[[DatabaseSection], Database],
        create: Callable[[Database, str], AdminService],
        *,
        replica: str,
        has_endpoints: bool,
        multidb: bool = True,
        sleep_view: SleepView | None = None,
        list_timeout_s: float = 4.0,
        change_timeout_s: float = 25.0,
    ) -> None:
        self.replica = replica
        self.has_endpoints = has_endpoints
        self.multidb = multidb
        self.sleep_view = sleep_view
        self._directory = directory
        self._create_pool = pool
        self._create_service = create
        self._list_timeout_s = list_timeout_s
        self._change_timeout_s = change_timeout_s
        self._pools = DatabasePools(directory, pool)
        self._summary_cache = SummaryCache(directory, self._read_summary, list_timeout_s)
        self._sampled_jobs: dict[str, frozenset[int]] = {}

    @contextlib.asynccontextmanager
    async def lifespan(self) -> AsyncIterator[None]:
        """Closes all database connections when the context exits."""
        async with self._pools.open():
            try:
                yield
            finally:
                await self._summary_cache.clear()

    async def for_request(self, base: str, request: Request) -> AdminService:
        """Returns the service for the database named in the request's path.

        Raises HTTPException 400 if the path has no database name, and NotFoundError if the name is unknown.
        """
        if (name := request.path_params.get(DATABASE_PARAM) if self.multidb else "") is None:
            expected_path = base + database_path(request.scope["path"].removeprefix(base), "NAME")
            raise HTTPException(400, f"this relay has several databases, so the path must name one: {expected_path}")
        return self._create_service(await self._pools.get(name), name)

    async def list_databases(self) -> DatabaseList:
        """Returns the state of all databases."""
        databases = await self._summary_cache.summaries(self._cached_sleep_summaries())
        members = self._directory.members
        self._sampled_jobs = {name: jobs for name, jobs in self._sampled_jobs.items() if name in members}
        jobs = {
            database.name: self._sampled_jobs_for(database) for database in databases if database.state != "unavailable"
        }
        return build_database_list(self.replica, self._directory, databases, copy_findings(jobs))

    def _sampled_jobs_for(self, database: DatabaseSummary) -> frozenset[int]:
        if self.sleep_view and database.asleep:
            return self.sleep_view.cached_findings(database.name).sampled_jobs
        return self._sampled_jobs.get(database.name, frozenset())

    async def read_each(self, action: Callable[[AdminService], Awaitable[object]], names: Collection[str]) -> None:
        """Runs `action` on the named databases, and ignores those that fail or take longer than `list_timeout_s`."""

        async def read(section: DatabaseSection) -> object:
            async with self._temporary_service(section) as service:
                return await action(service)

        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(self._list_timeout_s):
                await FanOut(self._select(names), read).run()

    def _select(self, names: Collection[str] | None) -> dict[str, DatabaseSection]:
        return {name: section for name, section in self._directory.members.items() if names is None or name in names}

    async def change_all(
        self, action: Callable[[AdminService], Awaitable[object]], only: Collection[str] | None = None
    ) -> dict[str, str | None]:
        """Runs `action` on all databases, or `only` some. Returns each database's error message, or None on success."""
        members = self._select(only)
        errors: dict[str, str | None] = dict.fromkeys(members, f"not finished within {self._change_timeout_s:g} s")

        async def change(section: DatabaseSection) -> object:
            try:
                async with self._temporary_service(section) as service:
                    return await action(service)
            finally:
                if self.sleep_view:
                    self.sleep_view.wake(section.name)

        def record_outcome(name: str, outcome: Outcome[object]) -> None:
            if isinstance(outcome, Duplicate):
                del errors[name]
            else:
                errors[name] = scope_to_database(str(outcome.error), name) if isinstance(outcome, Failed) else None

        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(self._change_timeout_s):
                await FanOut(members, change, on_outcome=record_outcome).run()
        await self._summary_cache.clear()
        return errors

    def _cached_sleep_summaries(self) -> dict[str, DatabaseSummary]:
        if self.sleep_view is None:
            return {}
        summaries = {}
        for name, section in self._directory.members.items():
            if times := visit_times(self.sleep_view, name):
                summaries[name] = summarize_sleeping(name, times, self.sleep_view, overdue_s=2 * section.visit_s + 30)
            elif duplicate_of := self.sleep_view.cached_findings(name).duplicate_of:
                # This entry is the same database as `duplicate_of`. The summary cache cannot detect that, because it
                # does not query `duplicate_of` while that database sleeps.
                summaries[name] = summarize_outcome(name, Duplicate(duplicate_of))
        return summaries

    async def _read_summary(self, section: DatabaseSection) -> DatabaseSummary:
        async with self._temporary_service(section) as service:
            try:
                overview = await service.overview()
            except SCHEMA_ERRORS:
                await _check_schema(section)
                raise
            if not overview.is_served:
                await _check_schema(section)
            self._sampled_jobs[section.name] = await service.sampled_jobs()
            return summarize(section.name, overview)

    @contextlib.asynccontextmanager
    async def _temporary_service(self, section: DatabaseSection) -> AsyncIterator[AdminService]:
        """Yields a service that has a timeout and uses a temporary connection pool.

        Keeping a pool open for each of hundreds of databases would exhaust the server's connections.
        """
        timeout_s = 2 * section.connect_timeout_s
        try:
            async with self._create_pool(section) as pool, asyncio.timeout(timeout_s):
                yield self._create_service(pool, section.name)
        except TimeoutError:
            raise DatabaseUnavailableError(f"the database did not answer within {timeout_s:g} s") from None


async def _check_schema(section: DatabaseSection) -> None:
    """Raises SchemaError if the database's schema version is incompatible with this release."""
    if not (
        schema := await compare_schema_version(section.current_dsn(), connect_timeout_s=section.connect_timeout_s)
    ).usable:
        raise SchemaError(schema.message)
