"""Refuses servers that speak PostgreSQL's protocol, but cannot keep the relay's promises."""

from typing import Any

from psycopg import AsyncConnection

from relay.errors import SchemaError


async def reject_unsupported_server(connection: AsyncConnection[Any], server: str) -> None:
    """Closes the connection to such a server, and raises SchemaError.

    It sends no statement, which the server might not understand. CockroachDB and YugabyteDB both identify themselves in
    the parameters that they report at login.
    """
    if connection.info.parameter_status("crdb_version"):
        what = "CockroachDB, which does not support statement-level triggers"
    elif "-YB-" in (connection.info.parameter_status("server_version") or ""):
        what = "YugabyteDB, which allocates ids to sessions in blocks, so jobs would be delivered out of order"
    else:
        return
    await connection.close()
    raise SchemaError(f"the server at {server} is {what}: use PostgreSQL or Citus (docs/deploy/citus.md)")
