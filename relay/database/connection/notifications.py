"""LISTEN and NOTIFY, on their own connections."""

import asyncio
import contextlib
import time
from collections.abc import Awaitable, Callable
from functools import partial

import psycopg

from relay.database.connection.login import Connection, Dsn, Login, NoCancelConnection
from relay.database.connection.pooler_detection import is_shared
from relay.database.statements import SQL

#: The errors that end a listening connection: unreachable, refused, or a standby, which does not support LISTEN.
LISTEN_ERRORS = (psycopg.Error, OSError)
_PROBE_TIMEOUT_S = 2.0
_KEEPALIVE_S = 30.0
# How many transactions may look for the pooled session that has the probe's LISTEN.
_UNLISTEN_TRIES = 100

#: Runs notify_probe.sql in the database of the producers.
SendProbe = Callable[[], Awaitable[object]]


async def can_receive_notify(dsn: Dsn, producers_dsn: Dsn, connect_timeout_s: float) -> bool:
    """Returns whether a producer's NOTIFY reaches a LISTEN over `dsn`.

    A pooler in transaction mode drops it, and another database does not receive it.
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

    Raises one of LOST if the connection is lost before that.

    `on_commit` is called once for the NOTIFYs of one transaction, and `on_ready` after LISTEN, with whether a
    producer's NOTIFY arrives. A session that a pooler may lend to other clients gets no LISTEN: they would receive
    the notifications, and this connection would not.

    `on_read_only` is called if a working listener's database is read-only. After a switchover, the listener may be the
    only connection left on the old primary.
    """
    async with await _connect(dsn, connect_timeout_s, name) as connection:
        arrives = is_own = False
        await connection.execute(SQL["disable_idle_timeout"], {"pid": connection.info.backend_pid})
        if not await is_shared(connection, dsn, connect_timeout_s):
            arrives, is_own = await _probe(connection, send)
        if is_own:
            # This handler gets the notifications that arrive together with the reply to a statement.
            connection.add_notify_handler(lambda notify: on_notify(notify.payload))
            await connection.execute(b"LISTEN outbox")
        on_ready(arrives)
        ends_s = time.monotonic() + max_age_s
        while (left_s := ends_s - time.monotonic()) > 0:
            await _receive(connection, on_notify, on_commit, min(_KEEPALIVE_S, left_s))
            # A query tells whether the connection is still alive.
            async with asyncio.timeout(connect_timeout_s):
                [(read_only,)] = await (await connection.execute(SQL["read_only"])).fetchall()
            if read_only and arrives:
                on_read_only()


async def _receive(
    connection: Connection, on_notify: Callable[[str], None], on_commit: Callable[[], None], for_s: float
) -> None:
    """Calls `on_notify` with the payload of each NOTIFY as soon as it arrives. Raises one of LOST.

    psycopg's `notifies` would wake up ten times a second, and then once more for each NOTIFY.
    """
    loop, pgconn = asyncio.get_running_loop(), connection.pgconn
    socket, lost = pgconn.socket, loop.create_future()

    def read() -> None:
        try:
            pgconn.consume_input()
            sender = None
            while notify := pgconn.notifies():
                # The NOTIFYs of one transaction arrive together.
                if notify.be_pid != sender:
                    sender = notify.be_pid
                    on_commit()
                # Anybody may send a NOTIFY, with any text. The relay's own payloads are ASCII.
                on_notify(notify.extra.decode("ascii", "replace"))
        except psycopg.Error as error:
            loop.remove_reader(socket)
            lost.set_exception(error)

    loop.add_reader(socket, read)
    try:
        await asyncio.wait([lost], timeout=for_s)
    finally:
        # libpq closes a lost socket, so its number may belong to another connection by now.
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
    """Sends the probe's NOTIFY over a new connection to `producers_dsn`. Implements `SendProbe`."""
    async with await _connect(producers_dsn, connect_timeout_s, "relay probe") as other:
        await other.execute(SQL["notify_probe"])


async def _probe(connection: Connection, send: SendProbe) -> tuple[bool, bool]:
    """Returns whether the probe's NOTIFY arrives, and whether the session is known to be the connection's own."""
    pid = await _pid_after(connection, "listen_probe")
    is_direct = pid == connection.info.backend_pid
    try:
        # The NOTIFY is sent from another connection. A session's own NOTIFY would prove nothing, because it comes back
        # with the reply even through a pooler.
        await send()
        # The generator holds the connection until it ends, so no statement may run inside the loop.
        heard = [notify async for notify in connection.notifies(timeout=_PROBE_TIMEOUT_S, stop_after=1)]
    except BaseException:
        # A direct session ends with the connection.
        if not is_direct:
            with contextlib.suppress(*LISTEN_ERRORS):
                async with asyncio.timeout(_PROBE_TIMEOUT_S):
                    await _unlisten(connection, pid)
        raise
    await _unlisten(connection, pid)
    return bool(heard), bool(heard) or is_direct


async def _unlisten(connection: Connection, pid: int) -> None:
    """Undoes the probe's LISTEN in the session `pid`. A pooler that `is_shared` has missed may lend others first."""
    for _ in range(_UNLISTEN_TRIES):
        if await _pid_after(connection, "unlisten_probe") == pid:
            return


async def _pid_after(connection: Connection, statement: str) -> int:
    cursor = await connection.execute(SQL[statement])
    cursor.nextset()
    [(pid,)] = await cursor.fetchall()
    return int(pid)
