"""Lists one entity's jobs in delivery order, although the indexes of outbox.job are in id order.

A job that has moved has a position above its id (see schema/positions.sql). In delivery order, the `id` of a cursor
holds a position. A batch that is read by id from that cursor then lacks only moved jobs, which this module merges in.
"""

from dataclasses import replace

from relay.database.connection.pool import Database
from relay.database.row import Row
from relay.operator.jobs.search.cursor import Batch, Order, Position
from relay.operator.jobs.search.plan import STRAGGLERS, Scan

_ORDERS = frozenset({Order.NEWEST, Order.OLDEST, Order.DESTINATION})


async def in_delivery_order(database: Database, scans: list[Scan]) -> list[Scan]:
    """Returns the plan with `by_position` set, if the plan selects an entity that has moved jobs."""
    selection = scans[0].query.selection
    if selection.entity_key is None or selection.ids:
        return scans
    if not await _read_moved(database, selection.entity_key, after=0, descending=False, batch_size=1):
        return scans
    if scans[-1].part == STRAGGLERS:
        # Scan without the boundary, because a job that has moved past it would be listed last.
        scans = [replace(scans[0], after=None)]
    return [replace(scan, by_position=scan.order in _ORDERS) for scan in scans]


async def sort_by_position(database: Database, scan: Scan, by_id: Batch, *, batch_size: int, limit: int) -> Batch:
    """Returns the scan's next `limit` matches by position, given all matches of its next batch by id."""
    start, descending = scan.start, scan.order is Order.NEWEST
    # Ascending, the batch lacks the jobs with an id before its start. Descending, it lacks those past its end.
    may_lack_jobs = by_id.after is not None if descending else start.id > 0
    moved = []
    if may_lack_jobs:
        entity_key = scan.query.selection.entity_key
        moved = await _read_moved(database, entity_key, after=start.id, descending=descending, batch_size=batch_size)
    ids = {*by_id.ids, *(row.job_id for row in moved)}
    rows = await database.fetch("job_positions", scan.query.with_ids(ids).parameters)
    found = {row.id: Position(row.position, row.destination) for row in rows}
    if scan.order is Order.DESTINATION:
        # A later destination is read from its lowest id, so only the cursor's destination can lack jobs.
        scanned = set(by_id.ids)
        found = {job_id: at for job_id, at in found.items() if job_id in scanned or at.destination == start.destination}

    # Each source is complete only up to the point where its batch ended.
    stops = [by_id.after] if by_id.after else []
    if len(moved) == batch_size:
        stops.append(Position(moved[-1].position, start.destination))
    # Destinations sort by the database's collation, so take their order from the batch.
    in_scan_order = [start, *(found[job_id] for job_id in by_id.ids if job_id in found), *stops]
    ranks = {name: rank for rank, name in enumerate(dict.fromkeys(at.destination for at in in_scan_order))}

    def sort_key(at: Position) -> tuple[int, int]:
        return ranks[at.destination] if scan.order is Order.DESTINATION else 0, -at.id if descending else at.id

    stop = min(stops, key=sort_key, default=None)
    matches = [
        job_id
        for job_id in sorted(found, key=lambda job_id: sort_key(found[job_id]))
        if sort_key(start) < sort_key(found[job_id]) and (stop is None or sort_key(found[job_id]) <= sort_key(stop))
    ]
    if len(matches) > limit:
        return Batch(matches[:limit], found[matches[limit - 1]] if limit else start)
    return Batch(matches, stop)


async def _read_moved(
    database: Database, entity_key: str | None, *, after: int, descending: bool, batch_size: int
) -> list[Row]:
    parameters = {"entity_key": entity_key, "after": after, "descending": descending, "batch_size": batch_size}
    return await database.fetch("moved_jobs", parameters)
