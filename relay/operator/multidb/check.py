"""Checks what only shows when several databases are seen together."""

import contextlib
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from datetime import datetime

from relay.config import Settings, database_file_errors
from relay.config.multidb.section import control_section
from relay.config.sections import DatabaseSection
from relay.database.connection.errors import PRIVILEGE_ERRORS, SCHEMA_ERRORS, STANDBY_ERRORS
from relay.database.connection.pool import Database, database_address, server_name
from relay.model.destination import DATABASE_FIELD
from relay.model.finding import Finding
from relay.multidb.fan_out import Done, Duplicate, Outcome
from relay.multidb.findings import copy_findings, unreadable_finding
from relay.operator.check_result import CheckResult
from relay.operator.findings.diagnosis import sample_job_hashes
from relay.text.counts import pluralize
from relay.text.times import exact_duration

# How many of the newest jobs of each database are compared, and how many keys are remembered for that.
_NEWEST_JOBS = 1_000
_MOST_KEYS = 200_000


def results_by_database(
    settings: Settings, outcomes: Mapping[str, Outcome[list[CheckResult]]]
) -> dict[str, list[CheckResult]]:
    """Returns the verdicts of each database. For a database that was not checked, one verdict says why."""

    def found(name: str, outcome: Outcome[list[CheckResult]]) -> list[CheckResult]:
        if isinstance(outcome, Done):
            return outcome.result
        if isinstance(outcome, Duplicate):
            return [CheckResult("database", "warning", outcome.message, (unreadable_finding(name, outcome),))]
        sentence = "; ".join([str(outcome.error), *database_file_errors(settings)])
        return [CheckResult("database", "fault", sentence, (unreadable_finding(name, outcome),))]

    return {name: found(name, each) for name, each in outcomes.items()}


@dataclass(slots=True)
class _Server:
    name: str
    allowed: int
    databases: int = 0
    replicas: int = 1


class CrossDatabaseCheck:
    """Collects the servers, the newest idempotency keys and some jobs of the databases."""

    def __init__(self, settings: Settings) -> None:
        self._settings = settings
        self._servers: dict[datetime, _Server] = {}
        self._unmarked = [name for name, each in settings.destinations.items() if DATABASE_FIELD not in each.key_suffix]
        self._owners: dict[tuple[str, str], str] = {}
        self._collisions: dict[str, CheckResult] = {}
        self._with_list: list[str] = []
        self._sampled_jobs: dict[str, frozenset[int]] = {}

    async def add(self, section: DatabaseSection) -> None:
        """Reads one database. It adds nothing if a replica could not use it, which the other checks report."""
        keys = {"destinations": self._unmarked, "limit": _NEWEST_JOBS}
        with contextlib.suppress(*SCHEMA_ERRORS, *PRIVILEGE_ERRORS, *STANDBY_ERRORS):
            async with Database(
                section.current_dsn, name="relay check", pool_size=1, prepared_statements=False
            ) as database:
                [row], newest = await database.transact(("server_connections", {}), ("newest_keys", keys))
                self._sampled_jobs[section.name] = await sample_job_hashes(database)
            server = self._servers.setdefault(row.started_at, _Server(server_name(section.current_dsn()), row.allowed))
            server.databases += 1
            server.replicas = max(server.replicas, row.replicas)
            for destination, key in newest:
                self._note(section.name, destination, key)
            if self._has_list(section):
                self._with_list.append(section.name)

    def results(self) -> list[CheckResult]:
        """Returns the verdicts across all added databases: connections, databases kept awake, copies and collisions."""
        collisions = [each for _, each in sorted(self._collisions.items())]
        return [*self._connections(), *self._kept_awake(), *self._copies(), *collisions]

    def _copies(self) -> Iterator[CheckResult]:
        """One verdict for the databases that are copies of each other."""
        by_sentence: dict[str, list[Finding]] = {}
        for _, each in sorted(copy_findings(self._sampled_jobs).items()):
            by_sentence.setdefault(each.message, []).append(each)
        return (CheckResult("copy", "warning", sentence, tuple(found)) for sentence, found in by_sentence.items())

    def _has_list(self, section: DatabaseSection) -> bool:
        """Whether the list's query runs in this database, which should sleep. Only the addresses are compared."""
        listed = self._settings.databases.listed
        if not (section.sleeps and listed.is_present):
            return False
        return database_address(section.current_dsn()) == database_address(
            control_section(self._settings.database, listed).current_dsn()
        )

    def _kept_awake(self) -> Iterator[CheckResult]:
        every = exact_duration(self._settings.databases.listed.every_s)
        for name in sorted(self._with_list):
            sentence = (
                f"every replica runs the databases.listed query in {name} every {every}, so that database is never "
                "idle: to let it sleep, move the list to another database"
            )
            yield CheckResult("sleep", "warning", sentence)

    def _note(self, database: str, destination: str, key: str) -> None:
        if (other := self._owners.get((destination, key))) is None:
            if len(self._owners) < _MOST_KEYS:
                self._owners[destination, key] = database
            return
        sentence = (
            f"{' and '.join(sorted([other, database]))} both have a job for {destination} with the idempotency key "
            f"{key}, so the receiver may drop one as a duplicate: add {DATABASE_FIELD} to "
            f"destinations.{destination}.key_suffix; see docs/deploy/merging-relays.md#keep-the-keys"
        )
        self._collisions.setdefault(destination, CheckResult("keys", "warning", sentence))

    def _connections(self) -> Iterator[CheckResult]:
        """Compares each server's connections with those that the replicas need.

        A shortfall is only a warning, since a pooler may stand between the replicas and the server.
        """
        sleeps = self._settings.database.sleeps
        for server in sorted(self._servers.values(), key=lambda server: server.name):
            of_replica, spread = self._of_replica(server.databases)
            needed = server.replicas * of_replica
            sentence = (
                f"{server.name} allows {pluralize(server.allowed, 'connection')}; {pluralize(server.replicas, 'replica')} "
                f"can use up to {needed:,} (per replica: {spread}), excluding rollouts, the dashboard and the portal"
            )
            if needed > server.allowed:
                lower = "database.max_awake or database.pool_size" if sleeps else "database.pool_size"
                yield CheckResult(
                    "server", "warning", f"{sentence}: raise max_connections, lower {lower}, or use a pooler"
                )
            elif sleeps:
                room = (
                    "replicas are counted only in awake databases; the server has room for "
                    f"{pluralize(server.allowed // of_replica, 'replica')}"
                )
                yield CheckResult("server", "ok", f"{sentence}; {room}")
            else:
                yield CheckResult("server", "ok", sentence)

    def _of_replica(self, databases: int) -> tuple[int, str]:
        """Returns how many connections a replica may have to a server with so many databases, and what for."""
        common = self._settings.database
        if not common.sleeps:
            each = common.pool_size + self._settings.replica.notify
            return databases * each, f"{each} to each of {pluralize(databases, 'database')}"
        awake = min(common.max_awake, databases)
        most = common.model_copy(update={"max_awake": awake}).max_server_connections
        return most, f"{most:,} for visits and for keeping {awake:,} of {pluralize(databases, 'database')} awake"
