"""State that operations leave behind: its migration out of the audit log, and its cleanup."""

from datetime import timedelta

import psycopg
import pytest
from psycopg import sql

from relay.database.schema.migrate import migrate
from relay.database.schema.migration import load_migrations
from tests.support.queries import column, rows, value
from tests.support.schema.rows import connected

LOG = """
INSERT INTO outbox.operation (at, actor, verb, job_id, destination, detail)
SELECT now() - days * interval '24 h', 'ada', verb, job_id::bigint, destination, detail::jsonb
  FROM (VALUES {}) AS e (days, verb, job_id, destination, detail)
"""
ENTRIES = """
(30, 'register', NULL, 'old', '{}'), (29, 'register', NULL, 'old', '{}'), (28, 'erase', 7, 'old', '{}'),
(27, 'backfill', NULL, 'again', '{}'), (26, 'backfill abort', NULL, 'again', '{}'),
(25, 'register', NULL, 'again', '{}'), (24, 'backfill abort', NULL, 'again', '{"merge": true}'),
(23, 'pause', NULL, 'paused', '{}'),
(22, 'catalogue', NULL, NULL, '{"enabled": true, "removed": ["a", "b"], "written": ["c"]}'),
(21, 'catalogue', NULL, NULL, '{"enabled": false, "removed": ["b"], "written": ["d"]}'),
(9, 'redrive', 1, 'old', '{}'), (8, 'redrive', 1, 'old', '{}'), (8, 'redrive', 2, 'old', '{}'),
(7, 'erase', 8, 'old', '{}'), (7, 'erase', 9, 'paused', '{}'),
(3, 'endpoint resend', NULL, 'ep.open', '{"range": {}, "cursor": "1"}'),
(2, 'endpoint resend', NULL, 'ep.open', '{"range": {"since": "6h"}, "cursor": "2"}'),
(2, 'endpoint resend', NULL, 'ep.stopped', '{"range": {}, "cursor": "1"}'), (1, 'stop resend', 5, 'ep.stopped', '{}')
"""
ROWS = """
INSERT INTO outbox.destination (name) VALUES ('old'), ('again'), ('paused');
INSERT INTO outbox.job (id, destination, topic, payload) OVERRIDING SYSTEM VALUE VALUES (1, 'old', 't', '{}');
INSERT INTO outbox.backfill (destination, source, next_id, last_id, started_at)
VALUES ('new', 'old', 1, 2, now() - interval '20 d');
INSERT INTO outbox.endpoint_setting VALUES (true, true, 5, false, 0);
"""
REGISTRATIONS = "SELECT destination, extract(day FROM now() - registered_at) FROM outbox.registration"
TOPICS = """SELECT key, extract(day FROM now() - value::timestamptz)
              FROM outbox.endpoint_setting, jsonb_each_text(topics_removed_at)"""
POSITIONS = "SELECT endpoint, fields, cursor, extract(day FROM now() - saved_at) FROM outbox.resend_position"
REDRIVES = "SELECT job_id, extract(day FROM now() - redriven_at) FROM outbox.redrive"


@pytest.fixture(scope="module")
async def before_migration(postgres):
    await migrate(postgres.create_database("operation_state"), load_migrations()[:89])
    return "operation_state"


@pytest.fixture
async def old(postgres, before_migration, request):
    """A connection to a database whose state is only in the audit log, and the database's DSN."""
    dsn = postgres.create_database(request.node.name[:63], template=before_migration)
    async with await psycopg.AsyncConnection.connect(dsn, autocommit=True) as connection:
        await connection.execute((ROWS + LOG.format(ENTRIES)).encode())
        yield connection, dsn


async def test_migration_copies_the_state_from_the_audit_log(old):
    connection, dsn = old
    await migrate(dsn)
    assert dict(await rows(connection, REGISTRATIONS)) == {"old": 30, "again": 25}
    assert dict(await rows(connection, TOPICS)) == {"a": 22, "b": 21, "d": 21}
    assert await rows(connection, POSITIONS) == [("ep.open", {"since": "6h"}, "2", 2)]
    assert await rows(connection, REDRIVES) == [(1, 8)]
    assert await rows(connection, "TABLE outbox.backfill_erasure") == [("new", 8)]


async def test_migration_of_a_long_log_stores_an_upper_bound_for_older_redrives(old):
    connection, dsn = old
    await connection.execute(
        "INSERT INTO outbox.operation (at, actor, verb)"
        " SELECT now() - interval '1 h', 'ada', 'sync' FROM generate_series(1, 10000)"
    )
    await migrate(dsn)
    [(job_id, age)] = await rows(connection, "SELECT job_id, now() - redriven_at FROM outbox.redrive")
    assert (job_id, age // timedelta(hours=1)) == (0, 1)


async def test_restored_log_entries_leave_the_state_unchanged(connection):
    await connection.execute(LOG.format(ENTRIES).encode())
    assert await value(connection, "SELECT count(*) FROM outbox.registration") == 0


async def test_redrive_is_deleted_with_its_job(connection):
    await connection.execute("""
        INSERT INTO outbox.job (destination, topic, payload) VALUES ('a', 't', '1'), ('a', 't', '2');
        UPDATE outbox.job SET revived = true;
        INSERT INTO outbox.operation (actor, verb, job_id) SELECT 'ada', 'redrive', id FROM outbox.job;
        DELETE FROM outbox.job WHERE id = 1""")
    assert await column(connection, "SELECT job_id FROM outbox.redrive") == [2]


async def test_emptying_the_log_leaves_no_row_that_a_restore_could_conflict_with(connection, empty_log):
    await empty_log()
    tables = await column(connection, "SELECT tablename FROM pg_tables WHERE schemaname = 'outbox'")
    has_rows = sql.SQL("SELECT EXISTS (TABLE outbox.{})")
    assert [name for name in tables if await value(connection, has_rows.format(sql.Identifier(name)))] == ["migration"]


async def test_deletions_from_the_log_do_not_block_each_other(connection, migrated):
    await connection.execute("INSERT INTO outbox.operation (actor, verb) VALUES ('ada', 'sync'), ('bob', 'sync')")
    async with connected(migrated) as other, connection.transaction():
        await connection.execute("DELETE FROM outbox.operation WHERE actor = 'ada'")
        await other.execute("SET lock_timeout = '1s'; DELETE FROM outbox.operation WHERE actor = 'bob'")
    assert await value(connection, "SELECT count(*) FROM outbox.operation") == 0
