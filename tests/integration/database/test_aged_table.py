"""Findings about job table bloat and transaction id age, and whether the suggested SQL clears the finding."""

import re

import psycopg
import pytest
from psycopg.conninfo import make_conninfo

from relay.database.connection.pool import Database
from relay.database.schema.migrate import migrate
from relay.operator.findings.diagnosis import diagnose, precheck_statement
from relay.operator.findings.facts import ExpectedConfig
from relay.operator.status import vacuum
from tests.support.databases import connected, run, temporary_database
from tests.support.environment import MAJOR, NO_AUTOVACUUM_RUNS, OPTIONS, new_sandbox
from tests.support.postgres import Postgres
from tests.support.postgres_versions import binaries
from tests.support.queries import until
from tests.support.table_bloat import AUTOVACUUM_OFF, DEAD_ROWS, WIDE_ROWS, execute

NOTHING = ExpectedConfig({}, 0)
SET_AGE = (
    "UPDATE pg_class SET relfrozenxid = ((pg_current_xact_id()::text::bigint - %s) & 4294967295)::text::xid"
    " WHERE oid = 'outbox.job'::regclass"
)
DELIVERED = (
    "INSERT INTO outbox.traffic (step, at, destination, delivered) VALUES ('hour', now() + %s::interval, 'shop', 60000)"
)


@pytest.fixture(scope="module")
async def server():
    """A dedicated server on which autovacuum is enabled but never runs during the tests."""
    options = OPTIONS | NO_AUTOVACUUM_RUNS
    with new_sandbox() as sandbox, Postgres(sandbox, binaries=binaries(MAJOR), options=options) as postgres:
        await migrate(postgres.create_database("empty"))
        await run(postgres.dsn(), "CREATE ROLE support LOGIN IN ROLE outbox_reader")
        yield postgres


@pytest.fixture
async def dsn(server):
    async with temporary_database(server, "empty", "shop") as dsn:
        yield dsn


async def findings(dsn):
    """Returns the findings that a read-only user gets, keyed by code. Ignores `no_replica`."""
    async with Database(make_conninfo(dsn, user="support"), name="status") as reader:
        return {each.code: each for each in (await diagnose(reader, NOTHING)).findings if each.code != "no_replica"}


async def precheck_reports_findings(dsn):
    async with Database(dsn, name="visit") as visitor:
        [(may,)] = await visitor.fetch(*precheck_statement(NOTHING))
        return may


async def assert_reported_until_the_remedy(dsn, cause):
    found = (await findings(dsn))["table_aged"]
    assert cause in found.cause
    assert await precheck_reports_findings(dsn)
    await execute(dsn, *re.findall(r"run `([^`]+)`", found.remedy))
    await until_counted(dsn, "n_dead_tup < 50000")
    assert await findings(dsn) == {}
    assert not await precheck_reports_findings(dsn)


async def until_counted(dsn, condition):
    """Waits until the job table's statistics, which PostgreSQL updates with a delay, satisfy `condition`."""
    async with connected(dsn) as connection:
        await until(connection, f"SELECT {condition} FROM pg_stat_user_tables WHERE relname = 'job'")  # noqa: S608


async def leave_dead_rows(dsn):
    await execute(dsn, *DEAD_ROWS)
    await until_counted(dsn, "n_dead_tup >= 50000")


async def leave_bloated_indexes(dsn):
    await execute(dsn, WIDE_ROWS, "DELETE FROM outbox.job", "VACUUM outbox.job")
    await until_counted(dsn, "vacuum_count = 1 AND n_live_tup = 0")


async def test_dead_rows_are_reported_if_autovacuum_is_disabled_for_the_job_table(dsn):
    await execute(dsn, AUTOVACUUM_OFF)
    assert await findings(dsn) == {}
    await leave_dead_rows(dsn)
    await assert_reported_until_the_remedy(dsn, "autovacuum is off")
    assert await run(dsn, "SELECT FROM pg_class WHERE 'autovacuum_enabled=off' = ANY (reloptions)") == []


async def test_dead_rows_are_not_reported_between_two_autovacuum_runs(dsn):
    await run(dsn, DELIVERED, "-3 h")
    await execute(dsn, "VACUUM outbox.job")
    await leave_dead_rows(dsn)
    assert await findings(dsn) == {}


async def test_old_changes_column_counts_traffic_since_the_last_vacuum_except_recent_hours(dsn):
    for began in ("-25 h", "-3 h", "-90 min"):
        await run(dsn, DELIVERED, began)
    [(yesterday,)] = await run(dsn, "SELECT now() - interval '1 d'")
    async with Database(dsn, name="status") as database:
        counts = [
            (await database.fetch("table_activity", {"vacuumed_at": at}))[0].old_changes for at in (yesterday, None)
        ]
    assert counts == [60_000, 0]


@pytest.mark.long
async def test_dead_rows_are_not_reported_while_vacuum_is_running(dsn):
    await execute(dsn, AUTOVACUUM_OFF)
    await leave_dead_rows(dsn)
    async with connected(dsn) as owner, connected(dsn) as watcher:
        await owner.execute("SET vacuum_cost_delay = 100; SET vacuum_cost_limit = 1")
        owner.pgconn.send_query(b"VACUUM outbox.job")
        await until(watcher, "SELECT count(*) > 0 FROM pg_stat_progress_vacuum WHERE relid = 'outbox.job'::regclass")
        assert await findings(dsn) == {}
        await owner.close()


@pytest.mark.long
async def test_dead_rows_pinned_by_a_snapshot_are_reported_only_as_vacuum_held_back(dsn, monkeypatch):
    monkeypatch.setattr(vacuum, "_HELD_TRANSACTIONS", 1)
    await execute(dsn, AUTOVACUUM_OFF)
    async with connected(dsn) as holder:
        await holder.execute("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1")
        await leave_dead_rows(dsn)
        assert list(await findings(dsn)) == ["vacuum_held_back"]


async def test_index_bloat_left_by_a_deleted_backlog_is_reported(dsn):
    await leave_bloated_indexes(dsn)
    await assert_reported_until_the_remedy(dsn, "for 0 rows")


@pytest.mark.long
async def test_index_bloat_is_not_reported_for_a_week_after_a_traffic_peak(dsn):
    await leave_bloated_indexes(dsn)
    await run(dsn, DELIVERED, "-9 d")
    assert list(await findings(dsn)) == ["table_aged"]
    await run(dsn, DELIVERED, "-7 d")
    assert await findings(dsn) == {}


async def test_large_insert_with_long_keys_is_not_reported_as_bloat_even_with_stale_statistics(dsn):
    async with await psycopg.AsyncConnection.connect(dsn) as producer:
        await producer.execute(WIDE_ROWS)
        assert "table_aged" not in await findings(dsn)
        await execute(dsn, "VACUUM ANALYZE outbox.job")
        assert "table_aged" not in await findings(dsn)
    for statement in ("SELECT pg_stat_reset()", "VACUUM outbox.job", "SELECT pg_stat_reset()"):
        await execute(dsn, statement)
        assert "table_aged" not in await findings(dsn)


async def test_job_table_is_reported_at_a_transaction_id_age_of_one_billion(dsn):
    await run(dsn, SET_AGE, 900_000_000)
    assert await findings(dsn) == {}
    await run(dsn, SET_AGE, 1_000_000_000)
    await assert_reported_until_the_remedy(dsn, "transactions old")
