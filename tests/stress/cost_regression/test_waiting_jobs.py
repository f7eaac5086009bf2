"""Buffer reads with many waiting jobs and default settings: while idle, and during a long-running transaction."""

import asyncio
import contextlib
import time

import psycopg
import pytest

from benchmarks.kit import side_runner
from benchmarks.kit.installations import create_migrated_db
from relay.local.sandbox import Sandbox
from tests.support.environment import OPTIONS
from tests.support.installation import Installation
from tests.support.queries import rows
from tests.support.waiting import eventually
from tests.support.waiting_jobs import add_waiting, buffers_read, deliver

JOBS_PER_S, JOBS_PER_INSERT = 50, 5
_ADD = """
INSERT INTO outbox.job (destination, topic, entity_key, payload)
SELECT 'healthy', 't', gen_random_uuid()::text, '{}' FROM generate_series(1, %s)
"""
# Only backlog_count.sql has a column named open_lane.
_FULL_COUNT = "%open_lane%"
_BUFFERS = """
SELECT coalesce(sum(s.shared_blks_hit + s.shared_blks_read) FILTER (WHERE s.query NOT LIKE %s), 0)::bigint,
       coalesce(sum(s.shared_blks_hit + s.shared_blks_read) FILTER (WHERE s.query LIKE %s), 0)::bigint
  FROM pg_stat_statements s JOIN pg_database d ON d.oid = s.dbid
 WHERE d.datname = current_database()
"""
_RESET = "SELECT pg_stat_statements_reset(0, d.oid, 0) FROM pg_database d WHERE d.datname = current_database()"


@pytest.fixture
def instrumented():
    """A server with pg_stat_statements. It needs its own sandbox, because the shared one may already have a server."""
    with (
        Sandbox() as sandbox,
        side_runner.instrumented_postgres(sandbox, options=side_runner.OPTIONS | OPTIONS) as postgres,
    ):
        yield postgres


@contextlib.asynccontextmanager
async def installed(sandbox, folder, dsn, destinations):
    folder.mkdir()
    async with (
        Installation(sandbox, folder, dsn) as installation,
        await psycopg.AsyncConnection.connect(dsn, autocommit=True) as connection,
    ):
        installation.base_settings = {}
        installation.configure(destinations)
        await installation.succeed("sync")
        yield installation, connection


async def test_idle_replica_reads_at_most_2x_the_buffers_with_100x_as_many_scheduled_jobs(
    sandbox, tmp_path, several, receiver, length, report
):
    seconds = length(90, 600)

    async def read(jobs, replicas):
        name = f"idle_{jobs}_{replicas}"
        destinations = {"later": {"url": receiver.url(), "max_age_s": 3_600}}
        async with installed(sandbox, tmp_path / name, several(name)[name], destinations) as (installation, connection):
            await add_waiting(connection, "later", jobs, due_in="7 d")
            for number in range(replicas):
                await installation.start(f"r{number}")
            renewed = "SELECT FROM outbox.backlog WHERE complete AND took_s = 0"
            await eventually(lambda: rows(connection, renewed), "a renewed count", within_s=600, every_s=1)
            await asyncio.sleep(25)  # Let every replica read that count and flush its buffer statistics.
            before = await buffers_read(connection)
            await asyncio.sleep(seconds)
            return await buffers_read(connection) - before

    few, many, of_three = await asyncio.gather(read(1_000, 1), read(100_000, 1), read(100_000, 3))
    report(f"buffers in {seconds} s: {few:,} beside 1,000, {many:,} beside 100,000, {of_three:,} of three replicas")
    assert 0 < many <= 2 * few
    assert of_three <= 3 * many


async def test_backlog_adds_at_most_50_percent_to_buffer_reads_per_healthy_job_during_a_long_transaction(
    sandbox, tmp_path, instrumented, receiver, length, report
):
    """Excludes the full backlog count. It may use 2% of the time, so it reads more buffers on a faster machine."""
    jobs, backlog = length(6_000, 30_000), length(100_000, 1_000_000)

    async def of_a_job(waiting):
        name = f"held_{waiting}"
        dsn = await create_migrated_db(instrumented, name)
        destinations = {each: {"url": receiver.url()} for each in ("healthy", "down")}
        async with (
            installed(sandbox, tmp_path / name, dsn, destinations) as (installation, connection),
            await psycopg.AsyncConnection.connect(dsn) as holder,
        ):
            await installation.succeed("pause", "down", "--why", "it is down")
            await add_waiting(connection, "down", waiting)
            await holder.execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ")
            await holder.execute("SELECT FROM outbox.destination")
            await deliver(connection, "healthy", 20_000)
            await installation.start()
            # Without a backlog, a job count exists only if a sample happens to see a job, so do not wait for one.
            ready = """SELECT FROM outbox.sample s
                        WHERE s.mark IS NOT NULL AND (%s = 0 OR EXISTS (SELECT FROM outbox.backlog WHERE complete))"""

            async def has_a_mark():
                await connection.execute(_ADD, [1])
                return await rows(connection, ready, waiting)

            await eventually(has_a_mark, within_s=600, every_s=1)
            await asyncio.sleep(25)  # Let the replica's other loops switch to the mark.
            await connection.execute(_RESET)
            began_s = time.monotonic()
            for added in range(0, jobs, JOBS_PER_INSERT):
                await asyncio.sleep(began_s + added / JOBS_PER_S - time.monotonic())
                await connection.execute(_ADD, [JOBS_PER_INSERT])
            [(read, counting)] = await rows(connection, _BUFFERS, _FULL_COUNT, _FULL_COUNT)
            return read / jobs, counting / jobs

    (alone, _), (beside, counting) = await asyncio.gather(of_a_job(0), of_a_job(backlog))
    report(f"buffers of a job: {alone:.0f} alone, {beside:.0f} beside {backlog:,} waiting jobs")
    report(f"the full count of the backlog adds {counting:.0f}")
    assert 0 < beside <= 1.5 * alone
