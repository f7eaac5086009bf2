"""Runs procrastinate with an async task, one concurrent worker, LISTEN enabled, and successful jobs deleted."""

import asyncio
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager

from procrastinate import App, PsycopgConnector

from benchmarks.peers.commands import Job, Put, run_command
from benchmarks.peers.post import post, session


def app(dsn: str, slots: int = 1) -> App:
    # Grow the pool with the concurrency, up to 20, because a worker waits for connections if its pool is too small.
    return App(connector=PsycopgConnector(conninfo=dsn, min_size=4, max_size=max(4, min(20, slots))))


async def prepare(dsn: str) -> None:
    async with app(dsn).open_async() as opened:
        await opened.schema_manager.apply_schema_async()


@asynccontextmanager
async def producer(dsn: str) -> AsyncIterator[Put]:
    async with app(dsn).open_async() as opened:
        deliver = opened.configure_task("deliver", queue="bench", allow_unknown=True)

        async def put(jobs: Sequence[Job]) -> None:
            # Set a separate lock on each job, which `batch_defer_async` does not support.
            locked = [deliver.make_new_job(payload=payload).evolve(lock=key) for payload, key in jobs]
            await opened.job_manager.batch_defer_jobs_async(locked)

        yield put


async def run(dsn: str, url: str, slots: int) -> None:
    app_ = app(dsn, slots)
    async with session() as http:

        @app_.task(name="deliver", queue="bench", pass_context=True)
        async def deliver(context, *, payload):  # type: ignore[no-untyped-def]
            await post(http, url, f"procrastinate-{context.job.id}", payload.encode())

        async with app_.open_async():
            await app_.run_worker_async(
                concurrency=slots, delete_jobs="successful", install_signal_handlers=True, shutdown_graceful_timeout=5
            )


if __name__ == "__main__":
    asyncio.run(run_command(prepare=prepare, producer=producer, run=run))
