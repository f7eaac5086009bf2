"""One run of the mirror on one PostgreSQL: writers, migrations, snapshots and kills, and then the comparison."""

import asyncio
import random
import signal
from contextlib import ExitStack
from dataclasses import dataclass
from itertools import cycle, islice

from aiohttp import web
from psycopg import AsyncConnection

from relay.local.sandbox import Sandbox
from tests.stress.capture import shop
from tests.stress.capture.copy import Copy, parse
from tests.stress.capture.migrations import KINDS, Migrations
from tests.stress.capture.writers import Work, write
from tests.stress.chaos.drain import drained
from tests.support import majors
from tests.support.installation import Installation, Replica
from tests.support.postgres import Postgres
from tests.support.receiver import Arrival, Receiver
from tests.support.waiting import PATIENCE_S

WRITERS = 4
# Random writers deadlock often.
_SERVER = {"fsync": "off", "deadlock_timeout": "30ms"}
# The jobs of a killed replica wait for their lease, so that is nearly the shortest possible.
_REPLICA = {"lease_s": 7.5, "drain_s": 7.5, "termination_grace_s": 20}
_DEFAULTS = {
    "deadline_s": 2,
    "connect_timeout_s": 1,
    "retry": {"max_attempts": 100, "base_s": 0.05, "factor": 2, "cap_s": 0.5},
}
_REFUSED = 0.01
_UNDELIVERED = b"SELECT destination, status, count(*) FROM outbox.job WHERE status <> 'done' GROUP BY 1, 2"


@dataclass(frozen=True)
class Plan:
    """The size of a run. With `plain`, plain AFTER triggers stand in for the capture of `orders`."""

    rows: int
    transactions: int
    migrations: int
    snapshots: int
    kills: int
    plain: bool = False


QUICK = Plan(rows=1_000, transactions=1_200, migrations=2 * len(KINDS), snapshots=4, kills=2)
FULL = Plan(rows=10_000, transactions=40_000, migrations=20 * len(KINDS), snapshots=10, kills=20)


@dataclass(frozen=True)
class Result:
    """What is wrong, in sentences, and what the run has done."""

    differences: list[str]
    gaps: list[str]
    failures: list[str]
    #: Why the run shows less than it should.
    doubts: list[str]
    counts: dict[str, int]


class _Run:
    def __init__(self, sandbox: Sandbox, dsn: str, plan: Plan, seed: int, copy: Copy) -> None:
        self._dsn = dsn
        self._plan = plan
        self._seed = seed
        self._copy = copy
        self._work = Work(plan.rows)
        self._installation = Installation(sandbox, sandbox.path, dsn)
        self._receiver = Receiver(self._answer)
        self._replicas: dict[str, Replica] = {}
        self._random = random.Random(f"{seed}-receiver")
        self._kills_due = 0
        self._killed: asyncio.Queue[str] = asyncio.Queue()
        self._beside_snapshots = 0

    async def run(self) -> Result:
        async with self._receiver, await self._connect("owner") as owner:
            destination = {"url": self._receiver.url(), "topics": [f"{table}.*" for table in shop.TABLES]}
            self._installation.configure({"copy": destination}, replica=_REPLICA, defaults=_DEFAULTS)
            try:
                await self._command("sync")
                self._replicas = dict(zip(("one", "two"), await self._installation.start_two(), strict=True))
                await shop.capture(owner, plain=self._plan.plain)
                await self._load(owner)
                await drained(self._dsn, redrives=False)
            finally:
                await self._installation.close()
        return await self._result()

    async def _load(self, owner: AsyncConnection) -> None:
        async with asyncio.TaskGroup() as group:
            for number in range(WRITERS):
                group.create_task(write(self._dsn, self._work, self._seed, number))
            snapshots = group.create_task(self._send_snapshots())
            await asyncio.wait([snapshots, group.create_task(self._migrate(owner)), group.create_task(self._kill())])
            # A snapshot repairs the copy, so the last part of the writes has none.
            await self._after(max(self._plan.transactions, snapshots.result() + self._plan.transactions // 3))
            while not all(self._work.done.values()) and self._work.transactions < 3 * self._plan.transactions:
                await self._after(self._work.transactions + 1)
            self._work.stopping = True

    async def _after(self, transactions: float) -> None:
        while self._work.transactions < transactions:
            await asyncio.sleep(0.01)

    async def _migrate(self, owner: AsyncConnection) -> None:
        plan = self._plan
        migrations = Migrations(owner, self._work, self._copy, self._seed, plain=plan.plain)
        for number, kind in enumerate(islice(cycle(KINDS), plan.migrations)):
            await self._after(number * plan.transactions / plan.migrations)
            await migrations.run(kind)

    async def _send_snapshots(self) -> int:
        """Begins them during the first third of the writes; returns the number of transactions at their end."""
        for number in range(self._plan.snapshots):
            await self._after(number * self._plan.transactions / self._plan.snapshots / 3)
            before = self._work.transactions
            await asyncio.gather(
                *(self._command("capture", "snapshot", each, "--user", "owner") for each in shop.TABLES)
            )
            self._beside_snapshots += self._work.transactions - before
        return self._work.transactions

    async def _kill(self) -> None:
        """Has replicas killed during the first half of the writes, and replaces them."""
        for number in range(1, self._plan.kills + 1):
            await self._after(number * self._plan.transactions / self._plan.kills / 2)
            self._kills_due += 1
            async with asyncio.timeout(PATIENCE_S):
                name = await self._killed.get()
            self._replicas[name] = await self._installation.start(name)

    async def _answer(self, arrival: Arrival) -> web.Response:
        self._receiver.arrivals.clear()  # a long run has too many
        if self._random.random() < _REFUSED:
            return web.Response(status=500)
        self._copy.apply(arrival.key, parse(arrival.body))
        if self._kills_due:
            self._kills_due -= 1
            if not await self._kill_sender(arrival):
                self._kills_due += 1
        return web.Response(status=204)

    async def _kill_sender(self, arrival: Arrival) -> bool:
        """Kills the replica that waits for this answer, so that an applied event comes again."""
        async with await self._connect("postgres") as connection:
            statement = "SELECT left(locked_by, 3) FROM outbox.job WHERE id = %s AND status = 'running'"
            senders = await (await connection.execute(statement, [arrival.sequence])).fetchall()
        for (name,) in senders:
            self._replicas[name].signal(signal.SIGKILL)
            await self._replicas[name].ended()
            self._killed.put_nowait(name)
        return bool(senders)

    async def _connect(self, user: str) -> AsyncConnection:
        return await AsyncConnection.connect(self._dsn, user=user, autocommit=True)

    async def _command(self, *arguments: str) -> None:
        done = await self._installation.command(*arguments)
        assert done.code == 0, f"relay {' '.join(arguments)}: {done.output}{done.error}"

    async def _result(self) -> Result:
        work, copy, tables = self._work, self._copy, await shop.rows(self._dsn)
        events = {name: copy.counts[name] for name in ("created", "updated", "deleted", "snapshot", "omitted")}
        counts = {
            "rows": len(tables),
            "transactions": work.transactions,
            "beside_snapshots": self._beside_snapshots,
            "conflicts": work.conflicts,
            "migrations": sum(work.done[kind] for kind in KINDS),
            "kills": len(self._installation.replicas) - len(self._replicas),
            "duplicates": copy.counts["duplicate"],
            **events,
        }
        doubts = [f"the run had no {name}" for name, number in {**work.done, **counts}.items() if not number]
        async with await self._connect("postgres") as connection:
            left = await (await connection.execute(_UNDELIVERED)).fetchall()
        doubts += [f"{number} jobs for {destination} have ended up {status}" for destination, status, number in left]
        return Result(copy.differences(tables), copy.gaps, work.failures, doubts, counts)


async def mirror(major: str, plan: Plan, seed: int) -> Result:
    """Runs the mirror on a server of its own."""
    with Sandbox() as sandbox, ExitStack() as stack:
        postgres = Postgres(sandbox, tcp=True, options=_SERVER, binaries=majors.binaries(major))
        await asyncio.to_thread(stack.enter_context, postgres)
        dsn = postgres.create_database("shop")
        await shop.create(dsn, plan.rows)
        return await _Run(sandbox, dsn, plan, seed, Copy(existing=set(await shop.rows(dsn)))).run()
