"""The operations guides: log events and status columns match the code, and the SQL and grants work."""

import ast
import os
import re
from collections.abc import Iterator
from pathlib import Path

import psycopg
import pytest
from click.testing import CliRunner
from psycopg.conninfo import conninfo_to_dict, make_conninfo

from relay.cli.main import main
from relay.config import load
from relay.database.connection.pipeline import PipelineExecutor
from relay.database.connection.pool import Database, Transaction
from relay.database.schema.migrate import compare_schema_version, migrate
from relay.database.schema.problems import catalog_problems, raise_on_fatal_problems
from relay.database.statements import SQL
from tests.support.environment import MAJOR, OPTIONS, new_sandbox
from tests.support.markdown import ROOT, blocks, inline_code, snippet, table, text
from tests.support.postgres import Postgres
from tests.support.postgres_versions import binaries
from tests.support.queries import Connection
from tests.support.schema.dump_restore import dump, restore
from tests.support.waiting import eventually

BACKUP = "docs/operate/backup.md"
DATABASE = "docs/deploy/database.md"
FAILOVER = "docs/operate/failover.md"
LOG = "docs/reference/log.md"
RUNBOOK = "docs/operate/runbook.md"
STATUS = "docs/operate/status.md"


def _sources_with_events() -> list[str]:
    return [source for file in (ROOT / "relay").rglob("*.py") if "event(" in (source := file.read_text())]


def _events() -> set[tuple[str, str]]:
    found = set()
    for source in _sources_with_events():
        for node in ast.walk(ast.parse(source)):
            match node:
                case ast.Call(
                    func=ast.Name(id="event"), args=[ast.Attribute(attr=level), ast.Constant(value=str(name)), *_]
                ):
                    found.add((name, level.lower()))
                # For a conditional level, the reference lists the single-database level, which is the `else` branch.
                case ast.Call(
                    func=ast.Name(id="event"),
                    args=[ast.IfExp(orelse=ast.Attribute(attr=level)), ast.Constant(value=str(name)), *_],
                ):
                    found.add((name, level.lower()))
    return found


def test_log_reference_lists_exactly_the_events_and_levels_in_the_code() -> None:
    rows = [(row[0].strip("`"), row[1]) for row in table(LOG, "event")]
    assert len(rows) == len(set(rows))
    assert set(rows) == _events()


def test_every_log_event_name_is_a_string_literal() -> None:
    calls = sum(len(re.findall(r"(?<!def )\bevent\(", source)) for source in _sources_with_events())
    literal = sum(
        isinstance(node, ast.Call)
        and isinstance(node.func, ast.Name)
        and node.func.id == "event"
        and isinstance(node.args[1], ast.Constant)
        for source in _sources_with_events()
        for node in ast.walk(ast.parse(source))
    )
    assert calls == literal


def test_status_guide_lists_every_column_of_relay_status_in_order(
    database: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    # Without a destination, `relay status` prints a message instead of the table.
    with psycopg.connect(database) as connection:
        connection.execute("INSERT INTO outbox.destination (name, topics) VALUES ('billing', '{order.paid}')")
    monkeypatch.chdir(tmp_path)
    for name in [name for name in os.environ if name.startswith("RELAY_")]:
        monkeypatch.delenv(name)
    done = CliRunner().invoke(main, ["status"], env={"RELAY_DATABASE_DSN": database})
    assert done.exit_code == 0, done.output
    columns = [code for row in table(STATUS, "column") for code in inline_code(row[0])]
    # Two spaces or more separate the columns; a heading may have several words.
    [head] = [line for line in done.output.splitlines() if line.startswith("DESTINATION")]
    assert re.split("  +", head)[1:] == columns


async def test_runbook_vacuum_query_runs_as_outbox_reader(connection: Connection) -> None:
    async with connection.transaction(force_rollback=True):
        await connection.execute("SET LOCAL ROLE outbox_reader")
        await connection.execute(snippet(RUNBOOK, "sql vacuum").encode())


async def test_runbook_vacuum_query_finds_an_open_transaction(connection: Connection, database: str) -> None:
    async with await psycopg.AsyncConnection.connect(database) as other:
        await other.execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ")
        await other.execute("SELECT 1 FROM outbox.job")
        cursor = await connection.execute(snippet(RUNBOOK, "sql vacuum").encode())
        assert f"session {other.info.backend_pid}" in [row[0] for row in await cursor.fetchall()]


async def test_documented_grants_are_sufficient_and_let_producers_only_insert(connection: Connection) -> None:
    insert = b"INSERT INTO outbox.job (topic, payload) VALUES ('t', '{}') RETURNING id"
    async with connection.transaction(force_rollback=True):
        for role in ("shop", "relay", "support"):
            await connection.execute(f"CREATE ROLE {role} LOGIN".encode())
        await connection.execute(snippet(DATABASE, "sql grants").encode())

        await connection.execute("SET LOCAL ROLE shop")
        await connection.execute(insert)
        for refused in (
            b"UPDATE outbox.job SET priority = 0",
            b"DELETE FROM outbox.job",
            b"SELECT payload FROM outbox.job",
        ):
            with pytest.raises(psycopg.errors.InsufficientPrivilege):
                async with connection.transaction():
                    await connection.execute(refused)

        await connection.execute("SET LOCAL ROLE relay")
        cursor = await connection.execute(SQL["privileges"])
        assert await cursor.fetchall() == []

        await connection.execute("SET LOCAL ROLE support")
        await connection.execute(SQL["status"], {"cap": 10, "running": True, "left_out": None, "large": []})
        await connection.execute(SQL["unrouted"], {"cap": 10})
        with pytest.raises(psycopg.errors.InsufficientPrivilege):
            async with connection.transaction():
                await connection.execute(insert)


def test_documented_create_role_statements_match_the_schema() -> None:
    wanted = [line for line in text("schema/roles.sql").splitlines() if line.startswith("CREATE ROLE")]
    assert snippet(DATABASE, "sql roles").splitlines() == wanted


def test_documented_tls_connection_string_is_parsed_by_libpq(tmp_path: Path) -> None:
    _, secure, _ = blocks(DATABASE, "yaml")
    (tmp_path / "relay.yaml").write_text(secure)
    parts = conninfo_to_dict(load(tmp_path / "relay.yaml", {}).database.dsn.text())
    assert (parts["sslmode"], parts["host"], parts["sslkey"]) == ("verify-full", "db.example", "/etc/relay/client.key")


def test_documented_connection_pooler_configuration_loads(tmp_path: Path) -> None:
    _, _, pooler = blocks(DATABASE, "yaml")
    (tmp_path / "relay.yaml").write_text(pooler)
    database = load(tmp_path / "relay.yaml", {}).database
    assert (database.prepared_statements, database.listen_dsn is None) == (False, False)


def test_documented_failover_dsn_lists_two_hosts_and_requires_read_write(tmp_path: Path) -> None:
    [several] = blocks(FAILOVER, "yaml")
    (tmp_path / "relay.yaml").write_text(several)
    parts = conninfo_to_dict(load(tmp_path / "relay.yaml", {}).database.dsn.text())
    assert (parts["host"], parts["target_session_attrs"]) == ("one.example,two.example", "read-write")


async def test_documented_row_security_policies_restrict_producers_but_not_the_relay(connection: Connection) -> None:
    async with connection.transaction(force_rollback=True):
        await connection.execute(snippet("docs/reference/database.md", "sql policies").encode())
        await connection.execute("SET LOCAL ROLE outbox_producer")
        await connection.execute("INSERT INTO outbox.job (topic, payload) VALUES ('order.paid', '{}') RETURNING id")
        with pytest.raises(psycopg.errors.InsufficientPrivilege):
            async with connection.transaction():
                await connection.execute("INSERT INTO outbox.job (topic, payload) VALUES ('invoice.sent', '{}')")
        await connection.execute("SET LOCAL ROLE outbox_relay")
        found = await catalog_problems(Transaction(PipelineExecutor(connection)))
        assert [each.is_fatal for each in found] == [False]
        cursor = await connection.execute("UPDATE outbox.job SET priority = 0 RETURNING id")
        assert len(await cursor.fetchall()) == 1


CAUGHT_UP = "SELECT bool_and(srsubstate = 'r'), (SELECT count(*) FROM outbox.job) FROM pg_subscription_rel"


@pytest.fixture
def server_pair() -> Iterator[tuple[Postgres, Postgres]]:
    """Two PostgreSQL servers. The first (old) server has `wal_level = logical`."""
    old = {**OPTIONS, "wal_level": "logical"}
    with (
        new_sandbox() as here,
        new_sandbox() as there,
        Postgres(here, binaries=binaries(MAJOR), options=old, tcp=True) as blue,
        Postgres(there, binaries=binaries(MAJOR), options=OPTIONS, tcp=True) as green,
    ):
        yield blue, green


@pytest.mark.long
async def test_no_id_is_reused_after_a_switchover_by_logical_replication(
    server_pair: tuple[Postgres, Postgres], tmp_path: Path
) -> None:
    blue, green = server_pair
    old, new = blue.create_database("app"), green.create_database("app")
    await migrate(old)
    with psycopg.connect(green.dsn(), autocommit=True) as owner:
        owner.execute(snippet(DATABASE, "sql roles").encode())
    dump(blue, old, tmp_path / "schema", "--schema-only")
    restore(green, tmp_path / "schema", new)
    insert = (
        b"INSERT INTO outbox.job (topic, destination, entity_key, payload) VALUES ('t', 'a', 'e', '{}') RETURNING id"
    )
    audit = b"INSERT INTO outbox.operation (actor, verb) VALUES ('ada', 'sync') RETURNING id"
    with psycopg.connect(old, autocommit=True) as before, psycopg.connect(new, autocommit=True) as after:
        for _ in range(3):
            before.execute(insert)
        before.execute(snippet(BACKUP, "sql publication").encode())
        subscription = snippet(BACKUP, "sql subscription")
        assert "host=old.example dbname=app user=replicator" in subscription
        after.execute(subscription.replace("host=old.example dbname=app user=replicator", make_conninfo(old)).encode())
        await eventually(lambda: after.execute(CAUGHT_UP.encode()).fetchall() == [(True, 3)])
        # The old server's ids now pass those that the initial copy chose on the new server.
        before.execute("VACUUM FULL outbox.job")
        before.execute(audit)
        before.execute(insert)
        await eventually(lambda: after.execute(CAUGHT_UP.encode()).fetchall() == [(True, 4)])
        assert await compare_schema_version(new) == await compare_schema_version(old)

        after.execute("DROP SUBSCRIPTION green")
        async with Database(new, name="operations") as connections:
            await raise_on_fatal_problems(await compare_schema_version(new), connections)
        assert after.execute(insert).fetchall() > before.execute(insert).fetchall()
        assert after.execute(audit).fetchall() > before.execute(audit).fetchall()
