"""The columns that a producer may write, and which statements a role may run."""

from collections.abc import Sequence

from psycopg import errors, sql

from tests.support.queries import Connection

WRITABLE = {
    "topic", "destination", "entity_key", "payload", "body", "content_type", "headers", "idempotency_key", "run_at",
    "priority", "max_attempts", "traceparent", "tracestate", "expires_at", "tenant",
}  # fmt: skip


async def is_denied(connection: Connection, statement: str | sql.Composed) -> bool:
    """Returns whether PostgreSQL refuses a statement for lack of privileges."""
    try:
        await connection.execute(statement.encode() if isinstance(statement, str) else statement)
    except errors.InsufficientPrivilege:
        return True
    return False


async def allowed_statements(connection: Connection, statements: Sequence[str]) -> list[str]:
    """Returns the statements that are not refused."""
    return [statement for statement in statements if not await is_denied(connection, statement)]
