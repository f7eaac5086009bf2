"""One step of the search for a replay's jobs, for its plan and for the replica that collects them."""

from relay.database.connection.pool import Database, Transaction
from relay.database.row import Row
from relay.database.statements import Parameters


async def scan_delivered(source: Database | Transaction, scan: Parameters) -> list[Row]:
    """Returns the rows of replay_scan.sql. With job_entity, an entity with few jobs needs only one step."""
    ids = None
    if scan["entity_key"] is not None and await source.fetch("entity_index", {}) == [(True,)]:
        found = await source.fetch("replay_entity", scan)
        ids = None if len(found) == scan["batch_size"] else [row.id for row in found]
    return await source.fetch("replay_scan", {**scan, "ids": ids})
