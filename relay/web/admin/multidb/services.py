"""Gives each request the service of the database that its path names, and reaches all databases for the overview."""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable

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
    """The databases of `directory`. `pool` returns a pool that is not open yet, and connects only when it is used.

    `create` returns the service for a pool and its name; a service keeps no state. The list of all databases waits
    `wait_s` for their answers, and a change of all of them `change_s`.

    Unless there are `several`, it serves the single database. `sleeper` is None unless the databases may sleep.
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
        self._pool = pool
        self._create = create
        self._change_s = change_timeout_s
        self._pools = DatabasePools(directory, pool)
        self._survey = SummaryCache(directory, self._summary, list_timeout_s)
        self._sampled_jobs: dict[str, frozenset[int]] = {}

    @contextlib.asynccontextmanager
    async def lifespan(self) -> AsyncIterator[None]:
        """A context that closes all connections to the databases at its end."""
        async with self._pools.open():
            try:
                yield
            finally:
                await self._survey.clear()

    async def for_request(self, base: str, request: Request) -> AdminService:
        """Returns the service for a request below `base`. Raises HTTPException 400 or NotFoundError."""
        if (name := request.path_params.get(DATABASE_PARAM) if self.multidb else "") is None:
            wanted = base + database_path(request.scope["path"].removeprefix(base), "NAME")
            raise HTTPException(400, f"this relay has several databases, so the path must name one: {wanted}")
        return self._create(await self._pools.get(name), name)

    async def list_databases(self) -> DatabaseList:
        """Returns the state of all databases."""
        databases = await self._survey.summaries(self._sleeping())
        members = self._directory.members
        self._sampled_jobs = {name: jobs for name, jobs in self._sampled_jobs.items() if name in members}
        jobs = {each.name: self._jobs_of(each) for each in databases if each.state != "unavailable"}
        return build_database_list(self.replica, self._directory, databases, copy_findings(jobs))

    def _jobs_of(self, database: DatabaseSummary) -> frozenset[int]:
        if self.sleep_view and database.asleep:
            return self.sleep_view.cached_findings(database.name).sampled_jobs
        return self._sampled_jobs.get(database.name, frozenset())

    async def change_all(self, act: Callable[[AdminService], Awaitable[object]]) -> dict[str, str | None]:
        """Makes a change once in each database. Returns for each name why it has failed there, or None."""
        members = self._directory.members
        faults: dict[str, str | None] = dict.fromkeys(members, f"not finished within {self._change_s:g} s")

        async def change(section: DatabaseSection) -> object:
            try:
                async with self._briefly(section) as service:
                    return await act(service)
            finally:
                if self.sleep_view:
                    self.sleep_view.wake(section.name)

        def ended(name: str, outcome: Outcome[object]) -> None:
            if isinstance(outcome, Duplicate):
                del faults[name]
            else:
                faults[name] = scope_to_database(str(outcome.error), name) if isinstance(outcome, Failed) else None

        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(self._change_s):
                await FanOut(members, change, on_outcome=ended).run()
        await self._survey.clear()
        return faults

    def _sleeping(self) -> dict[str, DatabaseSummary]:
        if self.sleep_view is None:
            return {}
        known = {}
        for name, each in self._directory.members.items():
            if found := visit_times(self.sleep_view, name):
                known[name] = summarize_sleeping(name, found, self.sleep_view, overdue_s=2 * each.visit_s + 30)
            elif duplicate_of := self.sleep_view.cached_findings(name).duplicate_of:
                # The survey could not tell, since it does not ask the twin while that sleeps.
                known[name] = summarize_outcome(name, Duplicate(duplicate_of))
        return known

    async def _summary(self, section: DatabaseSection) -> DatabaseSummary:
        async with self._briefly(section) as service:
            try:
                overview = await service.overview()
            except SCHEMA_ERRORS:
                await _refuse_unusable_schema(section)
                raise
            if not overview.is_served:
                await _refuse_unusable_schema(section)
            self._sampled_jobs[section.name] = await service.sampled_jobs()
            return summarize(section.name, overview)

    @contextlib.asynccontextmanager
    async def _briefly(self, section: DatabaseSection) -> AsyncIterator[AdminService]:
        """Yields a service for a limited time. Its connection ends with it, or hundreds would exhaust a server."""
        limit_s = 2 * section.connect_timeout_s
        try:
            async with self._pool(section) as pool, asyncio.timeout(limit_s):
                yield self._create(pool, section.name)
        except TimeoutError:
            raise DatabaseUnavailableError(f"the database did not answer within {limit_s:g} s") from None


async def _refuse_unusable_schema(section: DatabaseSection) -> None:
    """Raises SchemaError if that is why no replica serves the database."""
    if not (
        schema := await compare_schema_version(section.current_dsn(), connect_timeout_s=section.connect_timeout_s)
    ).usable:
        raise SchemaError(schema.message)
