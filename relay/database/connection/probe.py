"""Checks on a dedicated connection whether a database is reachable, and reads its identity."""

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
from relay.text.database_advice import with_advice

#: Added to connection timeout errors. A paused Aurora cluster, for example, takes 15 s or more to accept a connection.
SLOW_START_ADVICE = "if the server is slow to start, raise database.connect_timeout_s"
# Matches the libpq, kernel and PostgreSQL messages for a server that is down or out of connections, because libpq
# reports no SQLSTATE for a failed connection. Other failures, such as a wrong certificate or a dropped database, need
# manual action.
_TRANSIENT_FAILURE = re.compile(
    "connection refused|connection reset|timed out|no route to host|is unreachable|no such file or directory"
    "|failed to resolve host|could not translate host|closed the connection|eof detected|terminating connection"
    f"|the database system is|{TOO_MANY_CONNECTIONS.pattern}",
    re.IGNORECASE,
)


class UnreachableError(DatabaseUnavailableError):
    """The server is down or out of connections, which may be temporary."""


class NoResponseError(UnreachableError):
    """The server did not respond within the timeout."""


async def probe_database(dsn: str, *, timeout_s: float) -> str:
    """Returns a string that uniquely identifies the database until its server restarts (see identity.sql).

    Raises DatabaseUnavailableError or a subclass if the database cannot be used, and SchemaError if the server is not
    PostgreSQL.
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
        subject, reason = f"the database at {server_name(dsn)}", " ".join(str(error).split())
        if isinstance(error, TimeoutError | errors.ConnectionTimeout):
            raise NoResponseError(
                f"{subject} did not respond within {timeout_s:.15g} s; {SLOW_START_ADVICE}"
            ) from error
        if isinstance(error, LOGIN_ERRORS):
            raise DatabaseUnavailableError(f"{subject} {describe_login_failure(error)}: {reason}") from error
        if _TRANSIENT_FAILURE.search(reason):
            raise UnreachableError(f"{subject} cannot be reached: {reason}") from error
        raise DatabaseUnavailableError(f"{subject} cannot be used: {with_advice(reason)}") from error
    return str(identity)
