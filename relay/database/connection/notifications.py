"""LISTEN and NOTIFY on dedicated connections.

A *probe* tests whether notifications get through: one connection listens on a test channel, and another sends a NOTIFY.
"""

import asyncio
import contextlib
import time
from collections.abc import Awaitable, Callable
from functools import partial

import psycopg

from relay.database.connection.login import Connection, Dsn, Login, NoCancelConnection
from relay.database.connection.pooler_detection import is_shared
from relay.database.statements import SQL

#: The errors that end a listening connection: the server is unreachable, rejects the login, or is a standby, which does
#: not support LISTEN.
LISTEN_ERRORS = (psycopg.Error, OSError)
_PROBE_TIMEOUT_S = 2.0
_KEEPALIVE_S = 30.0
# The maximum number of times to send UNLISTEN. A pooler may route it to sessions other than the one that ran LISTEN.
_UNLISTEN_TRIES = 100

#: A function that sends the test NOTIFY (notify_probe.sql) in the database that producers write to.
SendProbe = Callable[[], Awaitable[object]]


async def can_receive_notify(dsn: Dsn, producers_dsn: Dsn, connect_timeout_s: float) -> bool:
    """Returns whether a producer's NOTIFY reaches a connection that listens through `dsn`.

    It does not if `dsn` points to a pooler in transaction mode or to a different database.
    """
    async with await _connect(dsn, connect_timeout_s, "relay check") as connection:
        await connection.execute(SQL["disable_idle_timeout"], {"pid": connection.info.backend_pid})
        if await is_shared(connection, dsn, connect_timeout_s):
            return False
        arrives, _ = await _probe(connection, partial(send_probe, producers_dsn, connect_timeout_s))
        return arrives


async def listen(
    dsn: Dsn,
    send: SendProbe,
    connect_timeout_s: float,
    name: str,
    *,
    max_age_s: float,
    on_ready: Callable[[bool], None],
    on_notify: Callable[[str], None],
    on_commit: Callable[[], None],
    on_read_only: Callable[[], None],
) -> None:
    """Calls `on_notify` with the payload of each NOTIFY until the connection is `max_age_s` old.

    Raises one of LISTEN_ERRORS if the connection is lost earlier.

    `on_commit` is called once per notifying transaction. `on_ready` is called after setup, and its argument is true if
    a producer's NOTIFY reaches this connection. LISTEN is skipped if a pooler may share the session, because other
    clients would receive the notifications instead of this connection.

    `on_read_only` is called if notifications work but the database has become read-only. After a switchover, the
    listener may be the only connection left on the old primary.
    """
    async with await _connect(dsn, connect_timeout_s, name) as connection:
        arrives = is_exclusive = False
        await connection.execute(SQL["disable_idle_timeout"], {"pid": connection.info.backend_pid})
        if not await is_shared(connection, dsn, connect_timeout_s):
            arrives, is_exclusive = await _probe(connection, send)
        if is_exclusive:
            # This handler gets the notifications that arrive together with the reply to a statement.
            connection.add_notify_handler(lambda notify: on_notify(notify.payload))
            await connection.execute(b"LISTEN outbox")
        on_ready(arrives)
        deadline_s = time.monotonic() + max_age_s
        while (remaining_s := deadline_s - time.monotonic()) > 0:
            await _receive(connection, on_notify, on_commit, min(_KEEPALIVE_S, remaining_s))
            # The query also serves as a liveness check for the connection.
            async with asyncio.timeout(connect_timeout_s):
                [(read_only,)] = await (await connection.execute(SQL["read_only"])).fetchall()
            if read_only and arrives:
                on_read_only()


async def _receive(
    connection: Connection, on_notify: Callable[[str], None], on_commit: Callable[[], None], duration_s: float
) -> None:
    """Calls `on_notify` with each NOTIFY payload as it arrives, for `duration_s`. Raises one of LISTEN_ERRORS.

    Avoids psycopg's `notifies()`, which wakes up ten times per second in addition to once per NOTIFY.
    """
    loop, pgconn = asyncio.get_running_loop(), connection.pgconn
    socket, lost = pgconn.socket, loop.create_future()

    def read() -> None:
        try:
            pgconn.consume_input()
            sender = None
            while notify := pgconn.notifies():
                # A transaction's notifications arrive together, so a new sender means a new transaction.
                if notify.be_pid != sender:
                    sender = notify.be_pid
                    on_commit()
                # Any session can send a NOTIFY with arbitrary text. The relay's own payloads are ASCII.
                on_notify(notify.extra.decode("ascii", "replace"))
        except psycopg.Error as error:
            loop.remove_reader(socket)
            lost.set_exception(error)

    loop.add_reader(socket, read)
    try:
        await asyncio.wait([lost], timeout=duration_s)
    finally:
        # libpq closes the socket of a lost connection, so another connection may have reused the file descriptor.
        if not lost.done():
            loop.remove_reader(socket)
    if lost.done():
        lost.result()


async def _connect(dsn: Dsn, connect_timeout_s: float, name: str) -> Connection:
    return await NoCancelConnection.connect(
        login=Login(dsn),
        autocommit=True,
        application_name=name,
        timeout_s=connect_timeout_s,
        client_encoding="utf8",
        prepare_threshold=None,
        keepalives_idle=10,
        keepalives_interval=5,
        keepalives_count=3,
    )


async def send_probe(producers_dsn: Dsn, connect_timeout_s: float) -> None:
    """Sends the test NOTIFY over a new connection to `producers_dsn`. Implements `SendProbe`."""
    async with await _connect(producers_dsn, connect_timeout_s, "relay probe") as other:
        await other.execute(SQL["notify_probe"])


async def _probe(connection: Connection, send: SendProbe) -> tuple[bool, bool]:
    """Returns whether a test NOTIFY arrives, and whether the server session is known not to be shared."""
    pid = await _execute_and_get_pid(connection, "listen_probe")
    is_direct = pid == connection.info.backend_pid
    try:
        # The NOTIFY is sent from another connection. A session's own NOTIFY would prove nothing, because it comes back
        # with the reply even through a pooler.
        await send()
        # The generator holds the connection's lock until it finishes, so no statement can run while iterating.
        received = [notify async for notify in connection.notifies(timeout=_PROBE_TIMEOUT_S, stop_after=1)]
    except BaseException:
        # A direct session ends with its connection, so only a pooled session needs an UNLISTEN.
        if not is_direct:
            with contextlib.suppress(*LISTEN_ERRORS):
                async with asyncio.timeout(_PROBE_TIMEOUT_S):
                    await _unlisten(connection, pid)
        raise
    await _unlisten(connection, pid)
    return bool(received), bool(received) or is_direct


async def _unlisten(connection: Connection, pid: int) -> None:
    """Runs UNLISTEN until it reaches backend `pid`. An undetected pooler may route it to other sessions first."""
    for _ in range(_UNLISTEN_TRIES):
        if await _execute_and_get_pid(connection, "unlisten_probe") == pid:
            return


async def _execute_and_get_pid(connection: Connection, statement: str) -> int:
    cursor = await connection.execute(SQL[statement])
    cursor.nextset()
    [(pid,)] = await cursor.fetchall()
    return int(pid)
