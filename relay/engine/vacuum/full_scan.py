"""Finds the jobs for a new mark in the indexes. Its cost does not grow with the backlog of any destination."""

from collections import defaultdict
from typing import NamedTuple

from relay.database.connection.pool import Transaction
from relay.engine.vacuum import watermarks

#: How many entries one step reads. A destination that has so many in one index is left out of the mark.
MAX_PER_DESTINATION = 2_000
#: A pass gives up after so many steps, which about 50 large backlogs need.
MAX_STEPS = 200


class FullScanResult(NamedTuple):
    """The ids of the unfinished jobs of all destinations, except endpoints and those that are `excluded`."""

    ids: list[int]
    excluded: list[str]


async def full_scan(transaction: Transaction) -> FullScanResult | None:
    """Returns the jobs for a new mark; None if too many destinations have a backlog."""
    ids, left_out = defaultdict[str, set[int]](set), set[str]()
    ranges = [(part, "", "") for part in ("pending", "lanes")]
    for _ in range(MAX_STEPS):
        part, first, after = ranges.pop()
        parameters = {"part": part, "first": first, "after": after, "limit": MAX_PER_DESTINATION}
        rows = await transaction.fetch("unfinished_ids", parameters)
        for row in rows:
            if not row.is_endpoint:
                ids[row.destination].add(row.id)
        scanned = [row for row in rows if not row.is_added]
        if len(scanned) == MAX_PER_DESTINATION:
            last = scanned[-1].destination
            is_large = scanned[0].destination == last and not scanned[-1].is_endpoint
            if is_large:
                left_out.add(last)
            ranges.append((part, last, last if is_large else ""))
        if not ranges:
            return _fitted(ids, left_out)
    return None


def _fitted(ids: dict[str, set[int]], left_out: set[str]) -> FullScanResult:
    """Leaves out the largest destinations until half of the mark is free for the jobs that come later."""
    listed = list[int]()
    for name in sorted(ids.keys() - left_out, key=lambda name: (len(ids[name]), name)):
        if 2 * (len(listed) + len(ids[name])) <= watermarks.MAX_UNFINISHED:
            listed += ids[name]
        else:
            left_out.add(name)
    return FullScanResult(sorted(listed), sorted(left_out))
