"""Reorders the results of a search, which finds each lane's jobs by id, into the order of their positions."""

import heapq
from collections.abc import AsyncIterator
from itertools import batched

from relay.database.connection.pool import Database
from relay.operator.jobs.search.executor import Search


async def batches_in_delivery_order(database: Database, search: Search, batch_size: int) -> AsyncIterator[list[int]]:
    """Yields the ids that `search` finds, in batches of up to `batch_size`. A batch can be empty.

    A position is never below its job's id, so it is enough to hold back each moved job until the search has passed its
    position, or has ended.
    """
    held = list[tuple[int, int]]()
    async for ids in search.batches():
        moved = await database.fetch("moved_among", {"ids": ids}) if ids else []
        positions = {row.id: row.relay_sequence for row in moved}
        ready = list[int]()
        for job_id in ids:
            while held and held[0][0] < job_id:
                ready.append(heapq.heappop(held)[1])
            if job_id in positions:
                heapq.heappush(held, (positions[job_id], job_id))
            else:
                ready.append(job_id)
        if not search.can_continue:
            ready += [job_id for _, job_id in sorted(held)]
        for batch in batched(ready, batch_size, strict=False) if ready else [()]:
            yield list(batch)
