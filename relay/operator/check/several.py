"""Checks what only shows when several databases are seen together."""

import contextlib
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from datetime import datetime

from relay.config import Settings, database_file_faults
from relay.config.sections import DatabaseSection
from relay.database.connection.faults import PRIVILEGE_MISSING, SCHEMA_MISSING, STANDBY
from relay.database.connection.pool import Database, server_name
from relay.model.destination import DATABASE_FIELD
from relay.operator.check.finding import Finding
from relay.operator.fan_out import Done, Duplicate, Outcome
from relay.text.counts import counted

# How many of the newest jobs of each database are compared, and how many keys are remembered for that.
_NEWEST = 1_000
_MOST_KEYS = 200_000


def coverage(settings: Settings, outcomes: Mapping[str, Outcome[list[Finding]]]) -> dict[str, list[Finding]]:
    """Returns the findings of each database; of one that was not checked, the reason."""

    def found(outcome: Outcome[list[Finding]]) -> list[Finding]:
        if isinstance(outcome, Done):
            return outcome.result
        if isinstance(outcome, Duplicate):
            return [Finding("database", "warning", outcome.sentence)]
        return [Finding("database", "fault", "; ".join([str(outcome.error), *database_file_faults(settings)]))]

    return {name: found(each) for name, each in outcomes.items()}


@dataclass(slots=True)
class _Server:
    name: str
    allowed: int
    databases: int = 0
    replicas: int = 1


class Survey:
    """Collects the servers and the newest idempotency keys of the databases."""

    def __init__(self, settings: Settings) -> None:
        self._settings = settings
        self._servers: dict[datetime, _Server] = {}
        self._unmarked = [name for name, each in settings.destinations.items() if DATABASE_FIELD not in each.key_suffix]
        self._owners: dict[tuple[str, str], str] = {}
        self._collisions: dict[str, Finding] = {}

    async def add(self, section: DatabaseSection) -> None:
        """Reads one database. It adds nothing if a replica could not use it, which the other checks report."""
        keys = {"destinations": self._unmarked, "most": _NEWEST}
        with contextlib.suppress(*SCHEMA_MISSING, *PRIVILEGE_MISSING, *STANDBY):
            async with Database(
                section.current_dsn, name="relay check", pool_size=1, prepared_statements=False
            ) as database:
                [row], newest = await database.transact(("server_connections", {}), ("newest_keys", keys))
            server = self._servers.setdefault(row.started_at, _Server(server_name(section.current_dsn()), row.allowed))
            server.databases += 1
            server.replicas = max(server.replicas, row.replicas)
            for destination, key in newest:
                self._note(section.name, destination, key)

    def findings(self) -> list[Finding]:
        """Returns what the databases that were added show together."""
        return [*self._connections(), *(each for _, each in sorted(self._collisions.items()))]

    def _note(self, database: str, destination: str, key: str) -> None:
        if (other := self._owners.get((destination, key))) is None:
            if len(self._owners) < _MOST_KEYS:
                self._owners[destination, key] = database
            return
        sentence = (
            f"{' and '.join(sorted([other, database]))} both have a job for {destination} with the idempotency key "
            f"{key}, so its receiver may drop one of them: put {DATABASE_FIELD} into "
            f"destinations.{destination}.key_suffix as in docs/deploy/merging-relays.md#keep-the-keys"
        )
        self._collisions.setdefault(destination, Finding("keys", "warning", sentence))

    def _connections(self) -> Iterator[Finding]:
        """No faults, since a pooler may stand between the replicas and the server."""
        each = self._settings.database.pool_size + self._settings.replica.notify
        for server in sorted(self._servers.values(), key=lambda server: server.name):
            needed = server.replicas * server.databases * each
            sentence = (
                f"{server.name} allows {counted(server.allowed, 'connection')}; up to {needed:,} are for "
                f"{counted(server.replicas, 'replica')} with {each} to each of "
                f"{counted(server.databases, 'database')}, without rollouts, dashboard and portal"
            )
            if needed <= server.allowed:
                yield Finding("server", "ok", sentence)
            else:
                advice = "raise max_connections, lower database.pool_size, or use a pooler"
                yield Finding("server", "warning", f"{sentence}: {advice}")
