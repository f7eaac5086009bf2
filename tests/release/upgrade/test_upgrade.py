"""Migrates the database of each earlier release while three producers are running.

The previous release's replicas keep running, whereas older replicas are stopped first.

The database also has user-defined views, rules and functions that depend on every documented function and column.

Run with `make test-upgrade` and `make nightly ONLY=upgrades`.
"""

import asyncio
import random
import time
from pathlib import Path

import psycopg
import pytest
from psycopg import sql

from relay.database.connection.pool import Database
from relay.database.schema.diff import diff_schema
from relay.database.schema.migrate import compare_schema_version, migrate
from relay.database.schema.upgrade import build_script
from tests.support import oracle
from tests.support.installation import Installation
from tests.support.queries import column, rows, value
from tests.support.receiver import Receiver
from tests.support.releases import OLDER, PREVIOUS, release_installation
from tests.support.schema.dependents import assert_dependents_work, create_dependents
from tests.support.schema.rows import connected

STORED = {
    "job": "starts_with(topic, 'stored.')",
    "attempt": "replica = 'gone'",
    "operation": "actor = 'operator'",
    "destination": "name = 'archive'",
}
# Schema 9 lets producers use every topic.
TOPICS = {9: ["order.paid", "relay.switched"]}
INSERT = "INSERT INTO outbox.job (topic, entity_key, idempotency_key, payload) VALUES (%s, %s, %s, '{}')"


class Producers:
    """Business transactions that stay open for up to 150 ms after their INSERT, so that they always overlap."""

    def __init__(self, dsn, topics, lock_timeout):
        self.committed = []
        self.warnings = []
        self.stopping = False
        self.longest_insert_s = 0.0
        self._dsn, self._topics, self._lock_timeout = dsn, topics, lock_timeout

    async def produce(self, name):
        rng = random.Random(name)
        async with connected(self._dsn) as connection:
            connection.add_notice_handler(lambda notice: self.warnings.append(notice.message_primary))
            # Let the server enforce the limit on lock waits, so that a slow test process cannot affect the result.
            await connection.execute(f"SET ROLE outbox_producer; SET lock_timeout = '{self._lock_timeout}'")
            while not self.stopping:
                key = f"{name}-{len(self.committed)}"
                async with connection.transaction():
                    started = time.monotonic()
                    await connection.execute(INSERT, (rng.choice(self._topics), f"{name}-{rng.randrange(8)}", key))
                    self.longest_insert_s = max(self.longest_insert_s, time.monotonic() - started)
                    await connection.execute("SELECT pg_sleep(%s)", [rng.uniform(0.01, 0.15)])
                self.committed.append(key)


async def stored_rows(connection, columns):
    """Returns the stored rows as text, with the columns that the release has."""
    found = {}
    for table, condition in STORED.items():
        query = sql.SQL("SELECT ROW({})::text FROM {} WHERE {} ORDER BY 1").format(
            sql.SQL(", ").join(map(sql.Identifier, columns[table])), sql.Identifier("outbox", table), sql.SQL(condition)
        )
        found[table] = await rows(connection, query)
        assert found[table]
    return found


async def with_the_command(dsn, _schema):
    await migrate(dsn)


async def with_another_tool(dsn, schema):
    async with await psycopg.AsyncConnection.connect(dsn) as connection:
        await connection.execute(build_script(schema).encode())


# An upgrade from the oldest schema applies every later migration, and an upgrade from the newest one is the rolling
# upgrade. The releases in between run nightly.
CI_SCHEMAS = {min(OLDER.values()), max(OLDER.values())}
UPGRADES = [
    pytest.param(commit, schema, upgrade, marks=() if schema in CI_SCHEMAS else pytest.mark.long)
    for commit, schema in OLDER.items()
    for upgrade in (with_the_command, with_another_tool)
]


@pytest.mark.timeout(300)
@pytest.mark.parametrize("lock_timeout", ["30s", pytest.param("1s", marks=pytest.mark.timed)])
@pytest.mark.parametrize(("commit", "schema", "upgrade"), UPGRADES)
async def test_earlier_release_is_migrated_under_load_without_errors_or_lost_jobs(
    sandbox, tmp_path, new_database, receiver: Receiver, commit, schema, upgrade, lock_timeout, report
):
    old = await asyncio.to_thread(release_installation, commit, sandbox, tmp_path, new_database, fresh=False)
    (tmp_path / "new").mkdir()
    new = Installation(sandbox, tmp_path / "new", new_database)
    for each in (old, new):
        each.configure({name: {"url": receiver.url(f"/{name}"), "topics": ["*"]} for name in ("billing", "search")})
    assert (await old.command("migrate")).code == 0

    async def more_are_delivered():
        await receiver.wait_for(len(receiver.completed) + 60)

    async with connected(new_database) as connection:
        assert await value(connection, "SELECT max(version) FROM outbox.migration") == schema
        await connection.execute(Path(__file__).with_name("stored.sql").read_bytes())
        names = "SELECT attname FROM pg_attribute WHERE attrelid = %s::regclass AND attnum > 0"
        columns = {table: await column(connection, names, f"outbox.{table}") for table in STORED}
        before = await stored_rows(connection, columns)
        uses = await create_dependents(connection)

        assert (await old.command("sync")).code == 0
        replicas = list(await old.start_two())
        producers = Producers(new_database, TOPICS.get(schema, ["order.paid"]), lock_timeout)
        async with asyncio.TaskGroup() as group:
            for name in range(3):
                group.create_task(producers.produce(name))
            await more_are_delivered()
            if commit != PREVIOUS:
                assert [await replicas.pop().stop() for _ in range(2)] == [0, 0]
            await upgrade(new_database, schema)
            if replicas:
                await more_are_delivered()
            replicas.append(await new.start("new"))
            await more_are_delivered()
            producers.stopping = True

        report(f"from schema {schema}, the longest INSERT took {producers.longest_insert_s:.2f} s")
        assert (await compare_schema_version(new_database)).status == "same"
        assert producers.warnings == []
        unrouted = "SELECT count(*) FROM outbox.job WHERE status = 'unrouted' AND topic <> 'stored.unrouted'"
        assert await value(connection, unrouted) == 0
        await receiver.wait_for(2 * len(producers.committed))
        assert [await replica.stop() for replica in replicas] == [0] * len(replicas)
        assert await stored_rows(connection, columns) == before
        await assert_dependents_work(connection, uses)
    async with Database(new_database, name="check") as database:
        assert await diff_schema(database) == []

    for name in ("billing", "search"):
        arrivals = [each for each in receiver.arrivals if each.path == f"/{name}"]
        assert sorted(each.key for each in arrivals) == sorted(producers.committed)
        assert oracle.find_violations(oracle.from_arrivals(arrivals)) == []
    if commit == PREVIOUS:
        # A rollback works.
        assert [(await old.command(verb)).code for verb in ("sync", "status", "check")] == [0, 0, 0]
        assert await (await old.start("later")).stop() == 0
    else:
        started = await old.command("run")
        assert (started.code, "upgrade this replica" in started.error) == (4, True), started.error
    await old.close()
    await new.close()
