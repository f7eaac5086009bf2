"""`relay migrate` on several databases of one server, and on a server that stops responding."""

import asyncio
import contextlib

import psycopg
import pytest
from psycopg.conninfo import make_conninfo

from tests.integration.cli.running import Result
from tests.integration.cli.shards import Shards, query, shards
from tests.support.environment import MAJOR, OPTIONS, new_sandbox
from tests.support.postgres import Postgres
from tests.support.postgres_versions import binaries
from tests.support.proxies.tcp import TcpProxy
from tests.support.waiting import eventually

__all__ = ["shards"]  # a fixture

WAITING = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'transactionid'"


async def migrate_together(shards: Shards, server: str) -> Result:
    """Runs `relay migrate` while another session creates outbox_producer, so that creating the role conflicts."""

    async def waits() -> bool:
        return migrating.done() or await asyncio.to_thread(query, server, WAITING) != [(0,)]

    async with await psycopg.AsyncConnection.connect(server) as other:
        await other.execute("CREATE ROLE outbox_producer")
        migrating = asyncio.create_task(shards("migrate"))
        await eventually(waits, within_s=90)
    return await migrating


async def test_migrate_succeeds_when_databases_on_one_server_create_the_same_roles_concurrently(shards: Shards) -> None:
    with new_sandbox() as sandbox, Postgres(sandbox, binaries=binaries(MAJOR), options=OPTIONS, tcp=True) as postgres:
        dsns = {name: postgres.create_database(name) for name in ("north", "south")}
        shards.configure_endpoints(dsns)
        first = await migrate_together(shards, postgres.dsn())
        assert first.code == 0, first.err

        # Simulate restoring both databases on a new server.
        for dsn in dsns.values():
            query(dsn, "DROP OWNED BY outbox_producer")
        query(postgres.dsn(), "DROP ROLE outbox_producer")
        restored = await migrate_together(shards, postgres.dsn())
        assert restored.code == 0, restored.err
        assert restored.out.count("restored the grants") == 2


class FreezingProxy(TcpProxy):
    """A proxy that stops forwarding on all connections once a migration requests its advisory lock."""

    frozen = False

    async def _connected(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        replies, requests = await asyncio.open_connection("127.0.0.1", self.to)
        await asyncio.gather(self._forward(reader, requests), self._forward(replies, writer))

    async def _forward(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.closing(writer), contextlib.suppress(ConnectionError):
            while data := await reader.read(65_536):
                self.frozen |= b"pg_try_advisory_xact_lock" in data
                if not self.frozen:
                    writer.write(data)


@pytest.mark.long
async def test_migrate_times_out_when_the_server_stops_responding(
    shards: Shards, postgres: Postgres, new_database: str
) -> None:
    async with FreezingProxy(postgres.port) as proxy:
        shards.configure({"north": make_conninfo(new_database, port=proxy.port)}, connect_timeout_s=0.5)
        result = await shards("migrate")
    assert result.code == 7
    assert "did not respond within 0.5 s" in result.err
