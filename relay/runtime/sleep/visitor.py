"""Asks a database whether it has work, and remembers the answer."""

import contextlib
import math
import time
from collections.abc import AsyncIterator, Sequence
from typing import NamedTuple

from relay import __version__
from relay.config.sections import DatabaseSection
from relay.database.connection.faults import SCHEMA_MISSING
from relay.database.connection.pool import Database
from relay.database.connection.session import Session, open_session
from relay.database.row import Row
from relay.database.schema.migrate import compare
from relay.database.schema.migration import known_migrations
from relay.database.statements import Parameters
from relay.model.sleep import Visited
from relay.rules import visits
from relay.rules.shares import ALIVE_S
from relay.runtime.member import refuse_unusable
from relay.runtime.process import Process
from relay.telemetry.tally import Gauge


class _Known(NamedTuple):
    """An answer without any work. It stands until `until_s`, as long as visit.sql returns the same `calm`."""

    calm: str
    found: Visited
    until_s: float


class Visitor:
    """Runs visit.sql and visit_work.sql. All its times are on the monotonic clock."""

    def __init__(self, process: Process, section: DatabaseSection) -> None:
        self._process = process
        self._section = section
        #: When the database last answered.
        self.seen_s = -math.inf
        #: When the next visit is due: the regular one, or one for a time that the last visit has found.
        self.next_s = -math.inf
        #: The database's latest sample.
        self.gauges: Sequence[Gauge] = ()
        self._known: _Known | None = None

    async def visit(self) -> Visited:
        """Asks on a connection of its own. Raises SchemaError if the database lacks a migration."""
        began_s, known = time.monotonic(), self._known
        parameters = self._parameters()
        async with self._session() as session:
            if known is None or began_s >= known.until_s:
                [[visit], [work]] = await session.transact(("visit", parameters), ("visit_work", parameters))
            else:
                [[visit]] = await session.transact(("visit", parameters))
                if visit.calm == known.calm:
                    return self._plan(known.found, began_s)
                [[work]] = await session.transact(("visit_work", parameters))
        if (work.schema or 0) < known_migrations()[-1].version:
            refuse_unusable(await compare(self._section.current_dsn()), self._section.name)
        return self._remember(visit, work, began_s)

    async def look(self, database: Database) -> Visited:
        """Asks through the pool of a database that is awake."""
        began_s, parameters = time.monotonic(), self._parameters()
        [[visit], [work]] = await database.transact(("visit", parameters), ("visit_work", parameters))
        return self._remember(visit, work, began_s)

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
        except SCHEMA_MISSING:
            refuse_unusable(await compare(section.current_dsn()), section.name)
            raise

    def _remember(self, visit: Row, work: Row, began_s: float) -> Visited:
        self.gauges = [Gauge(*each) for each in work.gauges]
        found = work.into(Visited)
        lasts = visit.calm is not None and found.due_in_s is None and not found.untidy
        self._known = _Known(visit.calm, found, began_s + self._tidy_s()) if lasts else None
        return self._plan(found, began_s)

    def _plan(self, found: Visited, began_s: float) -> Visited:
        self.seen_s = time.monotonic()
        # Counted from the start of the statement, which cannot see a job that was committed later.
        epoch_s, lag = time.time() - (self.seen_s - began_s), self._process.visit_lag
        in_s = visits.next_visit_in_s(self._section.name, epoch_s, every_s=self._section.visit_s, lag=lag)
        if found.untidy and found.attended:
            # By then the other replica has left its last sample, unless it has more work or has died.
            in_s = min(in_s, (self._section.sleep_after_s or 0.0) + ALIVE_S)
        self.next_s = min(began_s + in_s, math.inf if found.due_in_s is None else self.seen_s + found.due_in_s)
        return found

    def _parameters(self) -> Parameters:
        process = self._process
        return {
            "name": process.locked_by,
            "version": __version__,
            "every_s": self._section.visit_s,
            "destinations": sorted(process.destinations),
            "endpoints": process.endpoint_policy is not None,
            "tidy_s": self._tidy_s(),
        }

    def _tidy_s(self) -> float:
        process, retention, policy = self._process, self._process.retention(), self._process.endpoint_policy
        ages_s = [retention.done_s, retention.dead_s, retention.attempt_s]
        ages_s += [age_s for each in process.destinations.values() for age_s in (each.retention.done_s, each.max_age_s)]
        ages_s += [policy.disable_after_s, policy.discard_after_s] if policy else []
        return visits.tidy_s(ages_s)
