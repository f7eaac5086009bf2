"""The switchover in docs/operate/failover.md completes on a streaming standby, with a running replica."""

from collections.abc import AsyncIterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import psycopg
import pytest
from psycopg.conninfo import make_conninfo

from relay.local.sandbox import Sandbox
from tests.support.databases import connected, run
from tests.support.installation import Installation, Replica
from tests.support.markdown import snippet
from tests.support.postgres import Postgres
from tests.support.queries import until
from tests.support.receiver import Receiver
from tests.support.standby import ReplicationPair, replication_pair
from tests.support.waiting import eventually

pytestmark = pytest.mark.long

PAGE = "docs/operate/failover.md"
INSERT = "INSERT INTO outbox.job (destination, topic, payload) VALUES ('shop', 'order.paid', '{}')"


async def run_block(server: Postgres, block: str) -> list[tuple[Any, ...]]:
    """Runs a block one statement at a time in a new session, as psql does. Returns the last statement's rows."""
    async with connected(server.dsn("app")) as connection:
        cursors = [await connection.execute(line.encode()) for line in snippet(PAGE, block).splitlines()]
        return await cursors[-1].fetchall()


def as_shop(dsn: str) -> str:
    return make_conninfo(dsn, user="shop")


@dataclass
class Cluster:
    """A primary, a standby, and a relay replica whose connection string lists both servers."""

    servers: ReplicationPair
    replica: Replica
    receiver: Receiver

    async def wait_for_standby(self, primary: Postgres) -> None:
        async def is_caught_up() -> bool:
            return [row[-1] for row in await run_block(primary, "caught up")] == [True]

        await eventually(is_caught_up)

    async def deliver_job(self, primary: Postgres, total: int) -> None:
        """Inserts a job through the connection string with both hosts, and expects its delivery from `primary`."""
        await run(as_shop(self.servers.dsn("app")), INSERT)
        async with connected(primary.dsn("app")) as connection:
            await until(connection, "SELECT count(*) = %s FROM outbox.job WHERE status = 'done'", total)
        assert len(self.receiver.arrivals) == total

    async def switch(self, old: Postgres, new: Postgres) -> None:
        async with connected(as_shop(old.dsn("app"))) as session:
            await run_block(old, "fence")
            await until(session, "SELECT current_setting('transaction_read_only')::boolean")
            with pytest.raises(psycopg.errors.ReadOnlySqlTransaction):
                await session.execute(INSERT)
        await self.wait_for_standby(old)
        await run_block(new, "promote")
        async with connected(new.dsn("app")) as session:
            await until(session, "SELECT NOT current_setting('transaction_read_only')::boolean")


@pytest.fixture
async def cluster(
    request: pytest.FixtureRequest, sandbox: Sandbox, tmp_path: Path, receiver: Receiver
) -> AsyncIterator[Cluster]:
    with replication_pair(synchronous=getattr(request, "param", False)) as servers:
        await run(servers.primary.dsn(), "CREATE DATABASE app")
        async with Installation(sandbox, tmp_path, servers.dsn("app")) as installation:
            installation.heartbeat_s = 0.2
            installation.configure({"shop": {"url": receiver.url("/")}})
            await installation.succeed("migrate")
            await run(servers.primary.dsn(), "CREATE ROLE shop LOGIN IN ROLE outbox_producer")
            cluster = Cluster(servers, await installation.start(), receiver)
            await cluster.deliver_job(servers.primary, 1)
            yield cluster


@pytest.mark.parametrize("cluster", [False, True], ids=["asynchronous", "synchronous"], indirect=True)
async def test_relay_delivers_from_the_new_primary_and_the_old_primary_stays_read_only(cluster: Cluster) -> None:
    old, new = cluster.servers.primary, cluster.servers.standby
    await cluster.switch(old, new)
    await cluster.deliver_job(new, 2)
    with pytest.raises(psycopg.errors.ReadOnlySqlTransaction):
        await run(as_shop(old.dsn("app")), INSERT)


async def test_switching_back_makes_the_original_primary_writable_again(cluster: Cluster) -> None:
    first, second = cluster.servers.primary, cluster.servers.standby
    await run_block(first, "fence")
    await cluster.replica.event("database_read_only")
    # A clean shutdown keeps the servers from diverging, so the old primary can follow without pg_rewind.
    first.stop()
    await run_block(second, "promote")
    first.options["primary_conninfo"] = f"host=127.0.0.1 port={second.port} user=postgres"
    first.start(standby=True)
    await cluster.deliver_job(second, 2)

    assert await run(first.dsn(), "SHOW default_transaction_read_only") == [("on",)]
    await cluster.switch(second, first)
    await cluster.deliver_job(first, 3)


async def test_database_read_only_setting_replicates_and_can_be_reset_on_the_new_primary(cluster: Cluster) -> None:
    old, new = cluster.servers.primary, cluster.servers.standby
    async with connected(as_shop(old.dsn("app"))) as session:
        await run_block(old, "fence database")
        with pytest.raises(psycopg.OperationalError):
            await session.execute(INSERT)
    await cluster.wait_for_standby(old)
    await run(new.dsn(), "SELECT pg_promote()")

    async with connected(as_shop(new.dsn("app"))) as session:
        with pytest.raises(psycopg.errors.ReadOnlySqlTransaction):
            await session.execute(INSERT)
        await run_block(new, "unfence database")
        with pytest.raises(psycopg.OperationalError):
            await session.execute(INSERT)
    await cluster.deliver_job(new, 2)
    with pytest.raises(psycopg.errors.ReadOnlySqlTransaction):
        await run(as_shop(old.dsn("app")), INSERT)
