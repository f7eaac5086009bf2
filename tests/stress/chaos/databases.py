"""The servers of a run, their databases, and the application that works in each."""

import asyncio
from dataclasses import dataclass, field
from datetime import datetime
from pathlib import Path
from typing import NamedTuple

from psycopg import AsyncConnection

from relay.database.schema.migrate import migrate
from tests.stress.chaos import tenants
from tests.stress.chaos.producers import LOCKED, LOOSE, Producer, RuledProducer
from tests.stress.chaos.sampler import Sampler
from tests.support.postgres import Postgres

_TEMPLATE = "template"


class Blow(NamedTuple):
    """A time in which the replicas whose names are LIKE `replicas` could not write their outcomes.

    `sent` are the jobs that were in flight as the receiver saw it, for a crash that may have forgotten their claims.
    """

    replicas: str
    began: datetime
    ended: datetime
    sent: frozenset[int] = frozenset()


@dataclass
class Server:
    """A PostgreSQL. Whoever holds `turn` injects a fault, or needs the server without one."""

    postgres: Postgres
    turn: asyncio.Lock = field(default_factory=asyncio.Lock)

    async def prepare(self) -> None:
        """Makes the template of its databases: migrated, with the oracle's tables, and not synced."""
        dsn = self.postgres.create_database(_TEMPLATE)
        await migrate(dsn, endpoints=True)
        async with await AsyncConnection.connect(dsn, autocommit=True) as connection:
            for file in ("history.sql", "changes.sql", "tenants.sql"):
                await connection.execute((Path(__file__).parent / file).read_bytes())
            for key in LOCKED + LOOSE:
                await connection.execute(b"INSERT INTO chaos.entity VALUES (%s)", (key,))


class Member:
    """A database with its producers. A single one has the name "".

    With several there are two producers of plain jobs instead of four, and all rest for `rest_s` after each step.
    """

    def __init__(self, name: str, server: Server, seed: int, port: int, rest_s: float = 0.0) -> None:
        self.name = name
        self.server = server
        self.dbname = name or "chaos"
        self.dsn = server.postgres.dsn(self.dbname)
        #: Whether it has left the list for good. `dsn` then leads to a copy.
        self.left = False
        self.blows: list[Blow] = []
        own = {"database": name, "rest_s": rest_s}
        self.customers = tenants.Customers(self.dsn, f"{seed}{name}-customers", port, **own)
        self.of_tenants = tenants.TenantProducer(self.dsn, f"{seed}{name}-tenants", **own)
        self.producers = [
            *(Producer(self.dsn, f"{seed}{name}-{n}", **own) for n in range(2 if name else 4)),
            RuledProducer(self.dsn, f"{seed}{name}-rules", **own),
            self.of_tenants,
        ]
        self.sampler = Sampler(self.dsn, rest_s)
        self._tasks: list[asyncio.Task[None]] = []

    async def create(self) -> None:
        """Creates the database."""
        async with self.server.turn:
            await asyncio.to_thread(self.server.postgres.create_database, self.dbname, template=_TEMPLATE)

    def start(self) -> None:
        """Starts the producers, the customers and the sampler."""
        self._tasks = [asyncio.create_task(each.run()) for each in (*self.producers, self.customers, self.sampler)]

    async def stop(self) -> None:
        """Returns when they have ended. May be called twice."""
        for each in (*self.producers, self.customers, self.sampler):
            each.stopping = True
        await asyncio.gather(*self._tasks)
