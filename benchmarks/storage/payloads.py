"""Measures the WAL and disk space per job by payload size and compression algorithm.

As in the `wal` benchmark, hint bits are logged, and a checkpoint precedes each step of a job's life: insert and
delivery, vacuum, DELETE and a second vacuum. Each job has its own entity. Disk space includes the table, its TOAST
table and the indexes. It is read after delivery, so no vacuum has made the space of old row versions reusable.
"""

import random
import signal
import uuid
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import asdict, dataclass
from typing import Annotated

import psycopg
from psycopg import sql

from benchmarks import ours
from benchmarks.catalog import Figures
from benchmarks.kit.counting_receiver import receiver
from benchmarks.kit.installations import installation_on, running_replica, wait_until_drained
from benchmarks.kit.jobs import DESTINATION, connect, fetch_row
from benchmarks.kit.payloads import order_json
from benchmarks.kit.side_runner import MajorOption, instrumented_postgres
from benchmarks.storage.wal import SERVERS, WAL_POSITION
from relay.database.statements import SQL
from relay.local.sandbox import Sandbox
from tests.support.installation import Installation, Replica

# A row with 1.5 kB is close to the largest that PostgreSQL neither compresses nor moves to the TOAST table.
_SIZES = (500, 1_500, 5_000, 50_000)
_ALGORITHMS = ("none", "pglz", "lz4")
# The longest backlog in steady traffic. Without a limit, the results would depend on the speed of the machine.
_STEADY_BATCH = 20
_DISK = "SELECT pg_total_relation_size('outbox.job'), count(*), avg(pg_column_size(payload)) FROM outbox.job"


@dataclass(frozen=True)
class Cost:
    """Bytes per job. `stored` is the size of the payload after compression."""

    wal: int
    disk: int
    stored: int


@dataclass(frozen=True)
class Workloads:
    """The ways in which jobs reach a running replica. Each method returns once the jobs are delivered."""

    installation: Installation
    connection: psycopg.Connection
    replica: Replica
    payloads: Sequence[str]

    async def steady(self) -> None:
        """Delivers the jobs as they are inserted."""
        for start in range(0, len(self.payloads), _STEADY_BATCH):
            self._insert(self.payloads[start : start + _STEADY_BATCH])
            await wait_until_drained(self.connection, self.replica, every_s=0.01)

    async def burst(self) -> None:
        """Inserts all jobs before the first delivery."""
        self.replica.process.send_signal(signal.SIGSTOP)
        self._insert(self.payloads)
        self.replica.process.send_signal(signal.SIGCONT)
        await wait_until_drained(self.connection, self.replica)

    async def snapshot(self) -> None:
        """Sends a snapshot of the table that `capture_table` has filled."""
        await self.installation.succeed("capture", "snapshot", "orders")
        await wait_until_drained(self.connection, self.replica)

    def capture_table(self) -> None:
        """Replaces the captured table `orders` with one that has a row per payload."""
        self.connection.execute("DROP TABLE IF EXISTS orders")
        self.connection.execute("CREATE TABLE orders (id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY, doc json)")
        self.connection.execute("INSERT INTO orders (doc) SELECT unnest(%s::text[])::json", (self.payloads,))
        self.connection.execute("SELECT outbox.capture('orders')")
        self.connection.execute("VACUUM ANALYZE orders")

    def _insert(self, payloads: Sequence[str]) -> None:
        for payload in payloads:
            self.connection.execute(ours.INSERT_BY_TOPIC, (payload, f"entity-{uuid.uuid4()}"))


def _set_compression(connection: psycopg.Connection, algorithm: str) -> None:
    """Configures the outbox, this session and the later sessions of snapshots."""
    connection.execute(SQL["compression_disable" if algorithm == "none" else "compression_enable"])
    setting = sql.SQL("SET default_toast_compression = {}").format("pglz" if algorithm == "none" else algorithm)
    connection.execute(setting)
    connection.execute(sql.SQL("ALTER ROLE CURRENT_USER {}").format(setting))


async def _cost(workloads: Workloads, deliver: Callable[[], Awaitable[None]]) -> Cost:
    """Takes the jobs through their life in an empty outbox."""
    connection, jobs = workloads.connection, len(workloads.payloads)

    async def wal_of(step: Callable[[], Awaitable[None]]) -> int:
        connection.execute("CHECKPOINT")
        [before] = fetch_row(connection, WAL_POSITION)
        await step()
        return int(fetch_row(connection, WAL_POSITION)[0] - before)

    async def vacuum() -> None:
        connection.execute("VACUUM outbox.job")

    connection.execute("TRUNCATE outbox.job CASCADE")
    [empty, _, _] = fetch_row(connection, _DISK)
    wal = await wal_of(deliver) + await wal_of(vacuum)
    disk, retained, stored = fetch_row(connection, _DISK)
    if not retained:
        return Cost(wal=round(wal / jobs), disk=0, stored=0)
    assert retained == jobs, f"{jobs} payloads became {retained} jobs"
    wal += await wal_of(lambda: ours.retain(workloads.installation.dsn)) + await wal_of(vacuum)
    assert fetch_row(connection, _DISK)[1] == 0, "retention has left jobs"
    return Cost(wal=round(wal / jobs), disk=round((disk - empty) / jobs), stored=round(stored))


async def _costs(workloads: Workloads, *, retains: bool) -> dict[str, Cost]:
    if not retains:
        return {"done_s: 0": await _cost(workloads, workloads.steady)}
    workloads.capture_table()
    return {
        each.__name__: await _cost(workloads, each) for each in (workloads.steady, workloads.burst, workloads.snapshot)
    }


async def measure(
    *,
    only: Sequence[str] = _ALGORITHMS,
    postgres: MajorOption = "15",
    jobs: Annotated[int, "jobs per measurement"] = 1_000,
) -> Figures:
    """Prints a row per algorithm, payload size and workload. The embedded PostgreSQL does not support LZ4."""
    rng = random.Random(0)
    samples = [[order_json(rng, size) for _ in range(jobs)] for size in _SIZES]
    destinations = {"topics": ["bench", "orders.*"]}
    results: Figures = {}
    print(f"{'Bytes per job':32}{'WAL':>10}{'disk':>10}{'stored':>10}")
    with (
        Sandbox() as sandbox,
        instrumented_postgres(sandbox, major=postgres, options=SERVERS["usual"]) as server,
        receiver(0) as url,
    ):
        for database, retention in (("retained", {}), ("deleted", {"done_s": 0})):
            async with (
                installation_on(sandbox, server, database) as installation,
                running_replica(
                    installation, {DESTINATION: {"url": url, **destinations}}, retention=retention
                ) as replica,
            ):
                with connect(installation.dsn) as connection:
                    for algorithm in only:
                        _set_compression(connection, algorithm)
                        for payloads in samples:
                            workloads = Workloads(installation, connection, replica, payloads)
                            for name, cost in (await _costs(workloads, retains=not retention)).items():
                                title = f"{algorithm}, {sum(map(len, payloads)) // jobs}, {name}"
                                results[title] = asdict(cost)
                                print(f"{title:32}{cost.wal:10}{cost.disk:10}{cost.stored:10}", flush=True)
    return results
