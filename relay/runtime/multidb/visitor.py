"""Asks a database for its identity, and whether it has work."""

import contextlib
import math
import time
from collections.abc import AsyncIterator, Sequence
from typing import NamedTuple

from relay import __version__
from relay.config.sections import DatabaseSection
from relay.database.connection.errors import SCHEMA_ERRORS
from relay.database.connection.pool import Database
from relay.database.connection.session import Session, open_session
from relay.database.row import Row
from relay.database.schema.migrate import compare_schema_version
from relay.database.schema.migration import SchemaComparison, known_migrations
from relay.database.statements import Parameters, Statement, as_jsonb
from relay.engine.fleet.health_reports import apply_fleet_deliveries, read_health_statement
from relay.errors import SchemaError
from relay.model.fleet import HEARTBEAT_TTL_S
from relay.model.flow import FlowState, StoredHold
from relay.model.multidb import VisitRow
from relay.multidb import visit_schedule
from relay.multidb.directory import read_identity
from relay.multidb.lifecycle import DUE_SOON_S, WorkCheckResult
from relay.runtime.multidb.findings_cache import FindingsCache
from relay.runtime.multidb.incident_check import check_incidents
from relay.runtime.process import Process
from relay.telemetry.counters import Gauge
from relay.text.commands import scope_to_database


class VisitOutcome(NamedTuple):
    """A database's answer to a visit. A database that never sleeps is not asked for work, and has no `details`."""

    work: WorkCheckResult
    identity: str | None = None
    details: VisitRow | None = None
    incidents_due: bool = False


_ALWAYS = WorkCheckResult(due_in_s=0.0, visit_in_s=math.inf)


class _Known(NamedTuple):
    """A cached answer without work. It is valid until `until_s`, while visit.sql returns the same `change_token`."""

    change_token: str
    found: VisitRow
    until_s: float
    #: The parameter `skipping` of the query that gave this answer.
    skipping: object


def require_usable_schema(schema: SchemaComparison, name: str) -> None:
    """Raises SchemaError unless a replica can use the schema of the database with this name."""
    if not schema.usable:
        raise SchemaError(scope_to_database(schema.message, name))


class Visitor:
    """Runs visit.sql and visit_work.sql, and tells the scheduler which destinations the database waits for.

    All its times are on the monotonic clock.
    """

    def __init__(self, process: Process, section: DatabaseSection) -> None:
        self._process = process
        self._section = section
        #: When the database last answered.
        self.seen_s = -math.inf
        #: The database's latest sample.
        self.gauges: Sequence[Gauge] = ()
        #: The destinations that were paused when the database last answered.
        self.paused: Sequence[str] = ()
        self._known: _Known | None = None
        settings = process.settings
        has_dashboard = not process.until_idle and bool(settings.web.admin_token or settings.web.viewer_token)
        has_list = settings.databases.is_present and has_dashboard
        #: Only the dashboard's list of several databases needs it.
        self.findings_cache = FindingsCache(process, section) if has_list and section.sleeps else None

    async def visit(self) -> VisitOutcome:
        """Asks the database for work on a new connection, whose errors say more than a pool's. Raises SchemaError."""
        if not self._section.sleeps:
            await self._compare()
            return VisitOutcome(_ALWAYS)
        async with self._session() as session:
            if self.seen_s == -math.inf:
                await self._recall(session)
            answer = await self._ask_on_visit(session)
            answered_s = time.monotonic()
            # A database with work is about to wake, and must not wait for this.
            findings_cache = (
                self.findings_cache
                if self.findings_cache and self.findings_cache.is_due and answer.work.due_in_s > DUE_SOON_S
                else None
            )
            may_have_findings = findings_cache is not None and await findings_cache.sample(session)
        checks_incidents = answer.incidents_due and answer.work.due_in_s > DUE_SOON_S
        if findings_cache is None and not checks_incidents:
            return answer
        if checks_incidents and await check_incidents(self._process, self._section):
            return answer._replace(work=answer.work._replace(due_in_s=0.0))  # the event is a job to deliver
        if findings_cache and may_have_findings:
            await findings_cache.read()
        work, took_s = answer.work, time.monotonic() - answered_s
        return answer._replace(work=work._replace(due_in_s=work.due_in_s - took_s, visit_in_s=work.visit_in_s - took_s))

    async def _recall(self, session: Session) -> None:
        """Reads each stored Retry-After, and for a run what earlier ones have recorded."""
        of_run: list[Statement] = [("failing_destinations_state", {})] if self._process.until_idle else []
        waits, *outages = await session.transact(("stored_holds", {}), *of_run)
        self._hold(waits)
        self._process.scheduler.restore((row.name, row.into(FlowState)) for rows in outages for row in rows)

    async def load_holds(self, database: Database) -> None:
        """Reads each stored Retry-After through a pool. The first claim would be sooner than the first heartbeat."""
        self._hold(await database.fetch("stored_holds", {}))

    def _hold(self, rows: Sequence[Row]) -> None:
        if rows:
            self._process.scheduler.apply_holds([row.into(StoredHold) for row in rows], rows[0].now_epoch_s)

    async def _ask_on_visit(self, session: Session) -> VisitOutcome:
        began_s, known, parameters = time.monotonic(), self._known, self._parameters(waking=True)
        if known is None or began_s >= known.until_s or known.skipping != self._process.skip_dead_destinations:
            [visit], [work], *_ = await session.transact(("visit", parameters), *self._question(parameters))
        else:
            [[visit]] = await session.transact(("visit", parameters))
            if visit.change_token == known.change_token:
                return self._answer(visit, known.found, began_s)
            [work], *_ = await session.transact(*self._question(parameters))
        if (work.schema or 0) < known_migrations()[-1].version:
            await self._compare()
        answer = self._remember(visit, work, began_s, parameters)
        await self._hear_of_deliveries(session)
        return answer

    async def _hear_of_deliveries(self, session: Session) -> None:
        """Reads what other replicas have delivered while this one was not connected, which may end its alarms."""
        scheduler, database, asked_s = self._process.scheduler, self._section.name, time.monotonic()
        if names := scheduler.awaiting_delivery(database):
            [rows] = await session.transact(read_health_statement(names))
            apply_fleet_deliveries(scheduler.dispatcher.queues, rows, database, asked_s)

    async def check_work(self, database: Database, *, waking: bool = False) -> VisitOutcome:
        """Asks the database for its identity and its work through a pool. `DatabaseScheduler.held` gets `waking`."""
        if not self._section.sleeps:
            return VisitOutcome(_ALWAYS, await read_identity(database))
        began_s, parameters = time.monotonic(), self._parameters(waking=waking)
        [visit], [work], *_ = await database.transact(("visit", parameters), *self._question(parameters))
        if waking:
            self._process.context.retry_history.restore_outages(self._section.name, work.failing or {}, began_s)
        return self._remember(visit, work, began_s, parameters)

    def _question(self, parameters: Parameters) -> list[Statement]:
        """Returns the statements that ask for work, and that record the breakers again which visit.sql has removed."""
        statements: list[Statement] = [("visit_work", parameters)]
        if breakers := self._process.scheduler.breakers():
            statements.append(("visit_breakers", {"breakers": as_jsonb(breakers), "soon_s": DUE_SOON_S}))
        return statements

    async def _compare(self) -> None:
        section = self._section
        require_usable_schema(
            await compare_schema_version(section.current_dsn(), connect_timeout_s=section.connect_timeout_s),
            section.name,
        )

    @contextlib.asynccontextmanager
    async def _session(self) -> AsyncIterator[Session]:
        section = self._section
        try:
            async with open_session(
                section.current_dsn,
                name=f"{self._process.connection_name} visit",
                connect_timeout_s=section.connect_timeout_s,
                statement_timeout_s=section.statement_timeout_s,
            ) as session:
                yield session
        except SCHEMA_ERRORS:
            await self._compare()
            raise

    def _remember(self, visit: Row, work: Row, began_s: float, asked: Parameters) -> VisitOutcome:
        self.gauges = [Gauge(*each) for each in work.gauges]
        found, scheduler = work.into(VisitRow), self._process.scheduler
        self.paused = found.paused or ()
        lasts = visit.change_token is not None and found.due_in_s is None and not found.needs_maintenance
        self._known = (
            _Known(visit.change_token, found, began_s + self._maintenance_interval_s(), asked["skipping"])
            if lasts
            else None
        )
        scheduler.resume(found.resumed or {}, began_s)
        if found.held is not None:
            due = [(name, retries) for name, retries, in_s in found.held if in_s <= DUE_SOON_S]
            # Sorted, so that first attempts replace the retries of the same destination.
            scheduler.set_waitlists(self._section.name, dict(sorted(due, reverse=True)))
        return self._answer(visit, found, began_s)

    def _answer(self, visit: Row, found: VisitRow, began_s: float) -> VisitOutcome:
        self.seen_s = time.monotonic()
        # Counted from the start of the statement, which cannot see a job that was committed later.
        took_s, section = self.seen_s - began_s, self._section
        in_s = visit_schedule.next_visit_in_s(
            section.name, time.time() - took_s, every_s=section.visit_s, lag=self._process.visit_lag
        )
        if found.needs_maintenance and found.has_active_peer:
            # Another replica is doing the maintenance. By this time it has written its last sample, unless it has more
            # work or has died.
            in_s = min(in_s, (section.sleep_after_s or 0.0) + HEARTBEAT_TTL_S)
        due_in_s = math.inf if found.due_in_s is None else found.due_in_s
        later_s = [held_s for _, _, held_s in found.held or () if held_s > DUE_SOON_S]
        visit_in_s = min(in_s - took_s, due_in_s, *later_s)
        if self._process.until_idle and due_in_s > DUE_SOON_S:
            # Work that is due later is left to the next run. Otherwise one of many databases would always be awake, and
            # the run would never end.
            visit_in_s = section.visit_s
        work = WorkCheckResult(due_in_s, visit_in_s, bool(found.held), found.needs_maintenance, found.has_active_peer)
        return VisitOutcome(work, found.identity, found, visit.incidents_due)

    def _parameters(self, *, waking: bool) -> Parameters:
        process, name = self._process, self._section.name
        findings = process.findings.for_visits(time.time())
        return {
            "name": process.locked_by,
            "version": __version__,
            "every_s": self._section.visit_s,
            "destinations": sorted(process.destinations),
            "skipping": process.skip_dead_destinations,
            "held": process.scheduler.blocked_destinations(name, retry=False, waking=waking),
            "held_retries": process.scheduler.blocked_destinations(name, retry=True, waking=waking),
            "endpoints": process.endpoint_policy is not None,
            "sifts": (budgets := process.endpoint_budgets) is not None
            and not budgets.in_mass_failure(time.monotonic()),
            "until_idle": process.until_idle,
            "maintenance_every_s": self._maintenance_interval_s(),
            "findings": as_jsonb(findings) if findings else None,
        }

    def _maintenance_interval_s(self) -> float:
        process, retention, policy = self._process, self._process.retention(), self._process.endpoint_policy
        ages_s = [retention.done_s, retention.dead_s, retention.attempt_s]
        ages_s += [age_s for each in process.destinations.values() for age_s in (each.retention.done_s, each.max_age_s)]
        ages_s += [policy.disable_after_s, policy.discard_after_s] if policy else []
        return visit_schedule.maintenance_interval_s(ages_s)
