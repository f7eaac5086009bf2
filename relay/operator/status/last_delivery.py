"""When each destination last delivered a job, from the newest finished jobs and from outbox.traffic."""

from collections.abc import Iterable

from relay.database.connection.pool import Database
from relay.database.row import Row
from relay.model.traffic import LastDelivery


async def last_deliveries(database: Database, names: Iterable[str]) -> dict[str, LastDelivery]:
    """Returns the age of the last delivery and the recent delivery rate for each destination in `names`."""
    return {
        row.name: _last_delivery_from_row(row)
        for row in await database.fetch("last_deliveries", {"destinations": list(names)})
    }


def _last_delivery_from_row(row: Row) -> LastDelivery:
    per_s = row.last_minute / 60
    # Allow 60 s of slack: replicas write traffic statistics a few seconds late, so a delivery may be recorded in the
    # next time bucket.
    if row.exact_s is not None and (row.step_age_s is None or row.exact_s <= row.step_age_s + 60):
        return LastDelivery(max(0.0, row.exact_s), max(0.0, row.exact_s), per_s)
    if row.step_age_s is None:
        return LastDelivery(row.covered_s, None, per_s)
    return LastDelivery(max(0.0, row.step_age_s - row.step_s), row.step_age_s, per_s)
