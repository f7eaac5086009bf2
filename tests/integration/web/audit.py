"""Reads the audit log."""

from typing import Any

from tests.support.queries import Connection, one


async def count_audit_entries(connection: Connection) -> Any:
    """Returns the number of entries in the audit log."""
    return (await one(connection, "SELECT count(*) FROM outbox.operation"))[0]
