"""Reads the audit log."""

from typing import Any

from tests.support.table import Connection, one


async def operations(connection: Connection) -> Any:
    """Returns the number of entries in the audit log."""
    return (await one(connection, "SELECT count(*) FROM outbox.operation"))[0]
