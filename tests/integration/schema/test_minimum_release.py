"""The migrations that end support for the replicas of older releases."""

import re

import psycopg
import pytest

from relay.database.schema.migrate import migrate
from relay.database.schema.migration import load_migrations
from relay.database.schema.upgrade import build_script
from relay.errors import SchemaError
from tests.support.heartbeats import keep_replicas_alive
from tests.support.queries import value
from tests.support.schema.rows import connected

BEFORE = 76
# The last schema version before each of these migrations, and a release that the migration rejects.
GUARDS = pytest.mark.parametrize(("before", "release"), [(BEFORE, "1.9.3"), (89, "1.20.0"), (91, "1.21.0")])
REPLICA = """INSERT INTO outbox.replica (name, version, started_at, seen_at, destinations)
             VALUES ('one', %s, now(), now() + %s::interval, '{}')"""
VISIT = """INSERT INTO outbox.visit (seen_by, version, seen_at, every_s, destinations, endpoints)
           VALUES ('one', %s, now() + %s::interval, 600, '{}', false)"""
# A replica records the previous visitor like this.
EARLIER_VISIT = """
INSERT INTO outbox.visit (seen_by, version, every_s, destinations, endpoints, findings)
VALUES ('two', '1.22.0', 600, '{}', false, jsonb_build_object('one', jsonb_build_object(
            'name', 'one', 'version', %s::text, 'until', extract(epoch FROM now() + %s::interval) + 1230)))
"""


@pytest.fixture
def before():
    return BEFORE


@pytest.fixture(scope="module")
def templates():
    """The schema versions for which a template database exists."""
    return set()


@pytest.fixture
async def new_database(postgres, templates, before, _numbers):
    """A new database with the schema version `before`."""
    if before not in templates:
        await migrate(postgres.create_database(f"version_{before}"), load_migrations()[:before])
        templates.add(before)
    return postgres.create_database(f"new_{next(_numbers)}", template=f"version_{before}")


@pytest.fixture
async def owner(new_database):
    async with connected(new_database) as connection:
        yield connection


@GUARDS
@pytest.mark.parametrize("record", [REPLICA, VISIT, EARLIER_VISIT], ids=["running", "visiting", "visited earlier"])
async def test_migration_is_rejected_while_an_older_replica_uses_the_database(
    new_database, owner, record, before, release
):
    await owner.execute(record, [release, "0 s"])
    async with keep_replicas_alive(new_database):
        with pytest.raises(SchemaError, match=re.escape(f"one ({release}); stop them")):
            await migrate(new_database)
    assert await value(owner, "SELECT max(version) FROM outbox.migration") == before


@pytest.mark.parametrize("before", [89])
async def test_migration_is_rejected_before_it_waits_for_a_producer(new_database, owner):
    await owner.execute(VISIT, ["1.21.0", "0 s"])
    async with owner.transaction():
        await owner.execute("INSERT INTO outbox.job (topic, payload) VALUES ('t', '1')")
        with pytest.raises(SchemaError, match=re.escape("one (1.21.0); stop them")):
            await migrate(new_database, retry_locks=False)


@GUARDS
async def test_script_is_rejected_while_an_older_replica_uses_the_database(owner, before, release):
    await owner.execute(VISIT, [release, "0 s"])
    with pytest.raises(psycopg.errors.ObjectInUse, match=re.escape(f"one ({release}); stop them")):
        await owner.execute(build_script(before).encode())


@pytest.mark.parametrize("before", [89])
@pytest.mark.parametrize(("after", "reason"), [(89, "stop them"), (88, "write the script with --after 89")])
async def test_script_is_rejected_before_it_waits_for_a_producer(new_database, owner, after, reason):
    await owner.execute(VISIT, ["1.21.0", "0 s"])
    await owner.execute("SET lock_timeout = '1 s'")
    async with connected(new_database) as producer, producer.transaction():
        await producer.execute("INSERT INTO outbox.job (topic, payload) VALUES ('t', '1')")
        with pytest.raises(psycopg.Error, match=reason):
            await owner.execute(build_script(after).encode())


@pytest.mark.parametrize("before", [89])
async def test_script_that_waits_for_its_locks_does_not_block_a_concurrent_script(new_database, owner, before):
    script = build_script(before).encode()
    await owner.execute("SET lock_timeout = '1 s'")
    async with connected(new_database) as waiting, waiting.transaction():
        await waiting.execute(script[: script.index(b"SET LOCAL outbox.tables")])
        await owner.execute(script)
    assert await value(owner, "SELECT max(version) FROM outbox.migration") == load_migrations()[-1].version


@GUARDS
async def test_statement_in_the_error_ends_the_wait_for_a_stopped_visitor(new_database, owner, release):
    await owner.execute(VISIT, [release, "0 s"])
    with pytest.raises(SchemaError) as raised:
        await migrate(new_database)
    await owner.execute(str(raised.value).partition("or run: ")[2].encode())
    assert await migrate(new_database)


@pytest.mark.parametrize(("before", "supported"), [(BEFORE, "1.20.0"), (89, "1.21.0"), (91, "1.22.0")])
async def test_migration_accepts_supported_replicas_and_expired_records(new_database, owner, before, supported):
    for name, version, seen in [
        ("killed", "1.19.1", "-16 s"),
        ("clock set back", "0.1.0", "1 h"),
        ("b", supported, "0"),
    ]:
        await owner.execute(REPLICA.replace("'one'", "%s"), [name, version, seen])
    await owner.execute(VISIT, ["1.19.1", "-21 min"])
    assert await migrate(new_database, load_migrations()[: before + 1])


async def test_migration_clears_an_idle_flag_that_would_never_expire(new_database, owner):
    await owner.execute("SELECT setval('outbox.idle', 1)")
    await migrate(new_database)
    assert await value(owner, "SELECT last_value FROM outbox.idle") == 0


@pytest.mark.parametrize(("ids", "is_kept"), [(19_999, True), (20_000, False)])
async def test_migration_clears_only_a_truncated_watermark(new_database, owner, ids, is_kept):
    await owner.execute(
        "INSERT INTO outbox.sample (taken_by, gauges, mark)"
        " SELECT 'one', '[]', jsonb_build_object('ids', jsonb_agg(n)) FROM generate_series(1, %s) n",
        [ids],
    )
    await migrate(new_database)
    assert await value(owner, "SELECT mark IS NOT NULL FROM outbox.sample") == is_kept
