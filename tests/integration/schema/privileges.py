"""The job columns that a producer may write, and helpers that check which statements a role may run."""

from collections.abc import Sequence

from psycopg import errors, sql

from tests.support.queries import Connection

WRITABLE = {
    "topic", "destination", "entity_key", "payload", "body", "content_type", "headers", "idempotency_key", "run_at",
    "priority", "max_attempts", "traceparent", "tracestate", "expires_at", "tenant",
}  # fmt: skip


async def is_denied(connection: Connection, statement: str | sql.Composed) -> bool:
    """Runs a statement and returns whether PostgreSQL rejected it for insufficient privileges."""
    try:
        await connection.execute(statement.encode() if isinstance(statement, str) else statement)
    except errors.InsufficientPrivilege:
        return True
    return False


async def allowed_statements(connection: Connection, statements: Sequence[str]) -> list[str]:
    """Runs the statements and returns those that the connection's role has the privileges for."""
    return [statement for statement in statements if not await is_denied(connection, statement)]
