"""The LISTEN connection reports each NOTIFY, and each reconnect, during which it may have missed notifications."""

import asyncio
import fcntl
import random
import socket
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from functools import partial

import psycopg
import pytest

from relay.database.connection import notifications
from relay.engine.claim.notify import Listener
from tests.support.environment import POOLER
from tests.support.postgres import Postgres
from tests.support.queries import Connection
from tests.support.waiting import eventually

pytestmark = pytest.mark.skipif(bool(POOLER), reason="a pooler in transaction mode swallows NOTIFY")


@dataclass
class Reports:
    """Records the listener's callbacks. `gaps` gets an entry each time the listener connects."""

    notifies: asyncio.Queue[str] = field(default_factory=asyncio.Queue)
    read_only: list[None] = field(default_factory=list)
    commits: list[None] = field(default_factory=list)
    gaps: asyncio.Queue[None] = field(default_factory=asyncio.Queue)

    def on_notify(self, payload):
        self.notifies.put_nowait(payload)

    def on_commit(self):
        self.commits.append(None)

    def on_connected(self):
        self.gaps.put_nowait(None)

    def on_disconnected(self):
        pass

    def on_read_only(self):
        self.read_only.append(None)


@pytest.fixture
async def reports() -> Reports:
    """An empty recorder for the listener's callbacks."""
    return Reports()


def new_listener(
    dsn: str, reports: Reports, connection_max_age_s: float = 3_600.0, producers_dsn: str = ""
) -> Listener:
    """Returns a listener that has not been started."""
    return Listener(
        dsn,
        partial(notifications.send_probe, producers_dsn or dsn, 30.0),
        reports,
        connect_timeout_s=30.0,
        connection_max_age_s=connection_max_age_s,
        name="relay listening",
        rng=random.Random(1),
    )


@asynccontextmanager
async def running(dsn: str, reports: Reports) -> AsyncIterator[Listener]:
    """Runs a listener for the duration of the context, which is entered once the listener has connected."""
    listener = new_listener(dsn, reports)
    task = asyncio.create_task(listener.run())
    async with asyncio.timeout(30):
        await reports.gaps.get()
    yield listener
    task.cancel()
    await asyncio.wait([task])


@pytest.fixture
async def listener(database: str, reports: Reports) -> AsyncIterator[Listener]:
    """A running listener."""
    async with running(database, reports) as listener:
        yield listener


async def test_listener_reports_the_destination_named_in_a_notify(
    listener: Listener, reports: Reports, connection: Connection
) -> None:
    await connection.execute("NOTIFY outbox, 'shop'")
    async with asyncio.timeout(30):
        assert await reports.notifies.get() == "shop"
    assert listener.is_listening


@pytest.mark.usefixtures("listener")
async def test_notifications_from_one_transaction_count_as_one_commit(reports: Reports, connection: Connection) -> None:
    for commits in (1, 2):
        await connection.execute("SELECT pg_notify('outbox', 'shop-' || n) FROM generate_series(1, 20) AS n")
        async with asyncio.timeout(30):
            for _ in range(20):
                await reports.notifies.get()
        assert len(reports.commits) == commits


async def test_keepalive_detects_a_read_only_database(
    new_database: str, reports: Reports, connection: Connection, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(notifications, "_KEEPALIVE_S", 0.01)
    name = psycopg.conninfo.conninfo_to_dict(new_database)["dbname"]
    async with running(new_database, reports):
        await connection.execute(f"ALTER DATABASE {name} SET default_transaction_read_only = on".encode())
        await eventually(lambda: reports.read_only)


async def test_latin1_notify_payload_does_not_block_the_next_notification(postgres: Postgres, reports: Reports) -> None:
    with psycopg.connect(postgres.dsn(), autocommit=True) as connection:
        connection.execute("CREATE DATABASE latin TEMPLATE template0 ENCODING 'LATIN1' LOCALE 'C'")
    latin = postgres.dsn("latin")
    async with running(latin, reports), await psycopg.AsyncConnection.connect(latin) as producer:
        # One transaction sends both notifications, so they arrive together.
        await producer.execute("SELECT pg_notify('outbox', chr(233)), pg_notify('outbox', 'shop')")
        await producer.commit()
        async with asyncio.timeout(20):
            while await reports.notifies.get() != "shop":
                pass


async def test_listener_reconnects_and_reports_the_gap_after_its_backend_is_terminated(
    listener: Listener, reports: Reports, connection: Connection
) -> None:
    await connection.execute(
        "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name = 'relay listening'"
    )
    async with asyncio.timeout(30):
        await reports.gaps.get()
    assert (listener.is_listening, listener.failures) == (True, 1)


async def test_replacing_a_connection_at_its_maximum_age_does_not_count_as_a_failure(
    database: str, reports: Reports
) -> None:
    listener = new_listener(database, reports, connection_max_age_s=0.01)
    task = asyncio.create_task(listener.run())
    async with asyncio.timeout(30):
        for _ in range(3):
            await reports.gaps.get()
    assert listener.failures == 0
    task.cancel()
    await asyncio.wait([task])


async def test_lost_connection_does_not_unregister_a_socket_that_reuses_its_file_descriptor(postgres: Postgres) -> None:
    loop = asyncio.get_running_loop()
    async with await psycopg.AsyncConnection.connect(postgres.dsn(), autocommit=True) as connection:
        number = connection.pgconn.socket
        with socket.socket() as spare, psycopg.connect(postgres.dsn(), autocommit=True) as other:
            receiving = asyncio.create_task(notifications._receive(connection, lambda _: None, lambda: None, 60))
            other.execute("SELECT pg_terminate_backend(%s)", (connection.info.backend_pid,))
            # libpq closes the socket, but the task resumes only two event loop iterations later.
            await eventually(lambda: connection.closed or receiving.done(), every_s=0)
            with socket.socket(fileno=fcntl.fcntl(spare, fcntl.F_DUPFD, number)) as successor:
                loop.add_reader(successor, lambda: None)
                [lost] = await asyncio.gather(receiving, return_exceptions=True)
                assert loop.remove_reader(successor)
    assert isinstance(lost, psycopg.OperationalError)


@pytest.mark.long
async def test_listener_connected_to_the_wrong_database_warns_that_it_gets_no_notifications(
    database: str, new_database: str, reports: Reports, caplog: pytest.LogCaptureFixture
) -> None:
    listener = new_listener(new_database, reports, producers_dsn=database)
    task = asyncio.create_task(listener.run())
    async with asyncio.timeout(30):
        await reports.gaps.get()
    task.cancel()
    await asyncio.wait([task])
    assert not listener.is_listening
    assert "listen_hears_nothing" in [each.msg for each in caplog.records]
