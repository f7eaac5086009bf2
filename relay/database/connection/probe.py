"""Finds out whether a database answers and which one it is, on a connection of its own."""

import asyncio
import re
from typing import Any

from psycopg import errors

from relay.database.connection.errors import (
    DATABASE_ERRORS,
    LOGIN_ERRORS,
    TOO_MANY_CONNECTIONS,
    describe_login_failure,
    raise_if_cancelled,
)
from relay.database.connection.identity import fetch_tokens
from relay.database.connection.login import Connection, Login
from relay.database.connection.pool import server_name
from relay.database.connection.unsupported_servers import reject_unsupported_server
from relay.database.statements import SQL
from relay.errors import DatabaseUnavailableError

#: A paused Aurora holds a new connection for 15 s or more.
SLOW_START_ADVICE = "if the server is slow to start, raise database.connect_timeout_s"
# libpq reports no SQLSTATE for a failed connection. These are its words, and those of the kernel and of PostgreSQL, for
# a server that is away or full. Other failures, such as a wrong certificate or a dropped database, need a person.
_AWAY = re.compile(
    "connection refused|connection reset|timed out|no route to host|is unreachable|no such file or directory"
    "|failed to resolve host|could not translate host|closed the connection|eof detected|terminating connection"
    f"|the database system is|{TOO_MANY_CONNECTIONS.pattern}",
    re.IGNORECASE,
)


class UnreachableError(DatabaseUnavailableError):
    """The server is away or full, which may pass by itself."""


class NoResponseError(UnreachableError):
    """The server neither answers nor refuses."""


async def probe_database(dsn: str, *, timeout_s: float) -> str:
    """Returns the database's identity; see identity.sql.

    Raises DatabaseUnavailableError or one of the kinds above, and SchemaError if the server is not PostgreSQL.
    """
    options: dict[str, Any] = {"application_name": "relay admin", "client_encoding": "utf8", "prepare_threshold": None}
    try:
        await fetch_tokens(dsn)
        async with (
            asyncio.timeout(timeout_s),
            await Connection.connect(login=Login(dsn), timeout_s=timeout_s, autocommit=True, **options) as connection,
        ):
            await reject_unsupported_server(connection, server_name(dsn))
            [(identity,)] = await (await connection.execute(SQL["identity"])).fetchall()
    except DATABASE_ERRORS as error:
        raise_if_cancelled()
        where, why = f"the database at {server_name(dsn)}", " ".join(str(error).split())
        if isinstance(error, TimeoutError | errors.ConnectionTimeout):
            raise NoResponseError(f"{where} did not respond within {timeout_s:.15g} s; {SLOW_START_ADVICE}") from error
        if isinstance(error, LOGIN_ERRORS):
            raise DatabaseUnavailableError(f"{where} {describe_login_failure(error)}: {why}") from error
        if _AWAY.search(why):
            raise UnreachableError(f"{where} cannot be reached: {why}") from error
        raise DatabaseUnavailableError(f"{where} cannot be used: {why}") from error
    return str(identity)
