"""Runs pgqueuer with asyncpg and uvloop, and a batch size equal to the number of slots."""

import asyncio
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager

import asyncpg
import uvloop
from pgqueuer import AsyncpgPoolDriver, PgQueuer, Queries
from pgqueuer.models import Job as PgQueuerJob

from benchmarks.peers.commands import Job, Put, run_command
from benchmarks.peers.post import post, session, wait_for_sigterm


async def prepare(dsn: str) -> None:
    async with asyncpg.create_pool(dsn, min_size=1, max_size=1) as pool:
        await Queries(AsyncpgPoolDriver(pool)).install()


@asynccontextmanager
async def producer(dsn: str) -> AsyncIterator[Put]:
    async with asyncpg.create_pool(dsn, min_size=1, max_size=1) as pool:
        queries = Queries(AsyncpgPoolDriver(pool))

        async def put(jobs: Sequence[Job]) -> None:
            payloads: list[bytes | None] = [payload.encode() for payload, _ in jobs]
            await queries.enqueue(["deliver"] * len(jobs), payloads, [0] * len(jobs))

        yield put


async def run(dsn: str, url: str, slots: int) -> None:
    async with session() as http, asyncpg.create_pool(dsn, min_size=2, max_size=10) as pool:
        queue = PgQueuer(AsyncpgPoolDriver(pool))

        @queue.entrypoint("deliver")
        async def deliver(job: PgQueuerJob) -> None:
            await post(http, url, f"pgqueuer-{job.id}", job.payload or b"")

        working = asyncio.create_task(queue.run(batch_size=slots, max_concurrent_tasks=2 * slots))
        await wait_for_sigterm()
        queue.shutdown.set()
        await working


async def retain(dsn: str) -> None:
    """Aggregates the log, as a pgqueuer worker does every 30 s, and deletes it, which pgqueuer leaves to the user."""
    async with asyncpg.create_pool(dsn, min_size=1, max_size=1) as pool:
        queries = Queries(AsyncpgPoolDriver(pool))
        await queries.aggregate_logs()
        await queries.clear_queue_log("deliver")


if __name__ == "__main__":
    uvloop.run(run_command(prepare=prepare, producer=producer, run=run, retain=retain))
