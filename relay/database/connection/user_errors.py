"""Passes on what PostgreSQL says when it refuses a statement about one of the application's tables."""

import contextlib
from collections.abc import Iterator

import psycopg

from relay.errors import RelayError

# A name of another database; values; constraints; dependent objects; schemas; names and privileges; limits; RAISE.
_CLASSES = ("0A", "22", "23", "2B", "3F", "42", "54", "P0")


@contextlib.contextmanager
def translate_user_errors() -> Iterator[None]:
    """Raises RelayError with the server's message and hint. Elsewhere these errors mean that the outbox is damaged."""
    try:
        yield
    except psycopg.Error as error:
        if not (error.sqlstate or "").startswith(_CLASSES):
            raise
        # The detail is left out, since it can quote a row.
        said = (error.diag.message_primary, error.diag.message_hint)
        raise RelayError(". ".join(" ".join(each.split()) for each in said if each)) from error
