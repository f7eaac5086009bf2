"""The measurements. Each has sleeping databases of its own, and ends when its jobs have arrived."""

import asyncio
import contextlib
import statistics
import time
from collections.abc import AsyncIterator, Mapping
from functools import partial
from itertools import cycle
from operator import contains

import psycopg

from benchmarks import cpu
from benchmarks.databases.rows import JOBS
from benchmarks.jobs import NAME
from benchmarks.sleep.fleet import Fleet
from benchmarks.sleep.plan import BUSY_PER_S, HERD, SLEEP_AFTER_S
from benchmarks.stage import without_autovacuum

# A request without effect would otherwise hold up the run until the next visit, for each database.
_WOKEN_WITHIN_S = 5.0


async def visit_cpu(fleet: Fleet) -> tuple[float, float]:
    """The CPU time in ms of the replicas and of the server while all databases sleep, for each visit."""
    with psycopg.connect(fleet.server.dsn(), autocommit=True) as connection, without_autovacuum(connection):
        before, watching_s = fleet.watch.opened().total(), cpu.process_s(fleet.watch.pid)
        meter = cpu.Meter(fleet.server, [replica.process for replica in fleet.replicas])
        await asyncio.sleep(fleet.plan.idle_s)
        assert await fleet.until(lambda: fleet.watch.opened().total() > before), "the replicas visit no database"
        spent, visits = meter.spent(), fleet.watch.opened().total() - before
        watching_s = cpu.process_s(fleet.watch.pid) - watching_s
    print(f"  {visits} visits in {spent.wall_s:.0f} s")
    return 1000 * spent.client_s / visits, 1000 * (spent.postgres_s - watching_s) / visits


async def deliveries(fleet: Fleet) -> float:
    """Jobs a second with a backlog in each busy database, after a warm-up."""
    await _drain(fleet, fleet.plan.backlog // 8)
    return await _drain(fleet, fleet.plan.backlog)


async def wake(fleet: Fleet) -> float:
    """The p50 in ms from commit to receiver, with a wake request after the commit."""
    committed = {}
    async with _busy(fleet):
        for turn, name in enumerate(fleet.names[fleet.plan.busy :][: fleet.plan.woken]):
            job, committed_s = await fleet.commit(name)
            committed[name, job] = committed_s
            await fleet.wake(name, turn)
            await fleet.until(partial(contains, fleet.ledger.at_s[name], job), _WOKEN_WITHIN_S)
        waits_s = await _waits_s(fleet, committed)
    print(f"  {len(waits_s)} woken databases: from {1000 * min(waits_s):.0f} to {1000 * max(waits_s):.0f} ms")
    return 1000 * statistics.median(waits_s)


async def visit(fleet: Fleet) -> float:
    """The longest time in seconds from commit to receiver, without a request."""
    committed = {}
    async with _busy(fleet):
        for name in fleet.names[-fleet.plan.visited :]:
            job, committed_s = await fleet.commit(name)
            committed[name, job] = committed_s
        waits_s = await _waits_s(fleet, committed)
    print(f"  {len(waits_s)} visited databases: p50 {statistics.median(waits_s):.1f} s")
    return max(waits_s)


async def herd(fleet: Fleet) -> float:
    """The seconds from the first INSERT until the jobs of all databases have arrived, without a request."""
    began_s = time.monotonic()
    await asyncio.gather(*(fleet.commit(name, HERD) for name in fleet.names))
    print(f"  {HERD * len(fleet.names)} jobs inserted in {time.monotonic() - began_s:.1f} s", flush=True)
    await fleet.drained()
    return time.monotonic() - began_s


async def _drain(fleet: Fleet, jobs: int) -> float:
    """Divides jobs among the busy databases, commits them at once, and wakes both replicas. Returns jobs a second."""
    before, share = fleet.ledger.arrived, jobs // len(fleet.busy)
    async with contextlib.AsyncExitStack() as transactions:
        for name, connection in fleet.busy.items():
            await transactions.enter_async_context(connection.transaction())
            await connection.execute(JOBS, {"database": name, "destination": NAME, "jobs": share})
        began_s = time.monotonic()
    fleet.expected += share * len(fleet.busy)
    await _wake_busy(fleet)
    await fleet.drained()
    return (fleet.ledger.arrived - before) / (time.monotonic() - began_s)


async def _wake_busy(fleet: Fleet) -> None:
    for name in fleet.busy:
        await asyncio.gather(*(fleet.wake(name, turn) for turn in range(len(fleet.replicas))))


@contextlib.asynccontextmanager
async def _busy(fleet: Fleet) -> AsyncIterator[None]:
    """Meanwhile each busy database gets single jobs, each with a wake request, as a producer sends it."""
    over = asyncio.Event()

    async def produce(name: str, next_s: float) -> None:
        for turn in cycle(range(len(fleet.replicas))):
            await asyncio.sleep(next_s - time.monotonic())
            if over.is_set():
                return
            await fleet.commit(name)
            await fleet.wake(name, turn)
            next_s += 1 / BUSY_PER_S

    async with asyncio.TaskGroup() as group:
        for number, name in enumerate(fleet.busy):
            group.create_task(produce(name, time.monotonic() + number / len(fleet.busy) / BUSY_PER_S))
        await asyncio.sleep(SLEEP_AFTER_S)  # until the busy ones are awake, and those of the part before are not
        yield
        over.set()
    await fleet.drained()


async def _waits_s(fleet: Fleet, committed: Mapping[tuple[str, int], float]) -> list[float]:
    """Waits for these jobs. Returns their times from commit to receiver; that of a lost one ends now."""
    at_s = fleet.ledger.at_s
    await fleet.until(lambda: all(job in at_s[name] for name, job in committed))
    return [at_s[name].get(job, time.monotonic()) - began_s for (name, job), began_s in committed.items()]
