"""Writes the events about blocked lanes. Other events are written by the transaction that causes them."""

from collections.abc import Sequence

from relay.database.connection.pool import Database
from relay.model.destination import Destination


async def report_blocked(
    database: Database, destinations: Sequence[Destination], after: tuple[str, int], *, limit: int
) -> tuple[str, int]:
    """Writes events about dead jobs that have held back others for too long: at most `limit`, after job `after`.

    Returns the job after which to continue; ("", 0) is the start.
    """
    after_destination, after_id = after
    parameters = {
        "destinations": [each.name for each in destinations],
        "blocked_after_s": [each.blocked_after_s for each in destinations],
        "after_destination": after_destination,
        "after_id": after_id,
        "limit": limit,
    }
    [[last]] = await database.transact(("blocked_events", parameters))
    return last.destination or "", last.id or 0
