"""Buffers the jobs that a replay's preview selects, so that most entities can be counted without reading them again."""

from array import array
from collections import Counter
from collections.abc import Sequence

from relay.database.row import Row
from relay.engine.resend.totals import EntityTotals

# A buffered job takes 24 bytes, and an entity about 250.
_MAX_JOBS, _MAX_ENTITIES = 500_000, 20_000


class SelectedJobs:
    """Adds batches of selected jobs to `totals`. Call `flush` after the last batch.

    An entity's jobs can span many batches, and `EntityTotals.add_complete` succeeds only once all of them are known.
    """

    def __init__(self, totals: EntityTotals) -> None:
        self._totals = totals
        self._batches: list[tuple[list[str], array[int], array[int]]] = []
        self._first_positions: dict[str, int] = {}
        self._jobs = Counter[str]()
        self._doubtful = set[str]()

    async def add(self, subtotals: Sequence[Row]) -> None:
        """Adds the result of one call of `preview_delivered`."""
        keys, ids, positions = list[str](), array("q"), array("q")
        for row in subtotals:
            keys += row.entity_keys or ()
            ids.extend(row.ids or ())
            positions.extend(row.positions or ())
            self._doubtful.update(row.doubtful_keys or ())
        for key, position in zip(keys, positions, strict=True):
            if position <= self._first_positions.get(key, position):
                self._first_positions[key] = position
        self._jobs.update(keys)
        shared = {key: key for key in self._jobs}
        self._batches.append(([shared[key] for key in keys], ids, positions))
        if len(self._jobs) >= _MAX_ENTITIES or self._jobs.total() >= _MAX_JOBS:
            await self.flush()

    async def flush(self) -> None:
        """Adds the buffered jobs to the totals."""
        await self._totals.add_complete(
            {key: (self._first_positions[key], jobs) for key, jobs in self._jobs.items() if key not in self._doubtful}
        )
        for batch in self._batches:
            await self._totals.add(zip(*batch, strict=True))
        for buffer in (self._batches, self._first_positions, self._jobs, self._doubtful):
            buffer.clear()
