"""Counts the jobs that a resend would send and skip, for the previews of replays and of endpoints' resends."""

from collections import defaultdict
from collections.abc import Iterable, Mapping
from datetime import datetime
from itertools import batched

from relay.database.connection.pool import Database
from relay.database.row import Row
from relay.engine.resend import store
from relay.text.times import EARLIEST

# The number of entities whose later jobs one statement counts or plans.
_COUNT_BATCH_SIZE, _PLAN_BATCH_SIZE = 1_000, 200
# The number of entities that show whether the check in `add_complete` pays off.
_SAMPLE_SIZE = 100


class EntityTotals:
    """Adds up the plans of the selected jobs that have an entity key. An entity's jobs can span several batches."""

    def __init__(self, database: Database, destination: str) -> None:
        self._database = database
        self._destination = destination
        # For each entity, the position of the first job that is sent, and the number of jobs that are sent.
        self._sent: dict[str, tuple[int, int]] = {}
        self.skipped = 0
        #: The topics and the latest times of the jobs that are sent, except the jobs that `add_complete` counts.
        self.topics: set[str] = set()
        self.last_created_at: datetime = EARLIEST
        self.last_finished_at: datetime = EARLIEST

    @property
    def jobs(self) -> int:
        """The number of jobs that would be sent, including later jobs."""
        return sum(jobs for _, jobs in self._sent.values())

    async def add(self, selected: Iterable[tuple[str, int, int]]) -> None:
        """Adds (entity key, job id, position) tuples of delivered jobs whose topics the destination subscribes to."""
        uncounted = defaultdict[str, dict[int, int]](dict)
        for key, job_id, position in selected:
            if key not in self._sent or position < self._sent[key][0]:
                uncounted[key][position] = job_id
        for keys in batched(list(uncounted), _COUNT_BATCH_SIZE, strict=False):
            for row in await self._count({key: min(uncounted[key]) for key in keys}):
                self._record(row)
                del uncounted[row.entity_key]
        # Each remaining entity has a job that cannot be resent.
        for entities in batched(uncounted.values(), _PLAN_BATCH_SIZE, strict=False):
            for plan in await store.plan(self._database, [job_id for ids in entities for job_id in ids.values()]):
                self.skipped += plan.skipped
                self._record(plan)

    async def add_complete(self, selected: Mapping[str, tuple[int, int]]) -> None:
        """Counts the entities that have no later jobs than the selected ones, so that `add` need not read their jobs.

        `selected` contains the first position and the number of each entity's selected jobs. None of these jobs may
        have been resent or erased.
        """
        uncounted = [key for key in selected if key not in self._sent]
        if not uncounted:
            return
        await store.require_indexes(self._database)
        sample, rest = uncounted[:_SAMPLE_SIZE], uncounted[_SAMPLE_SIZE:]
        for keys in (sample, *batched(rest, _COUNT_BATCH_SIZE, strict=False)):
            positions, jobs = map(list, zip(*(selected[key] for key in keys), strict=True))
            entities = {"entity_keys": list(keys), "positions": positions, "jobs": jobs}
            complete = await self._database.fetch("resend_complete", {"destination": self._destination, **entities})
            self._sent.update((key, selected[key]) for (key,) in complete)
            # The check would cost more than it saves.
            if len(complete) < len(keys) / 2:
                return

    async def _count(self, first_positions: Mapping[str, int]) -> list[Row]:
        await store.require_indexes(self._database)
        entities = {"entity_keys": list(first_positions), "positions": list(first_positions.values())}
        return await self._database.fetch("resend_totals", {"destination": self._destination, **entities})

    def _record(self, plan: store.EntityPlan | Row) -> None:
        if plan.entity_key and plan.first_sent_position and plan.last_created_at and plan.last_finished_at:
            self._sent[plan.entity_key] = (plan.first_sent_position, plan.jobs)
            self.topics.update(plan.topics)
            self.last_created_at = max(self.last_created_at, plan.last_created_at)
            self.last_finished_at = max(self.last_finished_at, plan.last_finished_at)
