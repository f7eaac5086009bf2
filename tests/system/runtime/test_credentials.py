"""Rotating the database password while a replica is running."""

import asyncio
from collections.abc import Iterator
from pathlib import Path

import psycopg
import pytest
from psycopg import errors

from relay.database.connection.login import Connection as LoginConnection
from relay.database.connection.login import Login
from relay.database.connection.pool import Database
from relay.errors import ConfigError
from tests.support.clock import stopped_clock
from tests.support.environment import POOLER
from tests.support.installation import Installation
from tests.support.password_rotation import PasswordRotation, rotating_password
from tests.support.queries import Connection, until
from tests.support.receiver import Receiver
from tests.support.waiting import eventually

INSERT = "INSERT INTO outbox.job (topic, destination, entity_key, payload) VALUES ('t', 'shop', 'order-1', '{}')"

pytestmark = pytest.mark.skipif(bool(POOLER), reason="the pooler has passwords of its own")


@pytest.fixture
def rotation(database: str, tmp_path: Path) -> Iterator[PasswordRotation]:
    """A database user that must log in with a password. All other users keep `trust` authentication."""
    with rotating_password(database, tmp_path / "password") as rotation:
        yield rotation


@pytest.fixture
def configured(installation: Installation, rotation: PasswordRotation, receiver: Receiver) -> Installation:
    """An installation that reads the database password from a file."""
    dsn = rotation.dsn(installation.dsn)
    database = {"dsn": dsn, "password": {"file": str(rotation.file)}}
    # Ending a session can lose the result of a claim, whose job then waits until its lease expires.
    short_lease = {"replica": {"lease_s": 30}, "defaults": {"deadline_s": 20}}
    installation.configure({"shop": {"url": receiver.url()}}, database=database, **short_lease)
    return installation


async def test_rotated_database_password_needs_no_restart(
    configured: Installation, rotation: PasswordRotation, connection: Connection, receiver: Receiver
) -> None:
    replica = await configured.start()
    for _ in range(3):
        before = len(receiver.arrivals)
        for _ in range(5):
            await connection.execute(INSERT)
        await asyncio.to_thread(rotation.rotate)
        for _ in range(5):
            await connection.execute(INSERT)
        await receiver.wait_for(before + 10)
    await until(connection, "SELECT every(status = 'done') FROM outbox.job")
    assert [arrival.sequence for arrival in receiver.arrivals] == list(range(1, 31))
    assert replica.logged("login_refused") == []
    assert await replica.stop() == 0


async def test_rejected_password_is_reported_as_a_login_error_and_not_an_outage(
    configured: Installation, rotation: PasswordRotation, connection: Connection, receiver: Receiver
) -> None:
    # A background loop reports the rejected login only after its connect timeout, so the replica gets a short one. The
    # `status` command gets a long one, so that it sees the rejection before timing out.
    configured.environment["RELAY_DATABASE_CONNECT_TIMEOUT_S"] = "1"
    replica = await configured.start()
    configured.environment["RELAY_DATABASE_CONNECT_TIMEOUT_S"] = "60"
    password = await asyncio.to_thread(rotation.change)

    async def refusals():
        await asyncio.to_thread(rotation.end_sessions)
        return replica.logged("login_refused", loop="poll")

    [refused] = await eventually(refusals, every_s=0.1)
    assert "authentication failed" in refused["why"]
    status = await configured.command("status")
    assert status.code == 3
    assert "rejected the login: connection failed" in status.error
    rotation.file.write_text(password)
    await connection.execute(INSERT)
    await receiver.wait_for(1)
    # Match only on the loop: its last error may have come from a terminated idle session instead of the login.
    await replica.event("database_back", loop="poll")
    assert await replica.stop() == 0


async def test_rejected_login_is_retried_immediately_if_the_password_has_changed(
    rotation: PasswordRotation, database: str
) -> None:
    old = rotation.file.read_text()
    new = rotation.change()
    dsn = rotation.dsn(database)
    passwords = [old, new]
    login = Login(lambda: psycopg.conninfo.make_conninfo(dsn, password=passwords.pop(0)))
    async with await LoginConnection.connect(login=login):
        assert login.auth_error is None
    login = Login(psycopg.conninfo.make_conninfo(dsn, password=old))
    with pytest.raises(errors.InvalidPassword, match="password authentication failed"):
        await LoginConnection.connect(login=login)


async def test_missing_password_file_is_reported_as_an_invalid_password() -> None:
    def read() -> str:
        start_clock()
        raise ConfigError("database: file /run/password cannot be read: No such file or directory")

    with stopped_clock() as start_clock:
        async with Database(read, name="relay", connect_timeout_s=0.1) as connections:
            with pytest.raises(errors.InvalidPassword, match=r"^database: file /run/password cannot be read"):
                await connections.transact(("now", {}))
