"""A replica whose DNS records the test controls, and which can connect only to the test's own servers."""

import contextlib
import json
from collections.abc import AsyncIterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from psycopg import AsyncConnection

from tests.support.endpoints.installation import KEY, SECTION
from tests.support.guard import network_guard
from tests.support.installation import Installation
from tests.support.queries import Connection, rows, until, value
from tests.system.receivers.hosts import closed_port

_INSERT = """
INSERT INTO outbox.job (tenant, topic, payload, max_attempts) VALUES (%s, 'order.paid', '{}', 1) RETURNING id
"""
_CONTROL = "INSERT INTO outbox.job (destination, topic, payload, max_attempts) VALUES ('control', 't', '{}', 1)"
# A job never finishes if its endpoint failed validation, so `fault` also counts as an outcome.
_ENDED = """
SELECT bool_and(j.finished_at IS NOT NULL OR e.fault IS NOT NULL)
  FROM outbox.job j JOIN outbox.endpoint e ON e.name = j.destination
 WHERE j.id = ANY (%s)
"""
_OUTCOMES = """
SELECT j.tenant, CASE WHEN e.fault IS NOT NULL THEN 'refused when saved' ELSE coalesce(a.error_class, j.status) END
  FROM outbox.job j
  JOIN outbox.endpoint e ON e.name = j.destination
  LEFT JOIN outbox.attempt a ON a.job_id = j.id
 WHERE j.id = ANY (%s)
"""


@dataclass(frozen=True)
class GuardedReplica:
    """Controls a guarded replica through its database and the directory with its network guard's files."""

    connection: Connection
    folder: Path

    def set_dns_records(self, names: Mapping[str, Sequence[str]]) -> None:
        """Makes these host names resolve to these addresses from now on."""
        unfinished = self.folder / "names.new"
        unfinished.write_text(
            json.dumps({name: [each] for name, each in {"localhost": ["127.0.0.1"], **names}.items()})
        )
        unfinished.replace(self.folder / "names.json")

    def stopped(self) -> list[str]:
        """Returns the addresses of the connection attempts that the network guard blocked."""
        return (self.folder / "refused").read_text().split()

    async def add(self, tenant: str, url: str) -> None:
        """Adds an endpoint."""
        await self.connection.execute("SELECT outbox.add_endpoint(%s, %s)", (tenant, url))

    async def sealed(self) -> None:
        """Waits until the replica has validated and sealed (encrypted) all endpoints."""
        await until(self.connection, "SELECT bool_and(unsealed IS NULL) FROM outbox.endpoint")

    async def send(self, *tenants: str) -> dict[str, str]:
        """Inserts a single-attempt job for each tenant, and returns each tenant's outcome.

        The outcome is `done`, the error class, or `refused when saved` if the endpoint failed validation.
        """
        ids = [await value(self.connection, _INSERT, tenant) for tenant in tenants]
        await until(self.connection, _ENDED, ids)
        return dict(await rows(self.connection, _OUTCOMES, ids))


@contextlib.asynccontextmanager
async def guarded_replica(
    installation: Installation,
    folder: Path,
    ports: Sequence[int],
    section: Mapping[str, object],
    defaults: Mapping[str, object],
) -> AsyncIterator[GuardedReplica]:
    """Runs a replica that can connect only to its database and to these ports on 127.0.0.1.

    `section` overrides the `endpoints` settings. `egress` keeps its default unless `section` sets it.
    """
    async with await AsyncConnection.connect(installation.dsn, autocommit=True) as connection:
        (folder / "ports.json").write_text(json.dumps([*ports, connection.info.port]))
        found = GuardedReplica(connection, folder)
        found.set_dns_records({})
        with closed_port() as port:
            installation.environment |= {"ENDPOINT_KEY": KEY, network_guard.SETTINGS_VARIABLE: str(folder)}
            endpoints = {**{key: SECTION[key] for key in SECTION if key != "egress"}, **section}
            control = {"url": f"http://127.0.0.1:{port}/", "proxy": None}
            installation.configure({"control": control}, endpoints=endpoints, defaults=defaults)
            for command in ("migrate", "sync"):
                done = await installation.command(command)
                assert done.code == 0, done.error
            try:
                await installation.start()
                # Before any test uses an external address, verify that the guard blocks a connection to an unlisted
                # local port.
                await connection.execute(_CONTROL)
                await until(connection, "SELECT count(*) > 0 FROM outbox.attempt")
                assert set(found.stopped()) == {"127.0.0.1"}
                (folder / "refused").write_text("")
                yield found
            finally:
                await installation.close()
