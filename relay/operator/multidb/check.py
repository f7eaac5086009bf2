"""The part of `relay check` that finds problems across databases, such as connection limits and key collisions."""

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

# The number of recent jobs per database whose idempotency keys are checked for collisions.
_NEWEST_JOBS = 1_000
# The maximum number of idempotency keys held in memory for that check.
_MAX_KEYS = 200_000


def results_by_database(
    settings: Settings, outcomes: Mapping[str, Outcome[list[CheckResult]]]
) -> dict[str, list[CheckResult]]:
    """Returns each database's check results. A database that could not be checked gets one result with the reason."""

    def to_results(name: str, outcome: Outcome[list[CheckResult]]) -> list[CheckResult]:
        if isinstance(outcome, Done):
            return outcome.result
        if isinstance(outcome, Duplicate):
            return [CheckResult("database", "warning", outcome.message, (unreadable_finding(name, outcome),))]
        message = "; ".join([str(outcome.error), *database_file_errors(settings)])
        return [CheckResult("database", "fault", message, (unreadable_finding(name, outcome),))]

    return {name: to_results(name, outcome) for name, outcome in outcomes.items()}


@dataclass(slots=True)
class _Server:
    name: str
    allowed: int
    databases: int = 0
    replicas: int = 1


class CrossDatabaseCheck:
    """Collects each database's server, recent idempotency keys and job sample, and checks them across databases."""

    def __init__(self, settings: Settings) -> None:
        self._settings = settings
        self._servers: dict[datetime, _Server] = {}
        self._without_database_suffix = [
            name for name, destination in settings.destinations.items() if DATABASE_FIELD not in destination.key_suffix
        ]
        self._database_by_key: dict[tuple[str, str], str] = {}
        self._collisions: dict[str, CheckResult] = {}
        self._list_databases: list[str] = []
        self._sampled_jobs: dict[str, frozenset[int]] = {}

    async def add(self, section: DatabaseSection) -> None:
        """Collects data from one database. Skips a database that replicas cannot use, which other checks report."""
        keys = {"destinations": self._without_database_suffix, "limit": _NEWEST_JOBS}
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
                self._record_key(section.name, destination, key)
            if self._hosts_list(section):
                self._list_databases.append(section.name)

    def results(self) -> list[CheckResult]:
        """Returns the results: connection limits, databases that cannot sleep, cloned databases and key collisions."""
        collisions = [result for _, result in sorted(self._collisions.items())]
        return [*self._check_connections(), *self._check_kept_awake(), *self._check_copies(), *collisions]

    def _check_copies(self) -> Iterator[CheckResult]:
        """Returns one warning per group of databases that are copies of each other."""
        by_message: dict[str, list[Finding]] = {}
        for _, finding in sorted(copy_findings(self._sampled_jobs).items()):
            by_message.setdefault(finding.message, []).append(finding)
        return (CheckResult("copy", "warning", message, tuple(findings)) for message, findings in by_message.items())

    def _hosts_list(self, section: DatabaseSection) -> bool:
        """Whether this database is allowed to sleep, but stays awake because `databases.listed` queries it.

        Only the connection addresses are compared, so the same database under another address is not detected.
        """
        listed = self._settings.databases.listed
        if not (section.sleeps and listed.is_present):
            return False
        return database_address(section.current_dsn()) == database_address(
            control_section(self._settings.database, listed).current_dsn()
        )

    def _check_kept_awake(self) -> Iterator[CheckResult]:
        every = exact_duration(self._settings.databases.listed.every_s)
        for name in sorted(self._list_databases):
            message = (
                f"every replica runs the databases.listed query in {name} every {every}, so that database is never "
                "idle: to let it sleep, move the list to another database"
            )
            yield CheckResult("sleep", "warning", message)

    def _record_key(self, database: str, destination: str, key: str) -> None:
        if (other := self._database_by_key.get((destination, key))) is None:
            if len(self._database_by_key) < _MAX_KEYS:
                self._database_by_key[destination, key] = database
            return
        message = (
            f"{' and '.join(sorted([other, database]))} both have a job for {destination} with the idempotency key "
            f"{key}, so the receiver may drop one as a duplicate: add {DATABASE_FIELD} to "
            f"destinations.{destination}.key_suffix; see docs/deploy/merging-relays.md#preserve-idempotency-keys"
        )
        self._collisions.setdefault(destination, CheckResult("keys", "warning", message))

    def _check_connections(self) -> Iterator[CheckResult]:
        """Compares each server's connection limit with the number of connections that the replicas may need.

        A shortfall is only a warning, because the replicas may connect through a pooler.
        """
        sleeps = self._settings.database.sleeps
        for server in sorted(self._servers.values(), key=lambda server: server.name):
            per_replica, breakdown = self._connections_per_replica(server.databases)
            needed = server.replicas * per_replica
            message = (
                f"{server.name} allows {pluralize(server.allowed, 'connection')}; "
                f"{pluralize(server.replicas, 'replica')} can use up to {needed:,} (per replica: {breakdown}), "
                "excluding rollouts, the dashboard and the portal"
            )
            if needed > server.allowed:
                settings_to_lower = "database.max_awake or database.pool_size" if sleeps else "database.pool_size"
                yield CheckResult(
                    "server", "warning", f"{message}: raise max_connections, lower {settings_to_lower}, or use a pooler"
                )
            elif sleeps:
                capacity_note = (
                    "replicas are counted only in awake databases; the server has room for "
                    f"{pluralize(server.allowed // per_replica, 'replica')}"
                )
                yield CheckResult("server", "ok", f"{message}; {capacity_note}")
            else:
                yield CheckResult("server", "ok", message)

    def _connections_per_replica(self, databases: int) -> tuple[int, str]:
        """Returns a replica's maximum connections to a server with this number of `databases`, and a text breakdown."""
        common = self._settings.database
        if not common.sleeps:
            per_database = common.pool_size + self._settings.replica.notify
            return databases * per_database, f"{per_database} to each of {pluralize(databases, 'database')}"
        awake = min(common.max_awake, databases)
        maximum = common.model_copy(update={"max_awake": awake}).max_server_connections
        return maximum, f"{maximum:,} for visits and for keeping {awake:,} of {pluralize(databases, 'database')} awake"
