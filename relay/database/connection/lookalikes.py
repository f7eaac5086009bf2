"""Refuses servers that speak PostgreSQL's protocol, but cannot keep the relay's promises."""

from typing import Any

from psycopg import AsyncConnection

from relay.errors import SchemaError


async def refuse_lookalike(connection: AsyncConnection[Any], server: str) -> None:
    """Closes the connection to such a server, and raises SchemaError.

    It sends no statement, which the server might not understand. CockroachDB and YugabyteDB both identify themselves in
    the parameters that they report at login.
    """
    if connection.info.parameter_status("crdb_version"):
        what = "CockroachDB, which lacks PostgreSQL's triggers for statements"
    elif "-YB-" in (connection.info.parameter_status("server_version") or ""):
        what = "YugabyteDB, whose sessions take ids in blocks, so that jobs would overtake each other"
    else:
        return
    await connection.close()
    raise SchemaError(f"the server at {server} is {what}: use PostgreSQL or Citus (docs/deploy/citus.md)")
