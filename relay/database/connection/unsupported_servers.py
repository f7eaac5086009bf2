"""Rejects servers that use PostgreSQL's wire protocol but cannot provide the relay's guarantees."""

from typing import Any

from psycopg import AsyncConnection

from relay.errors import SchemaError


async def reject_unsupported_server(connection: AsyncConnection[Any], server: str) -> None:
    """Closes the connection and raises SchemaError if the server is CockroachDB or YugabyteDB.

    Both identify themselves in the parameters that they report at login, so no statement is sent that the server might
    not understand.
    """
    if connection.info.parameter_status("crdb_version"):
        description = "CockroachDB, which does not support statement-level triggers"
    elif "-YB-" in (connection.info.parameter_status("server_version") or ""):
        description = "YugabyteDB, which allocates ids to sessions in blocks, so jobs would be delivered out of order"
    else:
        return
    await connection.close()
    raise SchemaError(f"the server at {server} is {description}: use PostgreSQL or Citus (docs/deploy/citus.md)")
