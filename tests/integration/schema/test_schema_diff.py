"""`relay check --schema` reports every object in the `outbox` schema that differs from the migrations."""

from collections.abc import AsyncIterator

import pytest
from psycopg import AsyncConnection

from relay.database.connection.pool import Database
from relay.database.schema.diff import diff_catalog, diff_schema
from relay.database.statements import SQL
from tests.integration.schema.migrating import relay
from tests.support.postgres import Postgres
from tests.support.queries import Connection
from tests.support.schema.rows import connected
from tools.generators.catalog import CATALOG, snapshot

CHANGES = [
    ("DROP INDEX outbox.job_dead", "index job_dead is missing: CREATE INDEX job_dead ON outbox.job"),
    ("CREATE INDEX mine ON outbox.job (topic)",
     "index mine is not part of the relay's schema: CREATE INDEX mine ON outbox.job"),
    ("UPDATE pg_index SET indisvalid = false WHERE indexrelid = 'outbox.job_dead'::regclass", "half built"),
    (
        "ALTER TABLE outbox.destination DROP CONSTRAINT destination_paused_says_why",
        "constraint destination.destination_paused_says_why is missing: CHECK",
    ),
    (
        "ALTER TABLE outbox.attempt DROP CONSTRAINT attempt_pkey, ADD CONSTRAINT attempt_pkey PRIMARY KEY (job_id)",
        "constraint attempt.attempt_pkey is `PRIMARY KEY (job_id)`, not `PRIMARY KEY (job_id, claim)`",
    ),
    ("ALTER TABLE outbox.job ALTER tracestate TYPE varchar", "column job.tracestate is `character varying`"),
    ("ALTER TABLE outbox.job ALTER topic DROP NOT NULL", "column job.topic is `text`, not `text NOT NULL`"),
    ("ALTER TABLE outbox.job ALTER priority SET DEFAULT 2", "column job.priority is `smallint NOT NULL DEFAULT 2`"),
    ("ALTER TABLE outbox.job ADD note text", "column job.note is not part of the relay's schema: text"),
    ("DROP TRIGGER job_route ON outbox.job", "trigger job.job_route is missing: CREATE TRIGGER job_route"),
    ("ALTER TABLE outbox.job DISABLE TRIGGER job_route", "not enabled for every session"),
    (
        "CREATE OR REPLACE FUNCTION outbox.route() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END'",
        "function outbox.route() differs from the definition in this version",
    ),
    ("DROP FUNCTION outbox.enqueue_ordered", "function outbox.enqueue_ordered(text,"),
    ("CREATE VIEW outbox.mine AS SELECT 1", "view mine is not part of the relay's schema"),
    ("CREATE TABLE outbox.mine ()", "table mine is not part of the relay's schema"),
    ("ALTER TABLE outbox.job ENABLE ROW LEVEL SECURITY", "table job is `permanent, row-level security`, not"),
    ("ALTER TABLE outbox.job FORCE ROW LEVEL SECURITY", "table job is `permanent, row-level security for its owner`"),
    ("CREATE POLICY mine ON outbox.job USING (id > 9)",
     "policy job.mine is not part of the relay's schema: PERMISSIVE for ALL to P"),
    ("CREATE RULE mine AS ON INSERT TO outbox.job DO INSTEAD NOTHING",
     "rule job.mine is not part of the relay's schema: CREATE RULE"),
    ("CREATE TABLE public.kid () INHERITS (outbox.job)", "child public.kid of job is not part of the relay's schema"),
    ("CREATE TABLE public.p (); ALTER TABLE outbox.job INHERIT public.p", "child outbox.job of public.p is not"),
    ("CREATE TABLE outbox.parts (id int) PARTITION BY LIST (id)",
     "table parts is not part of the relay's schema: partitioned"),
    ("ALTER TABLE outbox.job ENABLE ALWAYS TRIGGER job_route", "not enabled for every session"),
    ("ALTER TABLE outbox.job ENABLE REPLICA TRIGGER job_route", "with ENABLE REPLICA"),
    ("ALTER TABLE outbox.attempt SET UNLOGGED", "table attempt is `unlogged`, not `permanent`"),
    ("ALTER SEQUENCE outbox.job_id_seq CACHE 100", "cache 100"),
    ("GRANT UPDATE (status) ON outbox.job TO outbox_producer", "outbox_producer on job.status is `INSERT, UPDATE`"),
    ("REVOKE UPDATE ON outbox.job FROM outbox_relay", "grant to outbox_relay on job is `DELETE, SELECT`, not"),
    ("GRANT EXECUTE ON FUNCTION outbox.route() TO PUBLIC", "grant to PUBLIC on outbox.route() is not"),
    ("REVOKE USAGE ON SCHEMA outbox FROM outbox_reader", "grant to outbox_reader on outbox is missing: USAGE"),
]  # fmt: skip

HARMLESS = [
    "ALTER TABLE outbox.job SET (fillfactor = 70, toast_tuple_target = 512)",
    "GRANT SELECT ON outbox.job TO pg_monitor",
    "COMMENT ON TABLE outbox.job IS 'ours'",
    "ALTER TABLE outbox.job OWNER TO pg_monitor",
    "SET LOCAL search_path = outbox, public",
]


@pytest.fixture(scope="module")
async def migrated_connection(postgres: Postgres, template: str) -> AsyncIterator[Connection]:
    """A connection to a migrated database. The tests roll back their changes."""
    async with await AsyncConnection.connect(postgres.create_database("drift", template=template)) as connection:
        yield connection


async def differences_after(connection: Connection, change: str) -> list[str]:
    """Returns the differences after a change. The change is rolled back."""
    await connection.execute(change.encode())
    await connection.execute(SQL["catalog_settings"])
    cursor = await connection.execute(SQL["catalog"])
    found = diff_catalog(await cursor.fetchall())
    await connection.rollback()
    return [each.message for each in found]


async def test_catalog_file_matches_the_schema_that_the_migrations_build(copy: str) -> None:
    assert await snapshot(copy) == CATALOG.read_text(), "the migrations changed: run `make generate`"


@pytest.mark.parametrize(("change", "expected"), CHANGES, ids=[change[:50] for change, _ in CHANGES])
async def test_schema_diff_reports_each_changed_object(
    migrated_connection: Connection, change: str, expected: str
) -> None:
    found = await differences_after(migrated_connection, change)
    assert any(expected in each for each in found), found
    # One change can cause two differences: a dropped function also loses its grant, and a dropped key its index.
    assert len(found) <= 2


@pytest.mark.parametrize("change", HARMLESS)
async def test_schema_diff_ignores_changes_that_operators_may_make(
    migrated_connection: Connection, change: str
) -> None:
    assert await differences_after(migrated_connection, change) == []


async def test_relay_role_can_run_the_schema_diff(copy: str) -> None:
    async with Database(copy.replace("postgres@", "schema_relay@"), name="drift") as connections:
        assert await diff_schema(connections) == []


async def apply(dsn: str, change: str) -> None:
    """Changes a database and commits."""
    async with connected(dsn) as connection:
        await connection.execute(change.encode())


async def test_check_schema_fails_for_a_missing_index_and_only_warns_about_an_extra_index(copy: str) -> None:
    clean = relay(copy, "check", "--schema")
    assert "schema outbox matches the migrations" in clean.stdout
    await apply(copy, "CREATE INDEX mine ON outbox.job (topic)")
    added = relay(copy, "check", "--schema")
    await apply(copy, "DROP INDEX outbox.job_due")
    gone = relay(copy, "check", "--schema")
    plain = relay(copy, "check")
    assert [done.returncode for done in (clean, added, gone, plain)] == [0, 0, 1, 0]
    assert "index mine is not part of the relay's schema" in added.stdout
    assert "index job_due is missing" in gone.stdout
    assert "Traceback" not in gone.stdout + gone.stderr
