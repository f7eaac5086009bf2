"""One side of a comparison: a copy of a seeded database, its receivers, and at most one replica."""

import asyncio
import contextlib
import subprocess
import time
from collections.abc import AsyncIterator, Callable
from dataclasses import dataclass, field
from itertools import count
from pathlib import Path
from typing import Any

from psycopg import AsyncConnection

from benchmarks.stage import ENVIRONMENT
from benchmarks.tenants.ledger import Ledger, secret_of
from benchmarks.tenants.receivers import Receivers
from benchmarks.tenants.seed import PROBE_CAP_S, TOPIC, Population, plan_probes, seed
from relay.database.schema.migrate import migrate
from relay.local.sandbox import Sandbox
from tests.support.configuration import write
from tests.support.databases import connected, copy_of
from tests.support.endpoints.installation import KEY
from tests.support.ports import free_port
from tests.support.postgres import Postgres
from tests.support.program import Program, ended

#: How long a job may stay away, while nothing else arrives, before it counts as lost.
PATIENCE_S = 60.0
#: The configured destinations. Each subscribes to the topic `NAME.paid`.
BUSY, QUIET = "busy", "quiet"
_NUMBERS = count()
_INSERT = """
INSERT INTO outbox.job (tenant, topic, entity_key, payload)
VALUES (%(tenant)s, %(topic)s, %(entity)s::text,
        json_build_object('owner', %(owner)s::text, 'entity', %(entity)s::text, 'n', 0))
"""


def addressed(owner: str) -> dict[str, str | None]:
    """The tenant and the topic of a job for a configured destination, or for a tenant."""
    configured = owner in {BUSY, QUIET}
    return {"owner": owner, "tenant": None if configured else owner, "topic": f"{owner}.paid" if configured else TOPIC}


@dataclass
class Side:
    """`expected` counts the jobs that must arrive. `peak_mib` is the most memory that a stopped replica has had."""

    sandbox: Sandbox
    database: str
    dsn: str
    connection: AsyncConnection
    population: Population
    receivers: Receivers
    expected: int = 0
    peak_mib: float = 0.0
    port: int = field(default_factory=free_port)
    replica: subprocess.Popen[bytes] | None = None

    def __post_init__(self) -> None:
        self.ledger = self.receivers.ledger = Ledger()

    async def value(self, query: str, *parameters: object) -> Any:
        """The one value of a query."""
        [(found,)] = await (await self.connection.execute(query.encode(), parameters or None)).fetchall()
        return found

    async def commit(self, owner: str) -> tuple[str, float]:
        """Commits a job of a new entity for an owner with one receiver. Returns the entity, and the time."""
        entity = f"single-{next(_NUMBERS)}"
        await self.connection.execute(_INSERT, {**addressed(owner), "entity": entity})
        self.expected += 1
        return entity, time.monotonic()

    async def until(self, holds: Callable[[], bool]) -> bool:
        """Waits until `holds`, or until nothing has arrived for a long time. Returns whether it holds."""
        began_s = time.monotonic()
        while not holds() and time.monotonic() < max(began_s, self.ledger.last_s) + PATIENCE_S:
            assert self.replica is not None
            assert self.replica.poll() is None, self._log.read_text()[-2000:]
            await asyncio.sleep(0.005)
        return holds()

    async def command(self, *arguments: str) -> None:
        """Runs a relay command, which must succeed."""
        await self._program().succeed(*arguments)

    async def start(self) -> None:
        """Starts the replica, and returns when it has delivered a job to an endpoint."""
        entity, _ = await self.commit("solo-0")
        self.replica = self._program().start("run")
        assert await self.until(lambda: entity in self.ledger.at_s), "a new replica delivered nothing"

    async def stop(self) -> None:
        """Kills the replica, since a drain would wait for the receivers that hang."""
        if self.replica is None:
            return
        if self.replica.poll() is None:
            self.peak_mib = max(self.peak_mib, peak_mib(self.replica.pid))
        self.replica.kill()
        await ended(self.sandbox, self.replica)
        self.replica = None
        await self.connection.execute("DELETE FROM outbox.replica")
        assert "_crashed" not in self._log.read_text(), self._log.read_text()[-2000:]

    @property
    def _log(self) -> Path:
        return self.sandbox.path / f"{self.database}.log"

    def _program(self) -> Program:
        """Writes the configuration for the receivers as they are now."""
        destinations = {
            name: {"url": f"{origin}/{name}/0", "topics": [f"{name}.paid"], "secrets": [{"env": name.upper()}]}
            for name, origin in zip((BUSY, QUIET), self.receivers.answering, strict=False)
        }
        for name, own in self.receivers.destinations.items():
            destinations[name] = {"topics": [f"{name}.paid"], "secrets": [{"env": name.upper()}], **own}
        endpoints = {
            "keys": [{"env": "ENDPOINT_KEY"}],
            "topics": {TOPIC: {}},
            "egress": ["127.0.0.1/32"],
            "insecure_http": True,
            "probe_cap_s": PROBE_CAP_S,
        }
        settings = {"database": {"dsn": self.dsn}, "web": {"port": self.port}}
        file = self.sandbox.path / f"{self.database}.yaml"
        write(file, {**settings, "destinations": destinations, "endpoints": endpoints})
        secrets = {"ENDPOINT_KEY": KEY, **{name.upper(): secret_of(f"/{name}/0") for name in destinations}}
        module = "benchmarks.hosts" if self.population.hosts else "relay"
        trust = self.receivers.chain.environment if self.receivers.chain else {}
        return Program(self.sandbox, {**ENVIRONMENT, **secrets, **trust}, file, module=module)


def peak_mib(pid: int) -> float:
    """The most resident memory that a running process has had."""
    [line] = [line for line in Path(f"/proc/{pid}/status").read_text().splitlines() if line.startswith("VmHWM")]
    return int(line.split()[1]) / 1024


@dataclass(frozen=True)
class Template:
    """A seeded database. Its copies share its receivers, and the newest has their ledger."""

    sandbox: Sandbox
    postgres: Postgres
    database: str
    population: Population
    receivers: Receivers

    @contextlib.asynccontextmanager
    async def copy(self) -> AsyncIterator[Side]:
        """A side whose broken endpoints have their first probes now."""
        name = f"{self.database}_{next(_NUMBERS)}"
        async with copy_of(self.postgres, self.database, name) as dsn, connected(dsn) as connection:
            await plan_probes(connection)
            side = Side(self.sandbox, name, dsn, connection, self.population, self.receivers)
            try:
                yield side
            finally:
                await side.stop()


async def template(
    sandbox: Sandbox, postgres: Postgres, name: str, population: Population, served: Receivers
) -> Template:
    """Migrates a database, and seeds it with endpoints at these receivers."""
    dsn = postgres.create_database(name)
    await migrate(dsn, endpoints=True)
    async with connected(dsn) as connection:
        await Side(sandbox, name, dsn, connection, population, served).command("sync")
        await seed(connection, population, served)
    return Template(sandbox, postgres, name, population, served)
