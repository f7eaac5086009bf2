"""Detects whether a connection goes through a pooler, without leaving any state in the server session."""

import asyncio

from psycopg import sql

from relay.database.connection.errors import DATABASE_ERRORS, raise_if_cancelled
from relay.database.connection.login import Connection, Dsn, Login, NoCancelConnection
from relay.database.connection.pipeline import PipelineExecutor
from relay.database.statements import SQL

# The number of test rounds in `is_shared`. A pooler that assigns sessions in a fixed order is detected in the first
# round. A pooler that picks randomly between two sessions escapes detection in one round out of eight.
_ROUNDS = 5


async def _session_pid(connection: Connection) -> int:
    """Queries the real backend pid. Proxies such as Neon's and Supavisor report a fake pid to libpq."""
    [(pid, _)] = await (await connection.execute(SQL["session"])).fetchall()
    return int(pid)


async def is_direct(connection: Connection) -> bool:
    """Whether the connection reaches the server directly or through a plain TCP proxy, so its session is not shared."""
    return await _session_pid(connection) == connection.info.backend_pid


async def is_shared(connection: Connection, dsn: Dsn, timeout_s: float) -> bool | None:
    """Whether a pooler shares the connection's server session with other clients between transactions.

    A fake backend pid is not proof, because a pooler in session mode reports one too. So this checks whether the
    session changes between statements, or whether a second connection to `dsn` gets the same session. Returns None if
    the second connection fails or does not respond within `timeout_s`.
    """
    pid = await _session_pid(connection)
    if pid == connection.info.backend_pid:
        return False
    try:
        async with (
            asyncio.timeout(timeout_s),
            await NoCancelConnection.connect(
                login=Login(dsn),
                timeout_s=timeout_s,
                autocommit=True,
                application_name="relay probe",
                client_encoding="utf8",
                prepare_threshold=None,
            ) as other,
        ):
            for _ in range(_ROUNDS):
                own_pids = {await _session_pid(connection), await _session_pid(connection)}
                if own_pids != {pid} or await _session_pid(other) == pid:
                    return True
    except DATABASE_ERRORS:
        raise_if_cancelled()
        if connection.closed:
            raise
        return None
    return False


async def supports_prepared(connection: Connection, dsn: Dsn, timeout_s: float) -> bool:
    """Whether prepared statements are safe: the pooler either tracks them correctly or does not share sessions."""
    try:
        await connection.execute(b"BEGIN")
        executor = PipelineExecutor(connection, prepare=True)
        await executor.prepare(SQL["prepared_statement_names"])
        [rows] = await executor.run([(SQL["prepared_statement_names"], {})])
        unmanaged = [row.name for row in rows if row.is_own]
        for name in unmanaged:
            await connection.execute(sql.SQL("DEALLOCATE {}").format(sql.Identifier(name)))
        await connection.execute(b"COMMIT")
    except BaseException:
        # ROLLBACK would not remove the prepared statement. Disconnecting in mid-transaction makes the pooler discard
        # the session.
        await connection.close()
        raise
    if not unmanaged:
        return not rows
    return await is_shared(connection, dsn, timeout_s) is False
