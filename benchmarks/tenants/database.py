"""A seeded template database and its copies. Each copy is one side of a comparison, and has at most one replica."""

import contextlib
from collections.abc import AsyncIterator
from dataclasses import dataclass
from itertools import count

from psycopg import AsyncConnection

from benchmarks.kit.installations import make_installation
from benchmarks.kit.ledger import Job
from benchmarks.tenants.ledger import TenantLedger, job_at, webhook_secret
from benchmarks.tenants.receivers import Receivers
from benchmarks.tenants.seed import PROBE_CAP_S, TOPIC, Population, plan_probes, seed
from relay.database.schema.migrate import migrate
from relay.local.sandbox import Sandbox
from tests.support.databases import connected, temporary_database
from tests.support.endpoints.installation import KEY
from tests.support.installation import Installation, Replica
from tests.support.ports import free_port
from tests.support.postgres import Postgres

#: The configured destinations. Each subscribes to the topic `NAME.paid`.
BUSY, QUIET = "busy", "quiet"
_NUMBERS = count()
_INSERT = """
INSERT INTO outbox.job (tenant, topic, entity_key, payload)
VALUES (%(tenant)s, %(topic)s, %(entity)s::text,
        json_build_object('owner', %(owner)s::text, 'entity', %(entity)s::text, 'n', 0))
"""


def routing_fields(owner: str) -> dict[str, str | None]:
    """Returns the tenant and topic that route a job to `owner`, which is a configured destination or a tenant."""
    configured = owner in {BUSY, QUIET}
    return {"owner": owner, "tenant": None if configured else owner, "topic": f"{owner}.paid" if configured else TOPIC}


def receiver_path(owner: str) -> str:
    """Returns the URL path of a configured destination, or of a tenant's first endpoint."""
    return f"/{owner}/{0 if owner in {BUSY, QUIET} else 1}"


@dataclass
class Tenants:
    """A copy of the seeded database. Its replica serves HTTP on `port`. `peak_mib` is updated when a replica stops."""

    installation: Installation
    connection: AsyncConnection
    population: Population
    ledger: TenantLedger
    port: int
    peak_mib: float = 0.0

    @property
    def replica(self) -> Replica:
        """The running replica."""
        [replica] = self.ledger.replicas
        return replica

    async def commit(self, owner: str) -> Job:
        """Commits a job with a new entity key for `owner`, which must have exactly one receiver."""
        entity = f"single-{next(_NUMBERS)}"
        job = job_at(receiver_path(owner), entity)
        self.ledger.expect([job])
        await self.connection.execute(_INSERT, {**routing_fields(owner), "entity": entity})
        return job

    async def start(self) -> None:
        """Starts the replica, and waits until it has delivered a job to an endpoint."""
        job = await self.commit("solo-0")
        self.ledger.replicas.append(await self.installation.spawn())
        assert await self.ledger.until(lambda: job in self.ledger.at_s), "a new replica delivered nothing"

    async def stop(self) -> None:
        """Kills the replica, if one is running. A graceful shutdown would wait for the hanging receivers."""
        if not self.ledger.replicas:
            return
        replica = self.ledger.replicas.pop()
        self.peak_mib = max(self.peak_mib, replica.peak_mib())
        await replica.kill()
        await self.connection.execute("DELETE FROM outbox.replica")


@dataclass(frozen=True)
class Template:
    """A seeded database. Its copies share the same receivers, which record to the ledger of the newest copy."""

    sandbox: Sandbox
    postgres: Postgres
    database: str
    population: Population
    receivers: Receivers

    @contextlib.asynccontextmanager
    async def copy(self) -> AsyncIterator[Tenants]:
        """Yields a copy of the database, in which the probes of failing endpoints are scheduled from now on."""
        name, port = f"{self.database}_{next(_NUMBERS)}", free_port()
        async with (
            temporary_database(self.postgres, self.database, name) as dsn,
            connected(dsn) as connection,
            self.installation(dsn, port) as installation,
        ):
            await plan_probes(connection)
            self.receivers.ledger = TenantLedger()
            tenants = Tenants(installation, connection, self.population, self.receivers.ledger, port)
            yield tenants
            await tenants.stop()

    def installation(self, dsn: str, port: int) -> Installation:
        """Returns an installation that delivers to the receivers, and serves HTTP on `port`."""
        destinations = {
            name: {"url": origin + receiver_path(name)}
            for name, origin in zip((BUSY, QUIET), self.receivers.working, strict=False)
        }
        installation = make_installation(self.sandbox, dsn)
        destinations |= self.receivers.destinations
        for name, settings in destinations.items():
            destinations[name] = {"topics": [f"{name}.paid"], "secrets": [{"env": name.upper()}], **settings}
            installation.environment[name.upper()] = webhook_secret(f"/{name}/0")
        endpoints = {
            "keys": [{"env": "ENDPOINT_KEY"}],
            "topics": {TOPIC: {}},
            "egress": ["127.0.0.1/32"],
            "insecure_http": True,
            "probe_cap_s": PROBE_CAP_S,
        }
        installation.configure(destinations, web={"port": port}, endpoints=endpoints)
        installation.environment["ENDPOINT_KEY"] = KEY
        if self.receivers.chain:
            installation.environment |= self.receivers.chain.environment
        if self.population.hosts:
            installation.module = "benchmarks.kit.hosts"
        return installation


async def template(
    sandbox: Sandbox, postgres: Postgres, name: str, population: Population, served: Receivers
) -> Template:
    """Migrates a database, and seeds it with endpoints at these receivers."""
    dsn = postgres.create_database(name)
    await migrate(dsn, endpoints=True)
    seeded = Template(sandbox, postgres, name, population, served)
    async with seeded.installation(dsn, free_port()) as installation, connected(dsn) as connection:
        await installation.succeed("sync")
        await seed(connection, population, served)
    return seeded
