"""Turns the errors of the SQL functions for endpoints into the relay's own."""

import contextlib
from collections.abc import Iterator

from psycopg import errors

from relay.database.connection.faults import CONFLICTS
from relay.errors import FieldCode, InvalidFieldError, RelayError


@contextlib.contextmanager
def translated() -> Iterator[None]:
    """Raises InvalidFieldError for an argument that a function refuses, and RelayError for a lock that was not free."""
    try:
        yield
    except errors.CheckViolation as error:
        sentence, field, name = error.diag.message_primary or "", error.diag.column_name, error.diag.constraint_name
        if field:
            code = FieldCode.NO_ROOM if name == "endpoint_tenant_has_room" else FieldCode.INVALID
            raise InvalidFieldError(field, sentence.removeprefix(f"{field}: "), code) from None
        if name == "endpoints_are_enabled":
            raise RelayError(f"{sentence}: the operator has to set endpoints.enabled and run `relay sync`") from None
        raise
    except CONFLICTS as error:
        raise RelayError("another session is changing the same rows; nothing was changed, so try again") from error
