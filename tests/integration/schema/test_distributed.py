"""The relay rejects distributed PostgreSQL variants, simulated here. tests/system/citus tests a real Citus cluster."""

import asyncio
import struct
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from pathlib import Path

import psycopg
import pytest

from relay.local.sandbox import Sandbox
from tests.support.installation import Installation
from tests.support.postgres import Postgres


def message(kind: bytes, body: bytes) -> bytes:
    return kind + struct.pack("!i", len(body) + 4) + body


@asynccontextmanager
async def fake_server(parameters: Mapping[str, str]) -> AsyncIterator[str]:
    """Yields the DSN of a fake server that accepts any login, reports `parameters`, and disconnects on any query."""

    async def greet(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.readexactly(int.from_bytes(await reader.readexactly(4)) - 4)
        reported = [message(b"S", f"{name}\0{value}\0".encode()) for name, value in parameters.items()]
        writer.writelines([message(b"R", bytes(4)), *reported, message(b"Z", b"I")])
        await reader.read(1)
        writer.close()

    async with await asyncio.start_server(greet, "127.0.0.1", 0) as server:
        yield f"host=127.0.0.1 port={server.sockets[0].getsockname()[1]} sslmode=disable gssencmode=disable"


async def assert_commands_fail(sandbox: Sandbox, folder: Path, dsn: str, words: str) -> None:
    installation = Installation(sandbox, folder, dsn)
    installation.configure({"billing": {"url": "https://billing.example/"}})
    for command in ("check", "migrate", "run"):
        done = await installation.command(command)
        assert (done.code != 0, words in done.output + done.error) == (True, True), done


@pytest.mark.parametrize(
    ("parameters", "name"),
    [
        ({"server_version": "13.0.0", "crdb_version": "CockroachDB CCL v24.3.0 (x86_64-pc-linux-gnu)"}, "CockroachDB"),
        ({"server_version": "15.2-YB-2.25.1.0-b0"}, "YugabyteDB"),
    ],
)
async def test_cockroachdb_and_yugabytedb_are_rejected_by_name(
    sandbox: Sandbox, tmp_path: Path, parameters: dict[str, str], name: str
) -> None:
    async with fake_server(parameters) as dsn:
        await assert_commands_fail(sandbox, tmp_path, dsn, f" is {name}, ")
        several = Installation(sandbox, tmp_path, dsn)
        several.configure({}, databases={"named": {"north": {"dsn": dsn}}})
        for command in ("check", "migrate"):
            done = await several.command(command)
            assert (done.code != 0, f" is {name}, " in done.output + done.error) == (True, True), done


async def test_job_table_with_a_citus_trigger_is_rejected(
    sandbox: Sandbox, tmp_path: Path, postgres: Postgres, template: str
) -> None:
    dsn = postgres.create_database("distributed", template=template)
    with psycopg.connect(dsn) as connection:
        connection.execute(
            "CREATE FUNCTION citus_truncate_trigger() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';"
            " CREATE TRIGGER truncate_trigger_1 AFTER TRUNCATE ON outbox.job EXECUTE FUNCTION citus_truncate_trigger()"
        )
    await assert_commands_fail(sandbox, tmp_path, dsn, "Citus manages outbox.job")
