"""Checks a database for work, and reads its identity.

A *visit* runs this check on a brief connection to a sleeping database. A *hold* is a stored Retry-After delay.
"""

import contextlib
import math
import time
from collections.abc import AsyncIterator, Sequence
from typing import NamedTuple

from relay import __version__
from relay.captures import declared
from relay.captures.refreshing import MAX_RETRY_S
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
from relay.model.subscription import UnlistedTopic
from relay.multidb import visit_schedule
from relay.multidb.directory import read_identity
from relay.multidb.lifecycle import DUE_SOON_S, WorkCheckResult
from relay.rules.matching.listing import build_listing, unpark_in_s
from relay.runtime.multidb.findings_cache import FindingsCache
from relay.runtime.multidb.incident_check import check_incidents
from relay.runtime.process import Process
from relay.runtime.subscriber import Subscriber
from relay.telemetry.counters import Gauge
from relay.text.commands import scope_to_database
from relay.text.escaping import printable


class VisitOutcome(NamedTuple):
    """The result of a check for work. A database that never sleeps always reports work, and has no `details`."""

    work: WorkCheckResult
    identity: str | None = None
    details: VisitRow | None = None
    incidents_due: bool = False


_ALWAYS_HAS_WORK = WorkCheckResult(due_in_s=0.0, visit_in_s=math.inf)


class _CachedResult(NamedTuple):
    """A cached "no work" result. It is valid until `until_s`, as long as visit.sql returns the same `change_token`."""

    change_token: str
    found: VisitRow
    until_s: float
    #: The destinations that had `on_dead: skip` when the result was cached. A change invalidates the result.
    skipping: object


def require_usable_schema(schema: SchemaComparison, name: str) -> None:
    """Raises SchemaError unless a replica can use the schema of the database with this name."""
    if not schema.usable:
        raise SchemaError(scope_to_database(schema.message, name))


class Visitor:
    """Checks one database for work (visit.sql, visit_work.sql), and records which destinations it is waiting for.

    All times are monotonic.
    """

    def __init__(self, process: Process, section: DatabaseSection) -> None:
        self._process = process
        self._section = section
        #: When the database last responded to a check for work.
        self.seen_s = -math.inf
        #: The gauge values that the last check read from the database.
        self.gauges: Sequence[Gauge] = ()
        #: The destinations that were paused at the last check.
        self.paused: Sequence[str] = ()
        #: Whether the last check found the database read-only by default; None before the first check.
        self.is_read_only: bool | None = None
        #: With `--until-idle`, why a query capture cannot turn its changes into jobs; see `read_capture_failure`.
        self.capture_failure: str | None = None
        self.subscriber = Subscriber(process)
        self._cached: _CachedResult | None = None
        settings = process.settings
        has_dashboard = not process.until_idle and bool(settings.web.admin_token or settings.web.viewer_token)
        has_list = settings.databases.is_present and has_dashboard
        #: Needed only for the dashboard's multi-database overview, and only if the database can sleep.
        self.findings_cache = FindingsCache(process, section) if has_list and section.sleeps else None

    async def visit(self) -> VisitOutcome:
        """Checks for work on a new connection, which reports more specific errors than a pool. Raises SchemaError."""
        if not self._section.sleeps:
            await self._check_schema()
            return VisitOutcome(_ALWAYS_HAS_WORK)
        async with self._session() as session:
            if self.seen_s == -math.inf:
                await self._load_saved_state(session)
                await self.read_capture_failure(session)
            outcome = await self._check_on_session(session)
            answered_s = time.monotonic()
            # Skip the dashboard's diagnosis if work is due, because it would delay the wake-up.
            findings_cache = (
                self.findings_cache
                if self.findings_cache and self.findings_cache.is_due and outcome.work.due_in_s > DUE_SOON_S
                else None
            )
            may_have_findings = findings_cache is not None and await findings_cache.sample(session)
        checks_incidents = outcome.incidents_due and outcome.work.due_in_s > DUE_SOON_S
        if findings_cache is None and not checks_incidents:
            return outcome
        if checks_incidents and await check_incidents(self._process, self._section):
            return outcome._replace(work=outcome.work._replace(due_in_s=0.0))  # deliver the new incident event
        if findings_cache and may_have_findings:
            await findings_cache.read()
        work, elapsed_s = outcome.work, time.monotonic() - answered_s
        return outcome._replace(
            work=work._replace(due_in_s=work.due_in_s - elapsed_s, visit_in_s=work.visit_in_s - elapsed_s)
        )

    async def _load_saved_state(self, session: Session) -> None:
        """Loads the stored Retry-After delays and, with `--until-idle`, the outage state saved by earlier runs."""
        outage_statements: list[Statement] = [("failing_destinations_state", {})] if self._process.until_idle else []
        holds, *outages = await session.transact(("stored_holds", {}), *outage_statements)
        self._apply_holds(holds)
        self._process.scheduler.restore((row.name, row.into(FlowState)) for rows in outages for row in rows)

    async def read_capture_failure(self, database: Database | Session) -> None:
        """Updates `capture_failure` from the database, because a run may end before a failed batch is due again."""
        if self._process.until_idle:
            [rows] = await database.transact(("query_failures", {}))
            failures = (f"the query capture {name} is failing ({printable(error)})" for name, error in rows)
            self.capture_failure = "; ".join(failures) or None

    async def load_holds(self, database: Database) -> None:
        """Loads the stored Retry-After delays now, because the first claim runs before a heartbeat would load them."""
        self._apply_holds(await database.fetch("stored_holds", {}))

    def _apply_holds(self, rows: Sequence[Row]) -> None:
        if rows:
            self._process.scheduler.apply_holds([row.into(StoredHold) for row in rows], rows[0].now_epoch_s)

    async def _check_on_session(self, session: Session) -> VisitOutcome:
        began_s, cached, parameters = time.monotonic(), self._cached, self._parameters(waking=True)
        if cached is None or began_s >= cached.until_s or cached.skipping != self._process.skip_dead_destinations:
            [visit], [work], *_ = await self._visit(session, parameters, *self._work_statements(parameters))
        else:
            [visit], *_ = await self._visit(session, parameters)
            if visit.change_token == cached.change_token:
                return self._build_outcome(visit, cached.found, began_s)
            [work], *_ = await session.transact(*self._work_statements(parameters))
        if (work.schema or 0) < known_migrations()[-1].version:
            await self._check_schema()
        outcome = self._record_result(visit, work, began_s, parameters)
        await self._read_fleet_deliveries(session)
        return outcome

    async def _read_fleet_deliveries(self, session: Session) -> None:
        """Reads other replicas' recent deliveries, which may show that a failing destination has recovered."""
        scheduler, database, asked_s = self._process.scheduler, self._section.name, time.monotonic()
        if names := scheduler.awaiting_delivery(database):
            [rows] = await session.transact(read_health_statement(names))
            apply_fleet_deliveries(scheduler.dispatcher.queues, rows, database, asked_s)

    async def check_work(self, database: Database, *, waking: bool = False) -> VisitOutcome:
        """Reads the database's identity and checks for work, through a pool.

        `waking` is true if the database is about to wake; see `DatabaseScheduler.blocked_destinations`.
        """
        if not self._section.sleeps:
            return VisitOutcome(_ALWAYS_HAS_WORK, await read_identity(database))
        began_s, parameters = time.monotonic(), self._parameters(waking=waking)
        [visit], [work], *_ = await self._visit(database, parameters, *self._work_statements(parameters))
        if waking:
            self._process.context.retry_history.restore_outages(self._section.name, work.failing or {}, began_s)
        return self._record_result(visit, work, began_s, parameters)

    def _work_statements(self, parameters: Parameters) -> list[Statement]:
        """Returns the work query, plus a statement that rewrites the breaker states, which visit.sql deletes."""
        statements: list[Statement] = [("visit_work", parameters)]
        if breakers := self._process.scheduler.breakers():
            statements.append(("visit_breakers", {"breakers": as_jsonb(breakers), "soon_s": DUE_SOON_S}))
        return statements

    async def _visit(
        self, database: Database | Session, parameters: Parameters, *statements: Statement
    ) -> Sequence[Sequence[Row]]:
        """Runs visit.sql and `statements`, and checks whether this replica has topics to add."""
        results = await database.transact(("visit", parameters), *statements)
        await self.subscriber.check(database)
        return results

    async def _check_schema(self) -> None:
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
            await self._check_schema()
            raise

    def _record_result(self, visit: Row, work: Row, began_s: float, parameters: Parameters) -> VisitOutcome:
        self.gauges = [Gauge(*gauge) for gauge in work.gauges]
        details, scheduler = work.into(VisitRow, due_in_s=self._due_in_s(work)), self._process.scheduler
        self.paused = details.paused or ()
        is_idle = details.due_in_s is None and not details.needs_maintenance and not work.unlisted
        is_cacheable = visit.change_token is not None and is_idle
        self._cached = (
            _CachedResult(visit.change_token, details, began_s + self._maintenance_interval_s(), parameters["skipping"])
            if is_cacheable
            else None
        )
        scheduler.resume(details.resumed or {}, began_s)
        if details.held is not None:
            due = [(name, retries) for name, retries, delay_s in details.held if delay_s <= DUE_SOON_S]
            # Sort `retries=False` last, so that it wins if a destination has both first attempts and retries.
            scheduler.set_waitlists(self._section.name, dict(sorted(due, reverse=True)))
        return self._build_outcome(visit, details, began_s)

    def _due_in_s(self, work: Row) -> float | None:
        """Returns the `due_in_s` of visit_work.sql, or the time until this replica unparks jobs if that is sooner."""
        due_in_s: float | None = work.due_in_s
        if not work.unlisted:
            return due_in_s
        listing = build_listing(self._process.destinations.values(), self._process.endpoint_topics())
        times_s = [due_in_s, *(unpark_in_s(UnlistedTopic(*each), listing) for each in work.unlisted)]
        return min((in_s for in_s in times_s if in_s is not None and in_s < math.inf), default=None)

    def _build_outcome(self, visit: Row, details: VisitRow, began_s: float) -> VisitOutcome:
        self.seen_s, self.is_read_only = time.monotonic(), visit.read_only
        # Time the next check from the start of the query, because the query cannot see jobs committed after that.
        elapsed_s, section = self.seen_s - began_s, self._section
        delay_s = visit_schedule.next_visit_in_s(
            section.name, time.time() - elapsed_s, every_s=section.visit_s, lag=self._process.visit_lag
        )
        if details.needs_maintenance and details.has_active_peer:
            # Another replica is doing the maintenance. Check again when that replica should be finished, in case it has
            # died in the meantime.
            delay_s = min(delay_s, (section.sleep_after_s or 0.0) + HEARTBEAT_TTL_S)
        due_in_s = math.inf if details.due_in_s is None else details.due_in_s
        later_s = [held_s for _, _, held_s in details.held or () if held_s > DUE_SOON_S]
        visit_in_s = min(delay_s - elapsed_s, due_in_s, *later_s)
        if self._process.until_idle and due_in_s > DUE_SOON_S:
            # Work that is due later is left to the next run. Otherwise one of many databases would always be awake, and
            # the run would never end.
            visit_in_s = section.visit_s
        work = WorkCheckResult(
            due_in_s, visit_in_s, bool(details.held), details.needs_maintenance, details.has_active_peer
        )
        return VisitOutcome(work, details.identity, details, visit.incidents_due)

    def _parameters(self, *, waking: bool) -> Parameters:
        process, section, name = self._process, self._section, self._section.name
        findings = process.findings.for_visits(time.time())
        return {
            "name": process.locked_by,
            "version": __version__,
            "every_s": section.visit_s,
            "destinations": sorted(process.destinations),
            "skipping": process.skip_dead_destinations,
            "held": process.scheduler.blocked_destinations(name, retry=False, waking=waking),
            "held_retries": process.scheduler.blocked_destinations(name, retry=True, waking=waking),
            "endpoints": process.endpoint_policy is not None,
            "sifts": (budgets := process.endpoint_budgets) is not None
            and not budgets.in_mass_failure(time.monotonic()),
            "until_idle": process.until_idle,
            "maintenance_every_s": self._maintenance_interval_s(),
            # A broken capture is retried at about every visit, but rarely enough that the database can sleep.
            "max_capture_retry_s": max(section.visit_s / 2, 4 * (section.sleep_after_s or 0.0), MAX_RETRY_S),
            "captures": declared.to_parameter(process.settings.declared_captures()),
            "findings": as_jsonb(findings) if findings else None,
        }

    def _maintenance_interval_s(self) -> float:
        process, retention, policy = self._process, self._process.retention(), self._process.endpoint_policy
        ages_s = [retention.done_s, retention.dead_s, retention.attempt_s]
        ages_s += [
            age_s
            for destination in process.destinations.values()
            for age_s in (destination.retention.done_s, destination.max_age_s)
        ]
        ages_s += [policy.disable_after_s, policy.discard_after_s] if policy else []
        return visit_schedule.maintenance_interval_s(ages_s)
