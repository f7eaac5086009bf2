"""Reports PostgreSQL's own error message when it rejects a statement on one of the application's tables."""

import contextlib
from collections.abc import Iterator

import psycopg

from relay.errors import RelayError

# The SQLSTATE classes of user errors: unsupported feature (such as a cross-database name), data exception, constraint
# violation, dependent objects, invalid schema, syntax or access rule, program limit, and PL/pgSQL RAISE.
_USER_ERROR_CLASSES = ("0A", "22", "23", "2B", "3F", "42", "54", "P0")


@contextlib.contextmanager
def translate_user_errors() -> Iterator[None]:
    """Converts user errors to RelayError with the server's message and hint.

    Outside this context, the same SQLSTATEs would be treated as signs of a damaged outbox schema.
    """
    try:
        yield
    except psycopg.Error as error:
        if not (error.sqlstate or "").startswith(_USER_ERROR_CLASSES):
            raise
        # Omit the error's DETAIL field, because it can contain row data.
        parts = (error.diag.message_primary, error.diag.message_hint)
        raise RelayError(". ".join(" ".join(part.split()) for part in parts if part)) from error
