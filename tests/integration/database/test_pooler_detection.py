"""The relay detects sessions that a pooler shares between clients, and avoids LISTEN and PREPARE on them."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial

import pytest

from relay.database.connection import notifications
from relay.database.connection.login import Connection, Login
from relay.database.connection.pool import Database
from relay.database.connection.pooler_detection import is_shared
from relay.local.sandbox import Sandbox
from tests.support.databases import connected
from tests.support.pooler import TWO_SESSIONS, leaked_session_state, pgbouncer
from tests.support.ports import free_port
from tests.support.waiting import eventually

pytestmark = pytest.mark.needs("pgbouncer")


async def detect_shared_session(dsn: str, timeout_s: float = 30) -> bool | None:
    async with await Connection.connect(login=Login(dsn), autocommit=True, prepare_threshold=None) as connection:
        return await is_shared(connection, dsn, timeout_s)


async def has_waiting_client(console) -> bool:
    """Returns whether a PgBouncer client is waiting for a server connection."""
    return "waiting" in {row[3] for row in await (await console.execute("SHOW CLIENTS")).fetchall()}


@asynccontextmanager
async def listening(dsn: str, producers_dsn: str, heard: asyncio.Queue[str]) -> AsyncIterator[bool]:
    """Runs a listener for the duration of the context, and yields whether it can receive notifications."""
    ready, send = asyncio.Queue[bool](), partial(notifications.send_probe, producers_dsn, 30)
    task = asyncio.create_task(
        notifications.listen(
            dsn,
            send,
            30,
            "relay listening",
            max_age_s=3_600,
            on_ready=ready.put_nowait,
            on_notify=heard.put_nowait,
            on_commit=lambda: None,
            on_read_only=lambda: None,
        )
    )
    yield await ready.get()
    task.cancel()
    await asyncio.wait([task])


async def test_direct_connection_is_not_detected_as_shared(migrated: str) -> None:
    assert await detect_shared_session(migrated) is False


@pytest.mark.parametrize(
    ("mode", "further", "expected"),
    [
        ("transaction", "", True),
        ("transaction", TWO_SESSIONS, True),
        ("transaction", "default_pool_size = 1\n", True),
        ("session", "", False),
        ("session", TWO_SESSIONS, False),
    ],
)
async def test_session_is_detected_as_shared_only_in_pgbouncer_transaction_mode(
    sandbox: Sandbox, migrated: str, mode: str, further: str, *, expected: bool
) -> None:
    with pgbouncer(sandbox, migrated, mode=mode, further=further) as pooled:
        if further == TWO_SESSIONS:
            await leaked_session_state(pooled)  # opens both server connections
        assert await detect_shared_session(pooled) is expected


@pytest.mark.long
async def test_detection_is_inconclusive_if_the_pooler_has_no_free_session(sandbox: Sandbox, migrated: str) -> None:
    with pgbouncer(sandbox, migrated, mode="session", further="default_pool_size = 1\n") as pooled:
        assert await detect_shared_session(pooled, timeout_s=0.5) is None


async def test_listener_leaves_no_listen_on_a_shared_session(sandbox: Sandbox, migrated: str) -> None:
    with pgbouncer(sandbox, migrated, further=TWO_SESSIONS) as pooled:
        async with listening(pooled, migrated, asyncio.Queue()) as arrives:
            assert (arrives, await leaked_session_state(pooled)) == (False, [[], []])


async def test_stopping_the_listener_sends_no_cancel_request_to_pgbouncer(sandbox: Sandbox, migrated: str) -> None:
    port, further = free_port(), "default_pool_size = 1\nadmin_users = postgres\nverbose = 1\n"
    with pgbouncer(sandbox, migrated, mode="session", further=further, port=port) as pooled:
        async with connected(pooled) as application, connected(pooled.replace("/pooled", "/pgbouncer")) as console:
            console.prepare_threshold = None  # the admin console supports only simple queries
            await application.execute("SELECT")
            task = asyncio.create_task(notifications.can_receive_notify(pooled, migrated, 30))
            # The listener's first statement waits for the only session.
            await eventually(lambda: has_waiting_client(console), every_s=0)
            task.cancel()
        await asyncio.wait([task])
    assert "cancel request" not in (sandbox.path / f"pgbouncer-{port}.log").read_text()


async def test_listen_is_undone_on_a_transaction_pooler_that_could_not_be_detected(
    sandbox: Sandbox, migrated: str
) -> None:
    with pgbouncer(sandbox, migrated, further=f"{TWO_SESSIONS}max_client_conn = 2\n") as pooled:
        await leaked_session_state(pooled)  # opens both server connections
        # This client and the listener use up max_client_conn, so the pooler rejects the connection needed to detect it.
        async with (
            await Connection.connect(login=Login(pooled)),
            listening(pooled, migrated, asyncio.Queue()) as arrives,
        ):
            assert not arrives
        assert await leaked_session_state(pooled) == [[], []]


async def test_listener_receives_notifications_through_a_pooler_in_session_mode(
    sandbox: Sandbox, migrated: str
) -> None:
    heard = asyncio.Queue[str]()
    with pgbouncer(sandbox, migrated, mode="session") as pooled:
        async with (
            listening(pooled, migrated, heard) as arrives,
            await Connection.connect(login=Login(migrated), autocommit=True) as producer,
        ):
            await producer.execute("NOTIFY outbox, 'shop'")
            assert (arrives, await heard.get()) == (True, "shop")


@pytest.mark.parametrize(("mode", "prepares"), [("transaction", False), ("session", True)])
async def test_statements_are_prepared_in_session_mode_but_not_in_transaction_mode(
    sandbox: Sandbox, migrated: str, mode: str, *, prepares: bool
) -> None:
    with pgbouncer(sandbox, migrated, mode=mode) as pooled:
        async with Database(pooled, name="relay pooled", pool_size=1) as database:
            assert bool(await database.fetch("prepared_statement_names", {})) is prepares
