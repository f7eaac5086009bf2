"""`relay run --migrate` creates and restores the declared captures, but never changes one or waits for one."""

import json
from collections.abc import AsyncIterator

import pytest

from tests.support.installation import Installation, Replica
from tests.support.queries import Connection, column
from tests.support.receiver import Receiver

TABLE = "CREATE TABLE {} (id int PRIMARY KEY, secret text DEFAULT 'hidden')"
INSERT = "INSERT INTO {} VALUES (1)"


@pytest.fixture(autouse=True)
async def _drop_tables(connection: Connection) -> AsyncIterator[None]:
    """Other tests share this database."""
    yield
    await connection.execute("""
        DROP TABLE IF EXISTS fresh, rebuilt, busy, later, keyless, empty, narrowed, stopped;
        DROP SCHEMA outbox_capture CASCADE;
        TRUNCATE outbox.query_capture, outbox.capture_note, outbox.capture_document, outbox.capture_scan;
        DELETE FROM outbox.capture_record""")


async def start(installation: Installation, receiver: Receiver, *tables: str, columns=("id",)) -> Replica:
    captures = {name: {"table": name, "columns": list(columns), "shape": "row"} for name in tables}
    installation.configure({"shop": {"url": receiver.url("/"), "topics": ["*"]}}, captures=captures)
    replica = await installation.spawn(arguments=("run", "--migrate"))
    await replica.event("replica_started")
    return replica


async def test_changes_arrive_from_new_rebuilt_busy_later_and_unfinished_tables(
    installation: Installation, receiver: Receiver, connection: Connection
) -> None:
    for name in ("fresh", "rebuilt", "busy"):
        await connection.execute(TABLE.format(name))
    await connection.execute("SELECT outbox.capture('rebuilt', columns => '{id}', shape => 'row'); DROP TABLE rebuilt")
    await connection.execute(TABLE.format("rebuilt"))
    await connection.execute("CREATE TABLE keyless (id int); CREATE TABLE empty ()")
    tables = ("fresh", "rebuilt", "busy", "later", "keyless", "empty")
    async with connection.transaction():
        await connection.execute("LOCK busy IN ROW EXCLUSIVE MODE")
        replica = await start(installation, receiver, *tables)
        await replica.event("capture_not_applied", capture="later")
    await connection.execute(TABLE.format("later"))
    await connection.execute("ALTER TABLE keyless ADD PRIMARY KEY (id); ALTER TABLE empty ADD id int PRIMARY KEY")
    for name in tables:
        await replica.event("capture_applied", capture=name)
        await connection.execute(INSERT.format(name))
    await receiver.wait_for(len(tables))
    assert {each.headers["Relay-Topic"]: json.loads(each.body) for each in receiver.arrivals} == {
        f"{name}.created": {"id": 1} for name in tables
    }


@pytest.mark.slow
async def test_a_stale_replica_neither_widens_nor_recreates_a_capture(
    installation: Installation, receiver: Receiver, connection: Connection
) -> None:
    for name in ("narrowed", "stopped"):
        await connection.execute(TABLE.format(name))
        await connection.execute("SELECT outbox.capture(%s, columns => '{id}', shape => 'row')", (name,))
    await connection.execute("SELECT outbox.stop_capture('stopped')")
    replica = await start(installation, receiver, "narrowed", "stopped", columns=("id", "secret"))
    for name in ("narrowed", "stopped"):
        await replica.event("capture_not_applied", capture=name)
    assert await column(connection, "SELECT topic || columns::text FROM outbox.captures()") == ["narrowed{id}"]


async def test_a_query_is_captured_once_its_tables_exist(
    installation: Installation, receiver: Receiver, connection: Connection
) -> None:
    captures = {"later": {"query": "SELECT id FROM later;", "key": "id", "sources": {"later": "id"}}}
    installation.configure({"shop": {"url": receiver.url("/"), "topics": ["*"]}}, captures=captures)
    replica = await installation.spawn(arguments=("run", "--migrate"))
    await replica.event("capture_not_applied", capture="later")
    await connection.execute(f"{TABLE.format('later')}; {INSERT.format('later')}")
    await receiver.wait_for(1)
    assert [json.loads(each.body) for each in receiver.arrivals] == [{"id": 1}]
