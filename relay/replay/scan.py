"""Scans one batch of delivered jobs for a replay. Used both to plan a replay and to collect its jobs."""

from relay.database.connection.pool import Database, Transaction
from relay.database.row import Row
from relay.database.statements import Parameters


async def scan_delivered(source: Database | Transaction, scan: Parameters) -> Row:
    """Scans one batch of delivered jobs, and returns the counts of matching jobs (see replay_scan.sql)."""
    [batch] = await source.fetch("replay_scan", {**scan, "ids": await _entity_job_ids(source, scan)})
    return batch


async def preview_delivered(database: Database, scan: Parameters) -> list[Row]:
    """Returns the counts of `scan_delivered` as any number of subtotals, which is cheaper."""
    if scan["left"] is not None:
        return [await scan_delivered(database, scan)]
    return await database.fetch("replay_count", {**scan, "ids": await _entity_job_ids(database, scan)})


async def _entity_job_ids(source: Database | Transaction, scan: Parameters) -> list[int] | None:
    """If the replay is for one entity with few jobs, the index job_entity finds them all in one batch."""
    if scan["entity_key"] is None or await source.fetch("entity_index", {}) != [(True,)]:
        return None
    rows = await source.fetch("replay_entity", scan)
    return None if len(rows) == scan["batch_size"] else [row.id for row in rows]
