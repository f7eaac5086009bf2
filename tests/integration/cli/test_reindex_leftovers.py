"""`relay check` lists the invalid indexes left by an interrupted REINDEX, with non-blocking SQL to drop them."""

import asyncio
import re

import psycopg
import pytest

from tests.integration.cli.running import Relay
from tests.support.queries import Connection, rows, until

INVALID = "SELECT indexrelid::regclass::text FROM pg_index WHERE NOT indisvalid ORDER BY 1"
WAITS = "SELECT count(*) > 0 FROM pg_locks WHERE locktype = 'virtualxid' AND NOT granted AND pid = {pid}"


async def test_check_lists_invalid_indexes_only_after_the_reindex_has_stopped(
    relay: Relay, database: str, connection: Connection
) -> None:
    async with (
        await psycopg.AsyncConnection.connect(database) as writer,
        await psycopg.AsyncConnection.connect(database, autocommit=True) as owner,
    ):
        await writer.execute("LOCK outbox.job IN ROW EXCLUSIVE MODE")
        reindex = asyncio.create_task(owner.execute("REINDEX TABLE CONCURRENTLY outbox.job"))
        await until(connection, WAITS.format(pid=owner.info.backend_pid))
        running = await relay("check")
        await owner.cancel_safe()
        with pytest.raises(psycopg.errors.QueryCanceled):
            await reindex
    left = [name for (name,) in await rows(connection, INVALID)]
    try:
        checked = await relay("check")
        statements = re.findall(r"DROP INDEX CONCURRENTLY [\w.]+", checked.out)
        for each in statements:
            await connection.execute(each.encode())
        assert (running.code, "DROP INDEX" in running.out) == (0, False)
        assert (checked.code, "can drop" in checked.out) == (0, False)
        assert len(statements) == len(left) > 1
        assert await rows(connection, INVALID) == []
    finally:
        await connection.execute(f"DROP INDEX IF EXISTS {', '.join(left)}".encode())
