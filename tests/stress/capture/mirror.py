"""Stress test harness that mirrors captured tables to a receiver and then compares the copy with the tables.

Concurrent writers, schema migrations, snapshots and replica kills run against one PostgreSQL server.
"""

import asyncio
import random
from contextlib import suppress
from dataclasses import dataclass
from itertools import cycle, islice

from aiohttp import web
from psycopg import AsyncConnection

from relay.local.sandbox import Sandbox
from tests.stress.capture import shop
from tests.stress.capture.migrations import KINDS, Migrations
from tests.stress.capture.table_copy import TableCopy, parse
from tests.stress.capture.writers import Workload, run_writer
from tests.support import postgres_versions
from tests.support.databases import run
from tests.support.installation import Installation
from tests.support.postgres import Postgres
from tests.support.receiver import Arrival, Receiver
from tests.support.waiting import WAIT_TIMEOUT_S, eventually

WRITERS = 4
# Random writers deadlock often.
_SERVER = {"fsync": "off", "deadlock_timeout": "30ms"}
# A killed replica's jobs wait until their leases expire, so the lease is close to the minimum allowed.
_REPLICA = {"lease_s": 7.5, "drain_s": 7.5, "termination_grace_s": 20}
_DEFAULTS = {
    "deadline_s": 2,
    "connect_timeout_s": 1,
    "retry": {"max_attempts": 100, "base_s": 0.05, "factor": 2, "cap_s": 0.5},
}
_REFUSED = 0.01
_DRAIN_S = 90.0
_UNDELIVERED = "SELECT destination, status, count(*) FROM outbox.job WHERE status <> 'done' GROUP BY 1, 2"


@dataclass(frozen=True)
class Plan:
    """The size of a run. If `plain` is set, ordinary AFTER triggers replace the capture triggers on `orders`."""

    rows: int
    transactions: int
    migrations: int
    snapshots: int
    kills: int
    plain: bool = False


SHORT = Plan(rows=1_000, transactions=1_200, migrations=2 * len(KINDS), snapshots=4, kills=2)
LONG = Plan(rows=10_000, transactions=40_000, migrations=20 * len(KINDS), snapshots=10, kills=20)


@dataclass(frozen=True)
class Result:
    """The problems that a run found, as messages, and counts of the operations that it performed."""

    differences: list[str]
    gaps: list[str]
    failures: list[str]
    #: Reasons why the run is inconclusive, such as undelivered jobs or an operation that never occurred.
    doubts: list[str]
    counts: dict[str, int]


class _Mirror:
    def __init__(self, sandbox: Sandbox, dsn: str, plan: Plan, seed: int, copy: TableCopy) -> None:
        self._dsn = dsn
        self._plan = plan
        self._seed = seed
        self._copy = copy
        self._work = Workload(plan.rows)
        self._installation = Installation(sandbox, sandbox.path, dsn)
        self._receiver = Receiver(self._respond)
        self._random = random.Random(f"{seed}-receiver")
        self._kills_due = 0
        self._killed: asyncio.Queue[str] = asyncio.Queue()
        self._beside_snapshots = 0

    async def run(self) -> Result:
        async with (
            self._receiver,
            self._installation,
            await AsyncConnection.connect(self._dsn, user="owner", autocommit=True) as owner,
        ):
            destination = {"url": self._receiver.url(), "topics": [f"{table}.*" for table in shop.TABLES]}
            self._installation.configure({"copy": destination}, replica=_REPLICA, defaults=_DEFAULTS)
            await self._installation.succeed("sync")
            await self._installation.start_two()
            await shop.capture(owner, plain=self._plan.plain)
            await self._load(owner)
            with suppress(TimeoutError):  # the result lists the undelivered jobs
                await eventually(self._is_drained, within_s=_DRAIN_S, every_s=0.5)
        return await self._result()

    async def _is_drained(self) -> bool:
        return not await run(self._dsn, _UNDELIVERED)

    async def _load(self, owner: AsyncConnection) -> None:
        async with asyncio.TaskGroup() as group:
            for number in range(WRITERS):
                group.create_task(run_writer(self._dsn, self._work, self._seed, number))
            snapshots = group.create_task(self._send_snapshots())
            await asyncio.wait([snapshots, group.create_task(self._migrate(owner)), group.create_task(self._kill())])
            # A snapshot would repair errors in the copy, so the writers continue for a while after the last snapshot.
            await self._after(max(self._plan.transactions, snapshots.result() + self._plan.transactions // 3))
            await eventually(self._has_done_enough, within_s=None)
            self._work.stopping = True

    def _has_done_enough(self) -> bool:
        """Whether every kind of statement has run, or the run has reached three times its planned transactions."""
        return all(self._work.done.values()) or self._work.transactions >= 3 * self._plan.transactions

    async def _after(self, transactions: float) -> None:
        await eventually(lambda: self._work.transactions >= transactions, within_s=None, every_s=0.01)

    async def _migrate(self, owner: AsyncConnection) -> None:
        plan = self._plan
        migrations = Migrations(owner, self._work, self._copy, self._seed, plain=plan.plain)
        for number, kind in enumerate(islice(cycle(KINDS), plan.migrations)):
            await self._after(number * plan.transactions / plan.migrations)
            await migrations.run(kind)

    async def _send_snapshots(self) -> int:
        """Starts the snapshots during the first third of the writes. Returns the transaction count when they end."""
        for number in range(self._plan.snapshots):
            await self._after(number * self._plan.transactions / self._plan.snapshots / 3)
            before = self._work.transactions
            await asyncio.gather(
                *(self._installation.succeed("capture", "snapshot", each, "--user", "owner") for each in shop.TABLES)
            )
            self._beside_snapshots += self._work.transactions - before
        return self._work.transactions

    async def _kill(self) -> None:
        """Requests replica kills during the first half of the writes, and restarts each killed replica."""
        for number in range(1, self._plan.kills + 1):
            await self._after(number * self._plan.transactions / self._plan.kills / 2)
            self._kills_due += 1
            async with asyncio.timeout(WAIT_TIMEOUT_S):
                name = await self._killed.get()
            await self._installation.start(name)

    async def _respond(self, arrival: Arrival) -> web.Response:
        self._receiver.arrivals.clear()  # a long run would accumulate too many
        if self._random.random() < _REFUSED:
            return web.Response(status=500)
        self._copy.apply(arrival.key, parse(arrival.body))
        if self._kills_due:
            self._kills_due -= 1
            if not await self._kill_sender(arrival):
                self._kills_due += 1
        return web.Response(status=204)

    async def _kill_sender(self, arrival: Arrival) -> bool:
        """Kills the replica that is waiting for this response, so that an already applied event is redelivered."""
        statement = (
            "SELECT left(locked_by, 3) FROM outbox.job j WHERE outbox.position_of(j) = %s AND status = 'running'"
        )
        senders = await run(self._dsn, statement, arrival.sequence)
        for (name,) in senders:
            await self._installation.latest[name].kill()
            self._killed.put_nowait(name)
        return bool(senders)

    async def _result(self) -> Result:
        work, copy, tables = self._work, self._copy, await shop.read_rows(self._dsn)
        events = {name: copy.counts[name] for name in ("created", "updated", "deleted", "snapshot", "omitted")}
        counts = {
            "rows": len(tables),
            "transactions": work.transactions,
            "beside_snapshots": self._beside_snapshots,
            "conflicts": work.conflicts,
            "migrations": sum(work.done[kind] for kind in KINDS),
            "kills": len(self._installation.replicas) - len(self._installation.latest),
            "duplicates": copy.counts["duplicate"],
            **events,
        }
        doubts = [f"the run had no {name}" for name, number in {**work.done, **counts}.items() if not number]
        left = await run(self._dsn, _UNDELIVERED)
        doubts += [f"{number} jobs for {destination} have ended up {status}" for destination, status, number in left]
        return Result(copy.differences(tables), copy.gaps, work.failures, doubts, counts)


async def run_mirror(major: str, plan: Plan, seed: int) -> Result:
    """Runs the mirror test on a new PostgreSQL server of the given major version."""
    binaries = postgres_versions.binaries(major)
    with Sandbox() as sandbox, Postgres(sandbox, tcp=True, options=_SERVER, binaries=binaries) as postgres:
        dsn = postgres.create_database("shop")
        await shop.create(dsn, plan.rows)
        return await _Mirror(sandbox, dsn, plan, seed, TableCopy(existing=set(await shop.read_rows(dsn)))).run()
