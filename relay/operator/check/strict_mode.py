"""Reports that strict mode is on, because it is not meant for production databases."""

from relay.database.connection.errors import PRIVILEGE_ERRORS
from relay.database.connection.pool import Database
from relay.operator.check_result import CheckResult


async def check_strict_mode(database: Database) -> list[CheckResult]:
    """Returns a warning if strict mode is on."""
    try:
        rows = await database.fetch("strict_mode", {})
    except PRIVILEGE_ERRORS:  # A replica does not need this privilege, so manually managed grants may omit it.
        return []
    return [
        CheckResult(
            "strict mode",
            "warning",
            f"on, so producer mistakes cause {'errors' if row.mode == 'error' else 'warnings'} and inserting jobs is "
            "slower: in production, run SELECT outbox.set_strict_mode('off') as the schema owner",
        )
        for row in rows
    ]
