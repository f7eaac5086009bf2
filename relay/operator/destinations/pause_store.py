"""Reads and writes a destination's pauses in one database. pause_rules.py decides how they change."""

from datetime import datetime
from typing import NamedTuple

from relay.database.connection.pool import Database, Transaction
from relay.operator.destinations.pause_rules import Pause, Pauses


class StoredPauses(NamedTuple):
    """A destination's pauses at the database's time `now`. During a backfill, they take effect after the backfill."""

    pauses: Pauses
    now: datetime
    is_backfilling: bool


async def load_pauses(source: Database | Transaction, destination: str) -> StoredPauses:
    """Returns the pauses that have not expired. Run destination_lock.sql first to act on the result."""
    [row] = await source.fetch("pause_get", {"name": destination})

    def parse(text: str | None, until: datetime | None, *, is_own: bool) -> Pause | None:
        if text is None or (until is not None and until <= row.now):
            return None
        return Pause.from_text(text, until, "own" if is_own else "automatic" if row.scope == "automatic" else "shared")

    current = parse(row.why, row.until, is_own=row.scope == "own")
    covered = current and parse(row.covered_why, row.covered_until, is_own=row.scope != "own")
    return StoredPauses(Pauses(current, covered), row.now, row.is_backfilling)


async def lock_pauses(transaction: Transaction, destination: str) -> StoredPauses:
    """Locks the destination, which is added if it is not registered yet, and returns its pauses."""
    await transaction.fetch("destination_add", {"name": destination})
    await transaction.fetch("destination_lock", {"name": destination})
    return await load_pauses(transaction, destination)


async def write_pauses(transaction: Transaction, destination: str, pauses: Pauses, *, actor: str | None) -> bool:
    """Stores the pauses, unless there are none. Returns whether the reason or end time that is in effect changed.

    Such a change is recorded in the audit log, unless `actor` is None.
    """
    current, covered = pauses
    if current is None:
        return False
    [(changed,)] = await transaction.fetch(
        "pause_set", {"name": destination, "why": current.text, "until": current.until, "actor": actor}
    )
    await transaction.fetch(
        "pause_share",
        {
            "name": destination,
            "scope": current.scope,
            "covered_why": covered and covered.text,
            "covered_until": covered and covered.until,
        },
    )
    return bool(changed)
