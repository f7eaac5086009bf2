"""Scans the job indexes for all unfinished jobs, whose ids are stored with a new watermark (a saved scan position).

Destinations with a large backlog are skipped, so the cost does not grow with the size of any backlog.
"""

from collections import defaultdict
from typing import NamedTuple

from relay.database.connection.pool import Transaction
from relay.engine.vacuum import watermarks

#: The number of index entries read per query. A destination with this many entries in one index is excluded.
MAX_PER_DESTINATION = 2_000
#: A scan is abandoned after this many queries, which happens with about 50 large backlogs.
MAX_STEPS = 200


class FullScanResult(NamedTuple):
    """The ids of all unfinished jobs, except for customer endpoints and the destinations listed in `excluded`."""

    ids: list[int]
    excluded: list[str]


async def full_scan(transaction: Transaction) -> FullScanResult | None:
    """Returns the unfinished jobs for a new watermark, or None if too many destinations have a large backlog."""
    ids, excluded = defaultdict[str, set[int]](set), set[str]()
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
                excluded.add(last)
            ranges.append((part, last, last if is_large else ""))
        if not ranges:
            return _fit_to_limit(ids, excluded)
    return None


def _fit_to_limit(ids: dict[str, set[int]], excluded: set[str]) -> FullScanResult:
    """Excludes the largest destinations until the ids fill at most half of MAX_UNFINISHED, to allow for growth."""
    listed = list[int]()
    for name in sorted(ids.keys() - excluded, key=lambda name: (len(ids[name]), name)):
        if 2 * (len(listed) + len(ids[name])) <= watermarks.MAX_UNFINISHED:
            listed += ids[name]
        else:
            excluded.add(name)
    return FullScanResult(sorted(listed), sorted(excluded))
