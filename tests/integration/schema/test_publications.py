"""A publication of the relay's tables fails no commit. The commands warn about it, and the documented fixes work."""

import subprocess

import psycopg
import pytest
from psycopg import sql

from relay.database.schema.migrate import migrate
from relay.database.schema.migration import load_migrations
from relay.database.schema.publications import changed_tables
from relay.database.schema.upgrade import CREATE_MIGRATION_TABLE, CREATE_SCHEMA
from relay.database.statements import SQL
from relay.local.sandbox import Sandbox
from tests.integration.schema.migrating import relay
from tests.support.environment import OPTIONS
from tests.support.markdown import snippet
from tests.support.moves import MOVE_SQL
from tests.support.postgres import Postgres
from tests.support.waiting import eventually

PAGE = "docs/reference/database.md"
ORDERS = "CREATE TABLE orders (id int PRIMARY KEY)"
ORDER = """
INSERT INTO outbox.job (topic, destination, payload) VALUES ('order.paid', 'shop', '{{}}');
INSERT INTO orders VALUES ({})
"""
ORDERED_JOB = """
INSERT INTO outbox.job (topic, destination, entity_key, payload, expires_at)
VALUES ('order.paid', 'shop', 'orders:1', '{}', now() + interval '1 day') RETURNING id
"""
# AWS advises this before a migration to Aurora, which can also publish unlogged tables.
PUBLISH_EVERYTHING = """
ALTER TABLE outbox.order_check SET LOGGED;
ALTER TABLE outbox.renumbering SET LOGGED;
CREATE PUBLICATION everything FOR ALL TABLES
"""


def commit_overtaken_job(dsn, order_id):
    """Commits an order and its job, after another transaction has committed a newer job of the same entity."""
    with psycopg.connect(dsn) as slow, psycopg.connect(dsn, autocommit=True) as fast:
        slow.execute("INSERT INTO orders VALUES (%s)", [order_id])
        slow.execute(ORDERED_JOB)
        fast.execute(ORDERED_JOB)


def test_every_table_has_a_replica_identity(copy):
    with psycopg.connect(copy) as connection:
        connection.execute(f"{ORDERS}; SELECT outbox.capture('orders')")
        lacking = connection.execute("""
            SELECT oid::regclass::text FROM pg_class
             WHERE relnamespace IN ('outbox'::regnamespace, 'outbox_capture'::regnamespace) AND relkind = 'r'
               AND relreplident <> 'f' AND pg_get_replica_identity_index(oid) IS NULL""")
        assert lacking.fetchall() == []


def test_overtaken_transaction_commits_when_all_tables_are_published(copy):
    with psycopg.connect(copy, autocommit=True) as connection:
        connection.execute(f"{ORDERS}; {PUBLISH_EVERYTHING}")
        commit_overtaken_job(copy, 1)
        assert connection.execute("SELECT count(*) FROM outbox.job").fetchone() == (2,)


@pytest.mark.slow
async def test_subscriber_to_all_tables_applies_overtaken_and_moved_jobs():
    tables = ["job", "changed_position", "expiry", "order_check", "renumbering", "strict_commit"]

    def contents(connection):
        query = sql.SQL("SELECT * FROM outbox.{} t ORDER BY t::text")
        return {name: connection.execute(query.format(sql.Identifier(name))).fetchall() for name in tables}

    with Sandbox() as sandbox:
        options = {**OPTIONS, "wal_level": "logical", "synchronous_commit": "on"}
        with Postgres(sandbox, options=options, tcp=True) as server:
            await migrate(blue := server.create_database("blue"))
            green = server.create_database("green", template="blue")
            with psycopg.connect(blue, autocommit=True) as source, psycopg.connect(green, autocommit=True) as copy:
                source.execute(f"{ORDERS}; SELECT outbox.set_strict_mode('warn'); {PUBLISH_EVERYTHING}")
                # Create the slot first, because CREATE SUBSCRIPTION would hang creating it on its own server.
                source.execute("SELECT pg_create_logical_replication_slot('green', 'pgoutput')")
                copy.execute(ORDERS)
                copy.execute(
                    f"CREATE SUBSCRIPTION green CONNECTION '{blue}' PUBLICATION everything"
                    " WITH (create_slot = off, copy_data = off)"
                )
                commit_overtaken_job(blue, 1)
                [(position,)] = source.execute(MOVE_SQL, source.execute(ORDERED_JOB).fetchone())
                source.execute("INSERT INTO orders VALUES (2)")

                await eventually(lambda: copy.execute("SELECT FROM orders").rowcount == 2)
                assert contents(copy) == contents(source)
                assert copy.execute(ORDERED_JOB).fetchone()[0] > position


@pytest.mark.parametrize(("tables", "warnings"), [("ALL TABLES", 1), ("TABLE orders", 0)])
async def test_migrate_and_check_warn_about_a_for_all_tables_publication_but_succeed(
    installation, new_database, receiver, tables, warnings
):
    with psycopg.connect(new_database) as connection:
        connection.execute(f"{ORDERS}; CREATE PUBLICATION reports FOR {tables}")
    installation.dsn = new_database
    installation.configure({"shop": {"url": receiver.url()}})
    migrated, checked = await installation.command("migrate"), await installation.command("check")
    assert (migrated.code, checked.code) == (0, 0)
    assert migrated.error.count("publication reports is FOR ALL TABLES") == warnings
    assert checked.output.count("publication reports is FOR ALL TABLES") == warnings


async def test_migrate_warns_before_it_changes_a_published_table(new_database):
    await migrate(new_database, load_migrations()[:62])
    publications = {"everything": "ALL TABLES", "jobs": "TABLE outbox.job", "unchanged": "TABLE outbox.operation"}
    warned = {}
    with psycopg.connect(new_database, autocommit=True) as connection:
        if connection.info.server_version >= 150000:
            publications |= {"whole": "TABLES IN SCHEMA outbox", "own": "TABLES IN SCHEMA public"}
            publications |= {"ids": "TABLE outbox.job (id)"}
        for name, tables in publications.items():
            connection.execute(f"CREATE PUBLICATION {name} FOR {tables}")

        def warn(text):
            if "outbox.job" in text:
                name = text.partition("publication ")[2].split()[0]
                [(warned[name],)] = connection.execute("SELECT max(version) FROM outbox.migration")

        await migrate(new_database, load_migrations()[:63], warn=warn)
    assert warned == dict.fromkeys({"everything", "jobs", "whole"} & publications.keys(), 62)


@pytest.mark.parametrize("version", [0, 3])
async def test_migrate_check_warns_that_pending_migrations_affect_a_publication(new_database, version):
    if version:
        await migrate(new_database, load_migrations()[:version])
    with psycopg.connect(new_database) as connection:
        connection.execute("CREATE PUBLICATION reports FOR ALL TABLES")
    checked = relay(new_database, "migrate", "--check")
    assert checked.returncode == 1
    assert "add tables or columns to publication reports" in checked.stderr


@pytest.mark.slow
def test_changed_tables_matches_the_tables_that_each_migration_creates_or_extends(new_database):
    columns = """
        SELECT relname, attname, atttypid FROM pg_class c JOIN pg_attribute ON attrelid = c.oid
         WHERE relnamespace = 'outbox'::regnamespace AND relkind = 'r' AND NOT attisdropped
           AND relpersistence = 'p'"""  # publications never include unlogged tables
    with psycopg.connect(new_database) as connection:
        connection.execute(CREATE_SCHEMA + CREATE_MIGRATION_TABLE + SQL["create_roles"])
        for migration in load_migrations():
            before = set(connection.execute(columns))
            connection.execute(migration.sql)
            created, extended = changed_tables([migration])
            assert created | extended == {row[0] for row in set(connection.execute(columns)) - before}, migration.name


@pytest.mark.parametrize("options", ["publish = 'insert, update'", "publish_via_partition_root = true"])
def test_documented_publication_fix_keeps_the_options_and_all_non_outbox_tables(copy, options):
    settings = "SELECT to_jsonb(p) - 'oid' - 'puballtables' FROM pg_publication p"
    with psycopg.connect(copy) as connection:
        if connection.info.server_version >= 180000:
            options += ", publish_generated_columns = stored"
        connection.execute(f'{ORDERS}; CREATE SCHEMA "Billing" CREATE TABLE invoice (id int)')
        connection.execute(f"CREATE PUBLICATION reports FOR ALL TABLES WITH ({options})")
        before = connection.execute(settings).fetchall()
        connection.execute(snippet(PAGE, "sql own tables"))
        assert connection.execute(settings).fetchall() == before
        assert set(connection.execute("SELECT tablename FROM pg_publication_tables")) == {("orders",), ("invoice",)}


def test_documented_publication_fix_rejects_a_publication_of_selected_tables(new_database):
    with psycopg.connect(new_database, autocommit=True) as connection:
        connection.execute(f"{ORDERS}; CREATE PUBLICATION reports FOR TABLE orders")
        with pytest.raises(psycopg.errors.RaiseException, match="change it manually"):
            connection.execute(snippet(PAGE, "sql own tables"))


@pytest.mark.long
@pytest.mark.parametrize("version", [0, 50, 62])
async def test_documented_fixes_resume_a_stalled_subscriber_and_stop_replicating_the_outbox(version):
    with Sandbox() as sandbox:
        options = {**OPTIONS, "wal_level": "logical", "wal_retrieve_retry_interval": "100ms"}
        with Postgres(sandbox, options=options, tcp=True) as server:
            shop, reports = server.create_database("shop"), server.create_database("reports")
            with psycopg.connect(shop, autocommit=True) as source, psycopg.connect(reports, autocommit=True) as copy:

                def copied():
                    return copy.execute("SELECT count(*) FROM orders").fetchone()[0]

                if version:
                    for dsn in (shop, reports):
                        await migrate(dsn, load_migrations()[:version])
                    copy.execute("TRUNCATE outbox.migration")
                source.execute(ORDERS)
                source.execute("INSERT INTO orders VALUES (1); CREATE PUBLICATION reports FOR ALL TABLES")
                # Create the slot first, because CREATE SUBSCRIPTION would hang creating it on its own server.
                source.execute("SELECT pg_create_logical_replication_slot('reports', 'pgoutput')")
                copy.execute(ORDERS)
                copy.execute(
                    f"CREATE SUBSCRIPTION reports CONNECTION '{shop}' PUBLICATION reports WITH (create_slot = off)"
                )
                await eventually(
                    lambda: not copy.execute("SELECT FROM pg_subscription_rel WHERE srsubstate <> 'r'").rowcount
                )

                await migrate(shop)
                source.execute(ORDER.format(2))
                await eventually(
                    lambda: copy.execute("SELECT FROM pg_stat_subscription_stats WHERE apply_error_count > 0").rowcount
                )
                assert copied() == 1

                source.execute(snippet(PAGE, "sql own tables"))
                variables = {"PATH": f"{server.binaries}", "PUBLISHER": shop, "SUBSCRIBER": reports}
                subprocess.run(["/bin/sh", "-c", snippet(PAGE, "subscriber")], env=variables, check=True)  # noqa: ASYNC221
                await eventually(lambda: copied() == 2)

                source.execute(f"ALTER TABLE outbox.job ADD COLUMN newer int; {ORDER.format(3)}")
                await eventually(lambda: copied() == 3)
