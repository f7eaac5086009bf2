"""The PostgreSQL servers of a chaos run, their databases, and the simulated application in each database."""

import asyncio
import random
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from psycopg import AsyncConnection
from psycopg.conninfo import make_conninfo

from relay.database.schema.migrate import migrate
from tests.stress.chaos import captures, tenants, timers
from tests.stress.chaos.canaries import Canaries
from tests.stress.chaos.liveness import Journal
from tests.stress.chaos.oracle import FaultWindow
from tests.stress.chaos.plan import Plan
from tests.stress.chaos.producers import LOCKED_ENTITIES, UNLOCKED_ENTITIES, Producer, RulesProducer
from tests.stress.chaos.sampler import Sampler
from tests.support.history import INSTALL_HISTORY
from tests.support.postgres import Postgres

#: `LOGIN` is the role of replicas and commands. `LISTENER` is the role for LISTEN, which is pooled in session mode.
LOGIN, LISTENER = "relay", "listener"
_TEMPLATE = "template"
# In a multi-database run, producers pause longer, so that the total load stays below that of a single-database run.
_REST_S, _REST_OF_SEVERAL_S = 0.05, 0.6


@dataclass
class Server:
    """A PostgreSQL server. The relay connects to `port`, which is the pooler's port or, without a pooler, `far_port`.

    `far_port` reaches the server with the plan's simulated network latency. Hold the `turn` lock to inject a fault, or
    to use the server while no fault is active.
    """

    postgres: Postgres
    port: int
    far_port: int
    turn: asyncio.Lock = field(default_factory=asyncio.Lock)

    def dsn(self, dbname: str, user: str = LOGIN) -> str:
        """Returns the connection string that the relay uses."""
        return f"postgresql://{user}@127.0.0.1:{self.port}/{dbname}"

    async def prepare(self, plan: Plan) -> None:
        """Creates the roles and a migrated template database that has the oracle tables but is not synced."""
        dsn = self.postgres.create_database(_TEMPLATE)
        owner = make_conninfo(dsn, user=LOGIN) if plan.has("one_login") else dsn
        await _execute(dsn, f"CREATE ROLE {LOGIN} LOGIN; CREATE ROLE {LISTENER} LOGIN IN ROLE {LOGIN}".encode())
        if plan.has("one_login"):
            await _execute(dsn, f"ALTER DATABASE {_TEMPLATE} OWNER TO {LOGIN}".encode())
        await migrate(owner, endpoints=plan.has("endpoints"))
        if not plan.has("one_login"):
            await _execute(dsn, f"GRANT outbox_relay TO {LOGIN}".encode())
        if plan.has("captures"):
            await _execute(owner, captures.SETUP_SQL)
        await _execute(dsn, INSTALL_HISTORY)
        for file in ("changes.sql", "tenants.sql"):
            await _execute(dsn, (Path(__file__).parent / file).read_bytes())
        await _execute(dsn, timers.SETUP_SQL)
        await _execute(
            dsn,
            b"INSERT INTO chaos.entity SELECT unnest(%s::text[])",
            LOCKED_ENTITIES + UNLOCKED_ENTITIES + timers.ENTITIES,
        )


async def _execute(dsn: str, statement: bytes, *parameters: object) -> None:
    async with await AsyncConnection.connect(dsn, autocommit=True) as connection:
        await connection.execute(statement, parameters or None)


class AppDatabase:
    """A database and its simulated application.

    In a single-database run, `name` is empty. A `quiet` database only gets canary jobs. `wake` sends a wake request for
    the named database and returns the HTTP status.
    """

    def __init__(
        self,
        name: str,
        server: Server,
        *,
        quiet: bool = False,
        plan: Plan,
        journal: Journal,
        origin: str,
        wake: Callable[[str], Awaitable[int]],
    ) -> None:
        self.name = name
        self.server = server
        self.quiet = quiet
        self.dbname = name or "chaos"
        #: Direct connection for the application and the oracles, without the pooler or added latency.
        self.dsn = server.postgres.dsn(self.dbname)
        #: Whether the database was permanently removed from the list. If so, `dsn` points to a copy.
        self.left = False
        self.blows: list[FaultWindow] = []
        #: Faults that can make a claimed job wait for its lease to expire, but cannot cause a duplicate request.
        self.cuts: list[FaultWindow] = []
        self.plan = plan
        self._wake = wake
        self._committed = asyncio.Event()
        seed, rest_s = f"{plan.seed}{name}", _REST_OF_SEVERAL_S if name else _REST_S
        own = {"database": name, "rest_s": rest_s}
        self.canaries = Canaries(self.dsn, plan, journal, database=name, quiet=quiet, origin=origin)
        self.customers = tenants.EndpointChanger(self.dsn, f"{seed}-customers", origin, **own)
        by_feature = {
            "endpoints": [tenants.TenantProducer(self.dsn, f"{seed}-tenants", **own), self.customers],
            "rules": [RulesProducer(self.dsn, f"{seed}-rules", **own)],
            "captures": [captures.Writer(self.dsn, f"{seed}-captures", **own)],
            "timers": [timers.TimerProducer(self.dsn, f"{seed}-timers-{n}", **own) for n in range(2)],
        }
        plain = [Producer(self.dsn, f"{seed}-{n}", **own) for n in range(2 if name else 4)]
        further = [each for feature, some in by_feature.items() if plan.has(feature) for each in some]
        #: All producers except `canaries`.
        self.producers = [] if quiet else [*plain, *further]
        self.sampler = Sampler(self.dsn, rest_s)
        self._tasks: list[asyncio.Task[None]] = []
        self._background: list[asyncio.Task[None]] = []

    async def create(self) -> None:
        """Creates the database."""
        async with self.server.turn:
            await asyncio.to_thread(self.server.postgres.create_database, self.dbname, template=_TEMPLATE)

    async def rows(self, statement: bytes, *parameters: object) -> list[Any]:
        """Runs a query on a new connection and returns its rows."""
        async with await AsyncConnection.connect(self.dsn, autocommit=True, connect_timeout=5) as connection:
            return await (await connection.execute(statement, parameters or None)).fetchall()

    def start(self) -> None:
        """Starts the application and the sampler."""
        for each in (self.canaries, *self.producers):
            each.on_commit = self.wake
        working = [self.canaries, *self.producers, *([] if self.quiet else [self.sampler])]
        self._tasks = [asyncio.create_task(each.run()) for each in working]
        if self.plan.wakes:
            self._background.append(asyncio.create_task(self._send_wake_requests()))
        if self.plan.sleeps:
            self._background.append(asyncio.create_task(self._work_in_bursts()))

    def wake(self) -> None:
        """Triggers a wake request, if the plan uses wake requests."""
        self._committed.set()

    async def stop(self) -> None:
        """Stops the producers and the sampler and waits for them. Safe to call more than once."""
        for each in (self.canaries, *self.producers, self.sampler):
            each.stopping = True
        await asyncio.gather(*self._tasks)

    def close(self) -> None:
        """Cancels the background tasks, including the one that sends wake requests."""
        for task in self._background:
            task.cancel()

    async def _send_wake_requests(self) -> None:
        """Sends a wake request after commits. Retries on failure, because a run is too short to wait for a visit."""
        while True:
            await self._committed.wait()
            self._committed.clear()
            if await self._wake(self.name) != 202 and not self.left:
                self._committed.set()
            await asyncio.sleep(0.2)

    async def _work_in_bursts(self) -> None:
        rng = random.Random(f"{self.plan.seed}{self.name}-bursts")
        while True:
            for is_idle, seconds in ((False, rng.uniform(3.0, 8.0)), (True, rng.uniform(3.0, 12.0))):
                for each in self.producers:
                    each.is_idle = is_idle
                await asyncio.sleep(seconds)
