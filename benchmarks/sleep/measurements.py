"""The measurements of the sleep benchmark. Each uses different sleeping databases, and ends when its jobs arrive."""

import asyncio
import contextlib
import statistics
import time
from collections.abc import AsyncIterator, Collection, Mapping
from functools import partial
from itertools import cycle
from operator import contains

import psycopg

from benchmarks.kit import cpu
from benchmarks.kit.ledger import Job
from benchmarks.kit.side_runner import without_autovacuum
from benchmarks.multidb.backlogs import uncommitted_backlogs
from benchmarks.sleep.plan import BUSY_PER_S, HERD, REPLICAS, SLEEP_AFTER_S
from benchmarks.sleep.server import ListedDatabases

# Without this timeout, an ineffective wake request would delay the run until the next visit, for every database.
_WOKEN_WITHIN_S = 5.0


async def visit_cpu(listed: ListedDatabases) -> tuple[float, float]:
    """Returns the CPU time per visit in ms of the replicas and of the server, while all databases are asleep."""
    with psycopg.connect(listed.postgres.dsn(), autocommit=True) as connection, without_autovacuum(connection):
        before, monitor_s = listed.monitor.opened().total(), cpu.process_cpu_s(listed.monitor.pid)
        meter = cpu.Meter(listed.postgres, [replica.process for replica in listed.ledger.replicas])
        await asyncio.sleep(listed.plan.idle_s)
        assert await listed.until(lambda: listed.monitor.opened().total() > before), "the replicas visit no database"
        spent, visits = meter.spent(), listed.monitor.opened().total() - before
        monitor_s = cpu.process_cpu_s(listed.monitor.pid) - monitor_s
    print(f"  {visits} visits in {spent.wall_s:.0f} s")
    return 1000 * spent.client_s / visits, 1000 * (spent.postgres_s - monitor_s) / visits


async def deliveries(listed: ListedDatabases) -> float:
    """Returns the throughput with a backlog in each busy database, after a warm-up."""
    await _drain(listed, listed.plan.backlog // 8)
    return await _drain(listed, listed.plan.backlog)


async def wake(listed: ListedDatabases) -> float:
    """Returns the median commit-to-receiver latency in ms when a wake request follows the commit."""
    committed = {}
    async with _busy(listed):
        for replica_index, name in enumerate(listed.names[listed.plan.busy :][: listed.plan.woken]):
            job, committed_s = await listed.commit(name)
            committed[job] = committed_s
            await listed.wake(name, replica_index)
            await listed.ledger.until(partial(contains, listed.ledger.at_s, job), _WOKEN_WITHIN_S)
        waits_s = await _waits_s(listed, committed)
    print(f"  {len(waits_s)} woken databases: from {1000 * min(waits_s):.0f} to {1000 * max(waits_s):.0f} ms")
    return 1000 * statistics.median(waits_s)


async def visit(listed: ListedDatabases) -> float:
    """Returns the maximum commit-to-receiver latency in seconds without a wake request."""
    committed = {}
    async with _busy(listed):
        for name in listed.names[-listed.plan.visited :]:
            job, committed_s = await listed.commit(name)
            committed[job] = committed_s
        waits_s = await _waits_s(listed, committed)
    print(f"  {len(waits_s)} visited databases: p50 {statistics.median(waits_s):.1f} s")
    return max(waits_s)


async def herd(listed: ListedDatabases) -> float:
    """Inserts jobs into all databases without wake requests, and returns the seconds until all have arrived."""
    began_s = time.monotonic()
    await asyncio.gather(*(listed.commit(name, HERD) for name in listed.names))
    print(f"  {HERD * len(listed.names)} jobs inserted in {time.monotonic() - began_s:.1f} s", flush=True)
    await listed.ledger.drained(listed.plan.deadline_s)
    return time.monotonic() - began_s


async def _drain(listed: ListedDatabases, jobs: int) -> float:
    """Commits `jobs` across the busy databases, wakes both replicas, and returns the jobs delivered per second."""
    before = listed.ledger.arrived
    async with uncommitted_backlogs(listed.busy, listed.ledger, jobs):
        began_s = time.monotonic()
    await _wake_busy(listed)
    await listed.ledger.drained(listed.plan.deadline_s)
    return (listed.ledger.arrived - before) / (time.monotonic() - began_s)


async def _wake_busy(listed: ListedDatabases) -> None:
    for name in listed.busy:
        await asyncio.gather(*(listed.wake(name, replica_index) for replica_index in range(len(REPLICAS))))


@contextlib.asynccontextmanager
async def _busy(listed: ListedDatabases) -> AsyncIterator[None]:
    """During the block, commits single jobs to each busy database, each followed by a wake request."""
    stop = asyncio.Event()

    async def produce(name: str, next_s: float) -> None:
        for replica_index in cycle(range(len(REPLICAS))):
            await asyncio.sleep(next_s - time.monotonic())
            if stop.is_set():
                return
            await listed.commit(name)
            await listed.wake(name, replica_index)
            next_s += 1 / BUSY_PER_S

    async with asyncio.TaskGroup() as group:
        for number, name in enumerate(listed.busy):
            group.create_task(produce(name, time.monotonic() + number / len(listed.busy) / BUSY_PER_S))
        # Wait until the busy databases are awake, and those from the previous part are asleep.
        await asyncio.sleep(SLEEP_AFTER_S)
        yield
        stop.set()
    await listed.ledger.drained(listed.plan.deadline_s)


async def _waits_s(listed: ListedDatabases, committed: Mapping[Job, float]) -> Collection[float]:
    return (await listed.ledger.waits_s(committed, listed.plan.deadline_s)).values()
