"""One server with many databases, and two replicas that list some or all of them."""

import asyncio
import contextlib
import os
import secrets
import time
from collections import Counter
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

import httpx
from psycopg import AsyncConnection, sql
from psycopg.conninfo import make_conninfo

from benchmarks.kit.installations import make_installation
from benchmarks.kit.jobs import DESTINATION
from benchmarks.kit.ledger import Job
from benchmarks.multidb.ledger import DatabaseLedger
from benchmarks.multidb.plan import SLOTS
from benchmarks.sleep.connection_monitor import ConnectionMonitor
from benchmarks.sleep.plan import POOL_SIZE, REPLICAS, SLEEP_AFTER_S, Plan
from relay.local.sandbox import Sandbox
from tests.support.configuration import SINGLE, database_settings
from tests.support.databases import connected
from tests.support.installation import Installation, Replica
from tests.support.ports import free_port, wait_for_port
from tests.support.postgres import Postgres
from tests.support.queries import rows

_TEMPLATE = "synced"
_TOKEN = secrets.token_urlsafe()
# The maximum number of short-lived producer connections. Together with the connections to the busy databases and the
# monitor's, this stays well within the 44 connections that the replicas leave free.
_MAX_PRODUCER_CONNECTIONS = 8
_JOBS = """
INSERT INTO outbox.job (topic, destination, entity_key, payload)
SELECT %s, %s, 'entity-' || n %% 2, '{}' FROM generate_series(1, %s::integer) AS n ORDER BY n
RETURNING id
"""


@dataclass
class ListedDatabases:
    """The databases that both replicas list. `busy` has an open connection to each busy database."""

    postgres: Postgres
    plan: Plan
    names: Sequence[str]
    busy: Mapping[str, AsyncConnection]
    ports: Sequence[int]
    ledger: DatabaseLedger
    monitor: ConnectionMonitor
    client: httpx.AsyncClient
    _producer_slots: asyncio.Semaphore = field(default_factory=lambda: asyncio.Semaphore(_MAX_PRODUCER_CONNECTIONS))

    async def commit(self, database: str, number: int = 1) -> tuple[Job, float]:
        """Commits `number` jobs, alternating between two entities. Returns the first job and the commit time."""
        async with contextlib.AsyncExitStack() as stack:
            if (connection := self.busy.get(database)) is None:
                await stack.enter_async_context(self._producer_slots)
                connection = await stack.enter_async_context(connected(self.postgres.dsn(database)))
            jobs = [(database, job) for (job,) in await rows(connection, _JOBS, database, DESTINATION, number)]
            self.ledger.expect(jobs)
            return jobs[0], time.monotonic()

    async def wake(self, database: str, replica_index: int) -> None:
        """Sends a wake request to one replica, chosen round-robin by `replica_index`."""
        response = await self.client.post(
            f"http://127.0.0.1:{self.ports[replica_index % len(self.ports)]}/wake/{database}"
        )
        assert response.status_code == httpx.codes.ACCEPTED, f"/wake/{database}: {response.status_code} {response.text}"

    async def until(self, condition: Callable[[], bool]) -> bool:
        """Waits until `condition` returns true or the plan's deadline passes, and returns the final result."""
        return await self.ledger.until(condition, self.plan.deadline_s)

    async def settled(self) -> None:
        """Waits until both replicas have visited every database, and all databases are asleep."""
        pairs = len(REPLICAS) * len(self.names)
        assert await self.until(lambda: len(self.monitor.opened()) == pairs), (
            "the replicas did not visit every database"
        )
        visited_s = time.monotonic()
        assert await self.until(
            lambda: time.monotonic() > max([visited_s, *self.monitor.awake_s.values()]) + SLEEP_AFTER_S
        ), "idle databases do not fall asleep"


@dataclass
class Server:
    """The database server. `totals` sums all ledger counts, and `logged` counts the replicas' warnings and errors."""

    sandbox: Sandbox
    postgres: Postgres
    plan: Plan
    totals: Counter[str] = field(default_factory=Counter)
    connections: dict[str, int] = field(default_factory=lambda: dict.fromkeys(REPLICAS, 0))
    logged: Counter[str] = field(default_factory=Counter)

    @property
    def log(self) -> Path:
        """The path of the PostgreSQL log."""
        return self.sandbox.path / "postgres.log"

    async def prepare(self) -> None:
        """Creates a migrated and synced template, the replicas' roles, and the table that lists databases."""
        dsn = await asyncio.to_thread(self.postgres.create_database, _TEMPLATE)
        # The URL is a placeholder, because neither command sends a request.
        async with self._installation("http://127.0.0.1/", **database_settings({SINGLE: dsn})) as installation:
            for command in ("migrate", "sync"):
                await installation.succeed(command)
        async with connected(self.postgres.dsn()) as connection:
            await connection.execute("CREATE TABLE listed (name text PRIMARY KEY)")
            await connection.execute("GRANT SELECT ON listed TO outbox_relay")
            for name in REPLICAS:
                role = sql.Identifier(name)
                await connection.execute(sql.SQL("CREATE ROLE {} LOGIN IN ROLE outbox_relay").format(role))

    async def copy(self, names: Sequence[str]) -> None:
        """Creates or recreates each of these databases as a copy of the template."""
        async with connected(self.postgres.dsn()) as connection:
            # FILE_COPY does not write the data to WAL, but needs two checkpoints, which are fast only without fsync.
            await connection.execute("ALTER SYSTEM SET fsync = off")
            await connection.execute("SELECT pg_reload_conf()")
            create = sql.SQL("CREATE DATABASE {} TEMPLATE {} STRATEGY file_copy")
            for name in map(sql.Identifier, names):
                await connection.execute(sql.SQL("DROP DATABASE IF EXISTS {} WITH (FORCE)").format(name))
                await connection.execute(create.format(name, sql.Identifier(_TEMPLATE)))
            if not self.plan.noisy:
                await asyncio.to_thread(os.sync)  # otherwise the copies are flushed during a measurement
                await connection.execute("ALTER SYSTEM RESET fsync")
                await connection.execute("SELECT pg_reload_conf()")

    @contextlib.asynccontextmanager
    async def listed(self, names: Sequence[str]) -> AsyncIterator[ListedDatabases]:
        """Starts two replicas that list these databases, and yields once all databases are asleep."""
        async with contextlib.AsyncExitStack() as stack:
            enter, ledger = stack.enter_async_context, DatabaseLedger(named=True)
            control = await enter(connected(self.postgres.dsn()))
            await control.execute("TRUNCATE listed")
            await control.execute("INSERT INTO listed SELECT unnest(%s::text[])", [list(names)])
            busy = {name: await enter(connected(self.postgres.dsn(name))) for name in names[: self.plan.busy]}
            client = httpx.AsyncClient(trust_env=False, timeout=60, headers={"Authorization": f"Bearer {_TOKEN}"})
            url, monitor = await enter(ledger.served()), ConnectionMonitor(control, self.log)
            ports = [free_port() for _ in REPLICAS]
            for name, port in zip(REPLICAS, ports, strict=True):
                ledger.replicas.append(await enter(self._replica(name, url, port)))
            listed = ListedDatabases(self.postgres, self.plan, names, busy, ports, ledger, monitor, await enter(client))
            group = await enter(asyncio.TaskGroup())
            stack.callback(group.create_task(monitor.sample()).cancel)
            await listed.settled()
            for port in ports:
                await wait_for_port(port)
            yield listed
        self.totals.update(ledger.counts())
        for name in REPLICAS:
            self.connections[name] = max(self.connections[name], monitor.peaks[name])

    @contextlib.asynccontextmanager
    async def _replica(self, name: str, url: str, port: int) -> AsyncIterator[Replica]:
        """Runs a replica under its own role. Afterward, counts its log events, and prints the first of each kind."""
        listed = {
            "dsn": make_conninfo(self.postgres.dsn(), user=name),
            "query": "SELECT name, name AS dbname FROM listed",
        }
        sleep = {"sleep_after_s": SLEEP_AFTER_S, "visit_s": self.plan.visit_s, "max_awake": self.plan.max_awake}
        web = {"port": port, "wake_token": {"env": "WAKE_TOKEN"}}
        async with self._installation(
            url, **database_settings({}, listed, pool_size=POOL_SIZE, **sleep), web=web
        ) as installation:
            installation.environment["WAKE_TOKEN"] = _TOKEN
            replica = await installation.spawn(name)
            yield replica
        for event in replica.events:
            if not self.logged[event["event"]]:
                print(f"  {name} logged: {str(event)[:2000]}", flush=True)
            self.logged[event["event"]] += 1

    def _installation(self, url: str, **groups: Mapping[str, object]) -> Installation:
        installation = make_installation(self.sandbox)
        installation.configure({DESTINATION: {"url": url, "max_in_flight": SLOTS}}, **groups, log={"level": "warning"})
        return installation
