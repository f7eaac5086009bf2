"""The migration that adds `expires_at` replaces `outbox.enqueue_ordered` while applications are calling it."""

import asyncio

import psycopg

from relay.database.schema.migrate import migrate
from relay.database.schema.migration import load_migrations
from relay.database.schema.upgrade import build_script
from tests.support.queries import until, value
from tests.support.schema.rows import connected

[BEFORE] = [each.version - 1 for each in load_migrations() if each.name.endswith("_discard_rules")]
ENQUEUE = "SELECT outbox.enqueue_ordered('t', 'e', '{}', 'shop')"


async def test_replacing_enqueue_ordered_preserves_grants_and_prepared_statements(new_database: str) -> None:
    await migrate(new_database, load_migrations()[:BEFORE])
    async with connected(new_database) as producer, connected(new_database) as watcher:
        await producer.execute("GRANT EXECUTE ON FUNCTION outbox.enqueue_ordered TO pg_monitor WITH GRANT OPTION")
        await producer.execute("SET ROLE outbox_producer")
        await producer.execute(ENQUEUE, prepare=True)
        async with await psycopg.AsyncConnection.connect(new_database) as migration:
            await migration.execute(build_script(BEFORE).encode())
            call = asyncio.create_task(producer.execute(ENQUEUE, prepare=True))
            await until(watcher, "SELECT cardinality(pg_blocking_pids(%s)) > 0", producer.info.backend_pid)
        await call
        await producer.execute(ENQUEUE, prepare=True)
        assert await value(watcher, "SELECT count(*) FROM outbox.job") == 3
        may = "SELECT has_function_privilege(%s, 'outbox.enqueue_ordered'::regproc, %s)"
        assert await value(watcher, may, "pg_monitor", "EXECUTE WITH GRANT OPTION")
        assert not await value(watcher, may, "outbox_reader", "EXECUTE")
