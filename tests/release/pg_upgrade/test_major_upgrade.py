"""The manual's steps for a major PostgreSQL upgrade preserve every job, and deliveries continue in order."""

import asyncio
import json
import shlex

import pytest
from aiohttp import web

from tests.support import oracle
from tests.support.databases import connected, run
from tests.support.installation import NO_EARLY_TRIES, Installation
from tests.support.markdown import snippet
from tests.support.postgres import Postgres
from tests.support.postgres_versions import binaries
from tests.support.queries import column, until
from tests.support.receiver import accept

pytestmark = pytest.mark.timeout(600)

OLD, NEW = "15", "18"
EPOCH = 3
STATUSES = ["blocked", "dead", "discarded", "done", "pending", "running", "unrouted"]
SETUP = """
    CREATE TABLE orders (id integer PRIMARY KEY);
    SELECT outbox.capture('orders', topic => 'order');
    SELECT outbox.schedule('order.reminder', 'timer', now() + interval '1 d', '{}')
"""
# Three jobs per entity. The entity key determines how the receiver responds before the upgrade.
INSERT = """
    INSERT INTO outbox.job (topic, entity_key, payload)
    SELECT 'order.paid', key, '{}' FROM generate_series(1, 3), unnest('{accept,retry,reject,hang}'::text[]) AS key
"""
UNROUTED = "INSERT INTO outbox.job (topic, payload) VALUES ('unknown', '{}') RETURNING id"
IS_STABLE = """
    SELECT array_agg(DISTINCT status::text ORDER BY status::text) = %s
       AND count(*) FILTER (WHERE status = 'done') = 3 AND count(*) FILTER (WHERE status = 'running') = 1
       AND count(*) FILTER (WHERE status = 'pending' AND attempts > 0) = 1
      FROM outbox.job
"""
STORED = """
    SELECT (SELECT jsonb_agg(j ORDER BY j.id) FROM outbox.job j),
           (SELECT jsonb_agg(a ORDER BY a.failed_at, a.job_id) FROM outbox.attempt a),
           (SELECT jsonb_agg(t) FROM outbox.timer t)
"""


async def respond_by_entity(arrival):
    entity = arrival.headers["Relay-Entity-Key"]
    if entity == "hang":
        await asyncio.Event().wait()
    return web.Response(status={"accept": 204, "retry": 422, "reject": 400}[entity])


@pytest.fixture
def servers(sandbox):
    """The running old server, whose transaction ids have wrapped around, and an empty new one with the same address."""
    old, new = (Postgres(sandbox, binaries=binaries(major), tcp=True) for major in (OLD, NEW))
    old.data_dir, new.data_dir = sandbox.path / "old", sandbox.path / "new"
    new.port = old.port
    for server in (old, new):
        server.start()
        server.stop()
    old.run_tool("pg_resetwal", f"--epoch={EPOCH}", str(old.data_dir))
    # pg_upgrade needs the same checksum setting on both servers, and PostgreSQL 18 enables checksums by default.
    new.run_tool("pg_checksums", "--disable", "--no-sync")
    with old:
        yield old, new
    new.stop()


def upgrade(old, new):
    old.stop()
    folders = [f"--old-bindir={old.binaries}", f"--old-datadir={old.data_dir}", f"--new-datadir={new.data_dir}"]
    new.run_tool("pg_upgrade", *folders, "--username=postgres", "--no-sync")
    new.start()


async def leave_jobs_in_every_status(installation, receiver):
    receiver.responder = respond_by_entity
    async with connected(installation.dsn) as connection:
        await connection.execute(SETUP)
        await connection.execute(INSERT)
        await connection.execute(UNROUTED)
        [canceled] = await column(connection, UNROUTED)
        await installation.succeed("job", "cancel", str(canceled))
        replica = await installation.start()
        await until(connection, IS_STABLE, STATUSES)
        # A graceful shutdown would leave no running job.
        await replica.kill()


async def test_jobs_in_every_status_survive_pg_upgrade_and_are_delivered_in_order(servers, sandbox, tmp_path, receiver):
    old, new = servers
    dsn = old.create_database("app")
    async with Installation(sandbox, tmp_path, dsn) as installation:
        retry = {"base_s": 7_200, "cap_s": 7_200, **NO_EARLY_TRIES}
        shop = {"url": receiver.url(), "topics": ["order.*"], "permanent_statuses": [400], "retry": retry}
        installation.configure({"shop": shop})
        await installation.succeed("migrate")
        await installation.succeed("sync")
        await leave_jobs_in_every_status(installation, receiver)
        before = await run(dsn, STORED)

        await asyncio.to_thread(upgrade, old, new)
        for line in snippet("docs/operate/backup.md", "sh upgraded").splitlines():
            program, *arguments = shlex.split(line, comments=True)
            if program == "relay":
                await installation.succeed(*arguments)
            else:
                await asyncio.to_thread(new.run_tool, program, *arguments)

        assert await run(dsn, "SELECT current_setting('server_version_num')::integer / 10000") == [(int(NEW),)]
        assert await run(dsn, "SELECT pg_current_xact_id()::text::bigint >> 32") == [(EPOCH,)]
        assert await run(dsn, STORED) == before

        receiver.responder = accept
        async with connected(dsn) as connection:
            await connection.execute(INSERT)
            await connection.execute("INSERT INTO orders VALUES (1)")
            # Simulate a downtime that outlasts the timer and the lease.
            await connection.execute("UPDATE outbox.timer SET run_at = now()")
            await connection.execute("UPDATE outbox.job SET locked_until = now() WHERE status = 'running'")
            await installation.succeed("job", "cancel", "--unrouted", "--yes")
            await installation.succeed("job", "retry", "--error", "422", "--yes")
            await installation.succeed("dead", "redrive", "--all", "--yes")
            await installation.start("two")
            # Two sets of 12 jobs, the captured row and the timer.
            await until(connection, "SELECT count(*) = 26 FROM outbox.job WHERE status = 'done'")
            committed = await column(connection, "SELECT id FROM outbox.job WHERE status <> 'discarded'")

        requests = oracle.from_arrivals(receiver.arrivals)
        assert min(committed) > 2**32
        assert oracle.find_violations(requests, committed) == []
        assert oracle.duplicates(requests) == []
        assert json.loads(await installation.succeed("status", "--json"))["findings"] == []
