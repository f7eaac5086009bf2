"""Advice for database errors that look like an outage, although the server is running.

Errors are matched by text, because libpq reports no SQLSTATE for a failed connection, and replicas publish only the
text of their errors.
"""

import re

STANDBY_ADVICE = (
    "point the connection string at the primary, or list all hosts with target_session_attrs=read-write; if there is "
    "no primary, a superuser can promote this server with SELECT pg_promote()"
)
_ADVICE = {
    "No space left on device|Disk quota exceeded": "the database server's disk is full, so add disk space",
    "read-write mode during recovery": f"the server is a standby, so {STANDBY_ADVICE}",
    "session is read-only": (
        "target_session_attrs rejects a standby or read-only database, so check that the connection string includes "
        "the primary, that its disk is not almost full, and that no switchover is in progress"
    ),
}


def find_advice(error_message: str) -> str | None:
    """Returns the fix for a database error, or None if the error has no specific fix."""
    return next((advice for pattern, advice in _ADVICE.items() if re.search(pattern, error_message)), None)


def with_advice(error_message: str) -> str:
    """Returns a database error's message, followed by its fix if it has a specific one."""
    return f"{error_message}; {advice}" if (advice := find_advice(error_message)) else error_message
