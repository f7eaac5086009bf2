"""A running replica logs a missing schema object or privilege once, and recovers when it is restored."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest
from psycopg.conninfo import make_conninfo

from tests.support.environment import POOLER
from tests.support.installation import Installation, Replica
from tests.support.queries import Connection, until
from tests.support.receiver import Receiver


@asynccontextmanager
async def withdrawn(connection: Connection, away: str, back: str) -> AsyncIterator[None]:
    """Runs the statement `away` on entry, and the statement `back`, which undoes it, on exit."""
    await connection.execute(away.encode())
    try:
        yield
    finally:
        await connection.execute(back.encode())


@pytest.fixture
async def login(connection: Connection) -> AsyncIterator[str]:
    """A user whose only privileges come from the role `outbox_relay`."""
    await connection.execute("CREATE ROLE relay_withdrawn LOGIN IN ROLE outbox_relay")
    yield "relay_withdrawn"
    await connection.execute("DROP ROLE relay_withdrawn")


async def assert_delivers(connection: Connection) -> None:
    """Inserts a job and waits until it is done."""
    await connection.execute("INSERT INTO outbox.job (topic, destination, payload) VALUES ('t', 'shop', '{}')")
    await until(connection, "SELECT every(status = 'done') FROM outbox.job")


async def assert_logged_once(replica: Replica, event: str, loop: str) -> None:
    """Asserts that the loop logs the error event exactly once, with advice."""
    logged = await replica.event(event, loop=loop)
    assert logged["level"] == "error"
    assert "relay check" in logged["advice"]
    assert len(replica.logged(event, loop=loop)) == 1
    assert replica.logged("loop_crashed") == []


@pytest.mark.parametrize(
    ("away", "back", "loop"),
    [
        ("ALTER TABLE outbox.job RENAME TO other", "ALTER TABLE outbox.other RENAME TO job", "poll"),
        ("ALTER SCHEMA outbox RENAME TO other", "ALTER SCHEMA other RENAME TO outbox", "poll"),
        ("ALTER SEQUENCE outbox.idle RENAME TO other", "ALTER SEQUENCE outbox.other RENAME TO idle", "heartbeat"),
        (
            "ALTER TABLE outbox.sample DROP CONSTRAINT sample_pkey",
            "ALTER TABLE outbox.sample ADD CONSTRAINT sample_pkey PRIMARY KEY (latest)",
            "sample",
        ),
    ],
    ids=["a table", "the schema", "a sequence", "a key"],
)
async def test_missing_schema_object_is_logged_once_and_the_replica_recovers(
    away: str, back: str, loop: str, installation: Installation, connection: Connection, receiver: Receiver
) -> None:
    installation.heartbeat_s = 0.5
    installation.configure({"shop": {"url": receiver.url()}})
    replica = await installation.start()
    await assert_delivers(connection)
    async with withdrawn(connection, away, back):
        await assert_logged_once(replica, "schema_missing", loop)
    await replica.event("database_back", loop=loop, after="schema_missing")
    await assert_delivers(connection)
    assert await replica.stop() == 0


@pytest.mark.parametrize(
    ("away", "back"),
    [
        ("REVOKE SELECT ON outbox.job FROM outbox_relay", "GRANT SELECT ON outbox.job TO outbox_relay"),
        ("REVOKE outbox_relay FROM relay_withdrawn", "GRANT outbox_relay TO relay_withdrawn"),
    ],
    ids=["a grant", "the role"],
)
@pytest.mark.skipif(bool(POOLER), reason="the pooler's users are not the role that loses its privilege")
async def test_missing_privilege_is_logged_once_and_the_replica_recovers(
    away: str, back: str, installation: Installation, connection: Connection, receiver: Receiver, login: str
) -> None:
    installation.dsn = make_conninfo(installation.dsn, user=login)
    installation.configure({"shop": {"url": receiver.url()}})
    replica = await installation.start()
    await assert_delivers(connection)
    async with withdrawn(connection, away, back):
        await assert_logged_once(replica, "privilege_missing", "poll")
    await replica.event("database_back", loop="poll", after="privilege_missing")
    await assert_delivers(connection)
    assert await replica.stop() == 0


IDLE = "SELECT pg_sequence_last_value('outbox.idle') > 0"


@pytest.mark.parametrize(
    ("away", "back"),
    [
        ("ALTER SEQUENCE outbox.idle RENAME TO other", "ALTER SEQUENCE outbox.other RENAME TO idle"),
        ("ALTER SCHEMA outbox RENAME TO other", "ALTER SCHEMA other RENAME TO outbox"),
        ("BEGIN; ALTER SEQUENCE outbox.idle OWNED BY NONE", "ROLLBACK"),
    ],
    ids=["the flag of idle replicas", "the schema", "a locked sequence"],
)
@pytest.mark.skipif(POOLER == "poll", reason="a replica that hears no NOTIFY raises no idle flag")
async def test_replica_shuts_down_cleanly_if_the_idle_sequence_is_missing_or_locked(
    away: str, back: str, installation: Installation, connection: Connection, receiver: Receiver
) -> None:
    installation.configure({"shop": {"url": receiver.url()}})
    replica = await installation.start()
    await until(connection, IDLE)
    async with withdrawn(connection, away, back):
        assert await replica.stop() == 0


@pytest.mark.skipif(bool(POOLER), reason="the pooler's users are not the role that loses its privilege")
async def test_replica_shuts_down_cleanly_without_update_privilege_on_the_idle_sequence(
    installation: Installation, connection: Connection, receiver: Receiver, login: str
) -> None:
    installation.dsn = make_conninfo(installation.dsn, user=login)
    installation.configure({"shop": {"url": receiver.url()}})
    replica = await installation.start()
    await until(connection, IDLE)
    sequence = "UPDATE ON SEQUENCE outbox.idle"
    async with withdrawn(connection, f"REVOKE {sequence} FROM outbox_relay", f"GRANT {sequence} TO outbox_relay"):
        assert await replica.stop() == 0
