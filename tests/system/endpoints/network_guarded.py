"""A replica with a resolver of the test's own, which cannot connect to anything but the test's servers."""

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
# A job waits for ever if a replica has found a fault in its endpoint.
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
    """The replica's database, and the folder of its network guard."""

    connection: Connection
    folder: Path

    def answer(self, names: Mapping[str, Sequence[str]]) -> None:
        """Gives these names their addresses from now on."""
        unfinished = self.folder / "names.new"
        unfinished.write_text(
            json.dumps({name: [each] for name, each in {"localhost": ["127.0.0.1"], **names}.items()})
        )
        unfinished.replace(self.folder / "names.json")

    def stopped(self) -> list[str]:
        """The addresses to which the replica has tried to connect in vain."""
        return (self.folder / "refused").read_text().split()

    async def add(self, tenant: str, url: str) -> None:
        """Adds an endpoint."""
        await self.connection.execute("SELECT outbox.add_endpoint(%s, %s)", (tenant, url))

    async def sealed(self) -> None:
        """Waits until the replica has checked all endpoints."""
        await until(self.connection, "SELECT bool_and(unsealed IS NULL) FROM outbox.endpoint")

    async def send(self, *tenants: str) -> dict[str, str]:
        """Gives each tenant a job with one attempt. Returns `done`, or the class of the error, for each."""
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
    """Runs a replica that can connect to these ports of 127.0.0.1. `section` has `egress` only if it is given."""
    async with await AsyncConnection.connect(installation.dsn, autocommit=True) as connection:
        (folder / "ports.json").write_text(json.dumps([*ports, connection.info.port]))
        found = GuardedReplica(connection, folder)
        found.answer({})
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
                # No test names a foreign address before the guard has stopped a connection to a port of our own.
                await connection.execute(_CONTROL)
                await until(connection, "SELECT count(*) > 0 FROM outbox.attempt")
                assert set(found.stopped()) == {"127.0.0.1"}
                (folder / "refused").write_text("")
                yield found
            finally:
                await installation.close()
