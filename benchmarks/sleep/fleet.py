"""One server with many databases, and two replicas that list some or all of them."""

import asyncio
import contextlib
import json
import os
import secrets
import subprocess
import time
from collections import Counter
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

import httpx
from psycopg import AsyncConnection, sql
from psycopg.conninfo import make_conninfo

from benchmarks.databases.ledger import Ledger
from benchmarks.databases.plan import SLOTS
from benchmarks.jobs import NAME
from benchmarks.sleep.plan import POOL_SIZE, REPLICAS, SLEEP_AFTER_S, Plan
from benchmarks.sleep.watch import Watch
from benchmarks.stage import ENVIRONMENT
from relay.local.sandbox import Sandbox
from tests.support.configuration import SINGLE, serving, write
from tests.support.ports import free_port, listens
from tests.support.postgres import Postgres
from tests.support.program import Program, ended

_TEMPLATE = "synced"
_TOKEN = secrets.token_urlsafe()
# With the busy databases' and the watch's, these stay well within the 44 connections that the replicas leave.
_PASSING = 8
_JOBS = """
INSERT INTO outbox.job (topic, destination, entity_key, payload)
SELECT %s, %s, 'entity-' || n %% 2, '{}' FROM generate_series(1, %s::integer) AS n ORDER BY n
RETURNING id
"""


@dataclass(frozen=True)
class Replica:
    """A `relay run`, and the port of its HTTP server."""

    process: subprocess.Popen[bytes]
    port: int
    log: Path


@dataclass
class Fleet:
    """`busy` has a connection to each busy database. `expected` counts the jobs that must arrive."""

    server: Postgres
    plan: Plan
    names: Sequence[str]
    busy: Mapping[str, AsyncConnection]
    replicas: Sequence[Replica]
    ledger: Ledger
    watch: Watch
    client: httpx.AsyncClient
    expected: int = 0
    _passing: asyncio.Semaphore = field(default_factory=lambda: asyncio.Semaphore(_PASSING))

    async def commit(self, database: str, jobs: int = 1) -> tuple[int, float]:
        """Commits jobs of two entities. Returns the first one's id, and the time of the commit."""
        async with contextlib.AsyncExitStack() as stack:
            if (connection := self.busy.get(database)) is None:
                await stack.enter_async_context(self._passing)
                connection = await stack.enter_async_context(await _connect(self.server, database))
            cursor = await connection.execute(_JOBS, (database, NAME, jobs))
            committed_s = time.monotonic()
            self.expected += jobs
            return (await cursor.fetchall())[0][0], committed_s

    async def wake(self, database: str, turn: int) -> None:
        """Sends a wake request to the replica whose turn it is."""
        port = self.replicas[turn % len(self.replicas)].port
        response = await self.client.post(f"http://127.0.0.1:{port}/wake/{database}")
        assert response.status_code == httpx.codes.ACCEPTED, f"/wake/{database}: {response.status_code} {response.text}"

    async def until(self, holds: Callable[[], bool], within_s: float | None = None) -> bool:
        """Waits until `holds`, by default at most until the plan's deadline. Returns whether it holds."""
        ends_s = time.monotonic() + (within_s or self.plan.deadline_s)
        while not holds() and time.monotonic() < ends_s:
            for replica in self.replicas:
                assert replica.process.poll() is None, replica.log.read_text()[-2000:]
            await asyncio.sleep(0.01)
        return holds()

    async def drained(self) -> bool:
        """Waits until all jobs have arrived. Returns whether they have."""
        return await self.until(lambda: self.ledger.arrived >= self.expected)

    async def settled(self) -> None:
        """Waits until both replicas have been to every database, and all sleep."""
        pairs = len(self.replicas) * len(self.names)
        assert await self.until(lambda: len(self.watch.opened()) == pairs), "the replicas did not visit every database"
        visited_s = time.monotonic()
        assert await self.until(
            lambda: time.monotonic() > max([visited_s, *self.watch.awake_s.values()]) + SLEEP_AFTER_S
        ), "idle databases do not fall asleep"


@dataclass
class Site:
    """The server, and what the fleets on it have counted. `logged` counts the replicas' warnings and errors."""

    sandbox: Sandbox
    server: Postgres
    plan: Plan
    totals: Counter[str] = field(default_factory=lambda: Counter(delivered=0, lost=0, inversions=0, misnamed=0))
    connections: dict[str, int] = field(default_factory=lambda: dict.fromkeys(REPLICAS, 0))
    logged: Counter[str] = field(default_factory=Counter)

    @property
    def log(self) -> Path:
        """The server's log."""
        return self.sandbox.path / "postgres.log"

    async def prepare(self) -> None:
        """Creates a migrated and synced template, the replicas' roles, and the table that lists databases."""
        dsn = await asyncio.to_thread(self.server.create_database, _TEMPLATE)
        # Neither command sends a request.
        program = self._configured(_TEMPLATE, "http://127.0.0.1/", **serving({SINGLE: dsn}))
        for verb in ("migrate", "sync"):
            await program.succeed(verb)
        async with await _connect(self.server) as connection:
            await connection.execute("CREATE TABLE listed (name text PRIMARY KEY)")
            await connection.execute("GRANT SELECT ON listed TO outbox_relay")
            for name in REPLICAS:
                role = sql.Identifier(name)
                await connection.execute(sql.SQL("CREATE ROLE {} LOGIN IN ROLE outbox_relay").format(role))

    async def copy(self, names: Sequence[str]) -> None:
        """Makes each of these databases a new copy of the template."""
        async with await _connect(self.server) as connection:
            # Copying files writes no WAL, but needs two checkpoints, which are quick only without fsync.
            await connection.execute("ALTER SYSTEM SET fsync = off")
            await connection.execute("SELECT pg_reload_conf()")
            create = sql.SQL("CREATE DATABASE {} TEMPLATE {} STRATEGY file_copy")
            for name in map(sql.Identifier, names):
                await connection.execute(sql.SQL("DROP DATABASE IF EXISTS {} WITH (FORCE)").format(name))
                await connection.execute(create.format(name, sql.Identifier(_TEMPLATE)))
            if not self.plan.noisy:
                await asyncio.to_thread(os.sync)  # or the copies would be written during a measurement
                await connection.execute("ALTER SYSTEM RESET fsync")
                await connection.execute("SELECT pg_reload_conf()")

    @contextlib.asynccontextmanager
    async def fleet(self, names: Sequence[str]) -> AsyncIterator[Fleet]:
        """Two replicas that list these databases, once all of them sleep."""
        async with contextlib.AsyncExitStack() as stack:
            enter, ledger = stack.enter_async_context, Ledger(named=True)
            control = await enter(await _connect(self.server))
            await control.execute("TRUNCATE listed")
            await control.execute("INSERT INTO listed SELECT unnest(%s::text[])", [list(names)])
            busy = {name: await enter(await _connect(self.server, name)) for name in names[: self.plan.busy]}
            client = httpx.AsyncClient(trust_env=False, timeout=60, headers={"Authorization": f"Bearer {_TOKEN}"})
            url, watch = await enter(ledger.served()), Watch(control, self.log)
            replicas = [self._start(name, url, len(names)) for name in REPLICAS]
            fleet = Fleet(self.server, self.plan, names, busy, replicas, ledger, watch, await enter(client))
            stack.push_async_callback(self._end, fleet)
            group = await enter(asyncio.TaskGroup())
            stack.callback(group.create_task(watch.sample()).cancel)
            await fleet.settled()
            for replica in replicas:
                await listens(replica.port)
            yield fleet

    def _start(self, name: str, url: str, databases: int) -> Replica:
        port, plan = free_port(), self.plan
        listed = {
            "dsn": make_conninfo(self.server.dsn(), user=name),
            "query": "SELECT name, name AS dbname FROM listed",
        }
        sleep = {"sleep_after_s": SLEEP_AFTER_S, "visit_s": plan.visit_s, "max_awake": plan.max_awake}
        program = self._configured(
            f"{name}_{databases}",
            url,
            **serving({}, listed, pool_size=POOL_SIZE, **sleep),
            replica={"name": name},
            web={"port": port, "wake_token": {"env": "BENCH_WAKE_TOKEN"}},
        )
        return Replica(program.start("run"), port, program.log)

    async def _end(self, fleet: Fleet) -> None:
        for name, replica in zip(REPLICAS, fleet.replicas, strict=True):
            replica.process.kill()
            await ended(self.sandbox, replica.process)
            self.connections[name] = max(self.connections[name], fleet.watch.most[name])
            for line in replica.log.read_text().splitlines():
                event = json.loads(line)["event"] if line.startswith("{") and line.endswith("}") else "(other lines)"
                if not self.logged[event]:
                    print(f"  {name} logged: {line[:2000]}", flush=True)
                self.logged[event] += 1
        ledger = fleet.ledger
        lost = fleet.expected - ledger.arrived
        self.totals.update(delivered=ledger.arrived, lost=lost, inversions=ledger.inversions, misnamed=ledger.misnamed)

    def _configured(self, name: str, url: str, **groups: Mapping[str, object]) -> Program:
        destination = {"url": url, "secrets": [{"env": "BENCH_SECRET"}], "max_in_flight": SLOTS}
        file = self.sandbox.path / f"{name}.yaml"
        write(file, {**groups, "log": {"level": "warning"}, "destinations": {NAME: destination}})
        return Program(self.sandbox, {**ENVIRONMENT, "BENCH_WAKE_TOKEN": _TOKEN}, file)


async def _connect(server: Postgres, database: str = "postgres") -> AsyncConnection:
    return await AsyncConnection.connect(server.dsn(database), autocommit=True)
