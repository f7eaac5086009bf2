"""Reports that strict mode is on, because it is not meant for production databases."""

from relay.database.connection.errors import PRIVILEGE_ERRORS
from relay.database.connection.pool import Database
from relay.operator.check_result import CheckResult

_EFFECTS = {
    "error": "on, so producer mistakes cause errors and inserting jobs is slower",
    "warn": "on, so producer mistakes cause warnings and inserting jobs is slower",
    None: "off, but its trigger was loaded from a schema-only dump and slows down bulk inserts",
}


async def check_strict_mode(database: Database) -> list[CheckResult]:
    """Returns a warning if strict mode is on, or if its trigger is left over."""
    try:
        rows = await database.fetch("strict_mode", {})
    except PRIVILEGE_ERRORS:  # A replica does not need this privilege, so manually managed grants may omit it.
        return []
    advice = "in production, run SELECT outbox.set_strict_mode('off') as the schema owner"
    return [CheckResult("strict mode", "warning", f"{_EFFECTS[row.mode]}: {advice}") for row in rows]
