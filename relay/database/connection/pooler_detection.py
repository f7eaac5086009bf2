"""Finds out whether a connection goes through a pooler, without leaving any state on the server's session."""

import asyncio

from psycopg import sql

from relay.database.connection.errors import DATABASE_ERRORS, raise_if_cancelled
from relay.database.connection.login import Connection, Dsn, Login, NoCancelConnection
from relay.database.connection.pipeline import PipelineExecutor
from relay.database.statements import SQL

# A pooler that lends its sessions in a fixed order is found in the first round. One that draws from two at random
# passes a round once in eight times.
_ROUNDS = 5


async def _session_pid(connection: Connection) -> int:
    """Asks the server for the session's process id. Proxies such as Neon's and Supavisor give libpq a made-up one."""
    [(pid, _)] = await (await connection.execute(SQL["session"])).fetchall()
    return int(pid)


async def is_direct(connection: Connection) -> bool:
    """Whether the server itself has answered the login, perhaps through a TCP proxy. The session is then not shared."""
    return await _session_pid(connection) == connection.info.backend_pid


async def is_shared(connection: Connection, dsn: Dsn, timeout_s: float) -> bool | None:
    """Whether a pooler lends the connection's session to other clients between its transactions.

    A pooler in session mode makes up process ids too. So this looks for what only sharing explains: the session
    changes, or a second connection to `dsn` gets it. Returns None if that one fails, or is silent for `timeout_s`.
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
                own = {await _session_pid(connection), await _session_pid(connection)}
                if own != {pid} or await _session_pid(other) == pid:
                    return True
    except DATABASE_ERRORS:
        raise_if_cancelled()
        if connection.closed:
            raise
        return None
    return False


async def supports_prepared(connection: Connection, dsn: Dsn, timeout_s: float) -> bool:
    """Whether the connection's prepared statements work: the pooler manages them well, or shares no session."""
    try:
        await connection.execute(b"BEGIN")
        exchange = PipelineExecutor(connection, prepare=True)
        await exchange.prepare(SQL["prepared_statement_names"])
        [found] = await exchange.run([(SQL["prepared_statement_names"], {})])
        unmanaged = [each.name for each in found if each.is_own]
        for name in unmanaged:
            await connection.execute(sql.SQL("DEALLOCATE {}").format(sql.Identifier(name)))
        await connection.execute(b"COMMIT")
    except BaseException:
        # A prepared statement outlasts a ROLLBACK, but a pooler discards a session that is left within a transaction.
        await connection.close()
        raise
    if not unmanaged:
        return not found
    return await is_shared(connection, dsn, timeout_s) is False
