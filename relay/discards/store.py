"""Finds waiting jobs that a rule discards, and discards them under the locks of `relay.engine.lanes.locking`.

Jobs are read and judged without a lock. Only lanes with a job to discard are locked, and only for the update.
"""

from collections import defaultdict
from collections.abc import AsyncIterator, Callable, Sequence
from itertools import groupby
from typing import NamedTuple

from relay.database.bisect import apply_skipping_locked
from relay.database.connection.pool import Database
from relay.discards.filtering import evaluate_filter
from relay.engine.lanes import locking as lanes
from relay.engine.settle.store import discard_parameters
from relay.model.delivery import Job
from relay.model.destination import Destination
from relay.model.discard import Discard, DiscardedJob, LaneJob
from relay.rules.matching.discard import lane_discards

# One transaction locks at most this many lanes, since their settles have to wait for it.
_LANES_PER_BATCH = 100


class LaneRead(NamedTuple):
    """A claimed job that is not sent yet, and the id from which the later jobs of its lane are still to be read."""

    job: Job
    from_id: int


class LaneReadResult(NamedTuple):
    """The result of a `LaneRead`: the claimed job's `discard`, if any. With a `from_id`, the lane is read further."""

    discard: Discard | None
    from_id: int | None


class DiscardStore:
    """Discards waiting jobs by the rules. `on_discarded` gets the jobs of each committed transaction."""

    def __init__(self, database: Database, *, on_discarded: Callable[[Sequence[DiscardedJob]], None]) -> None:
        self._database = database
        self._on_discarded = on_discarded

    async def look_ahead(
        self, destination: Destination, reads: Sequence[LaneRead], *, batch_size: int
    ) -> list[LaneReadResult]:
        """Reads `batch_size` later jobs in the lane of each claimed job, and discards those that need not be sent.

        The claimed jobs themselves are left to their settle.
        """
        parameters = {
            "destination": destination.name,
            "ids": [each.job.id for each in reads],
            "entity_keys": [each.job.entity_key for each in reads],
            "from_ids": [each.from_id for each in reads],
            "batch_size": batch_size,
        }
        [found] = await self._database.transact(("look_ahead", parameters))
        lane_jobs = [list[LaneJob]() for _ in reads]
        for ordinal, *columns in found:
            lane_jobs[ordinal - 1].append(LaneJob(*columns))
        decided = await self._decide(destination, lane_jobs)
        claimed = {each.job.id for each in reads}
        ended = await self.discard([each for each in decided.values() if each.id not in claimed])

        def seen(job: Job, from_id: int, lane: Sequence[LaneJob]) -> LaneReadResult:
            later = [each.id for each in lane if each.id != job.id]
            staying = [job_id for job_id in later if job_id not in decided]
            # The job that the claimed one has to be compared with may lie beyond those that were read.
            if len(later) == batch_size and len(staying) <= (1 if job.id in decided else 0):
                next_id = min(staying, default=later[-1])
                # Otherwise the next read would read the same jobs, which another session has locked.
                if next_id > from_id or not ended.isdisjoint(later):
                    return LaneReadResult(None, next_id)
            return LaneReadResult(decided.get(job.id), None)

        return [seen(*each, lane) for each, lane in zip(reads, lane_jobs, strict=True)]

    async def check_expiry(self, *, batch_size: int) -> bool:
        """Checks at most `batch_size` jobs whose `expires_at` has come, and discards those that wait.

        Returns whether there may be more.
        """
        [found] = await self._database.transact(("check_expiry", {"batch_size": batch_size}))
        await self.discard([Discard(r.job_id, r.destination, r.entity_key, "expired") for r in found if r.expired])
        return len(found) == batch_size

    async def scan(self, destination: Destination, *, batch_size: int) -> AsyncIterator[None]:
        """Applies `max_age_s` and `latest_only` to a destination's waiting jobs. Yields after each `batch_size` of them."""
        scan = {"destination": destination.name, "max_age_s": destination.max_age_s, "batch_size": batch_size}
        position: dict[str, object] = {"from_entity_key": "", "from_id": 0}
        while position:
            lane_scan = {**scan, **position, "latest_only": list(destination.latest_only)}
            [found] = await self._database.transact(("scan_lanes", lane_scan))
            jobs = [LaneJob(*columns) for *columns, _more in found]
            lane_jobs = [list(lane) for _, lane in groupby(jobs, key=lambda job: job.entity_key)]
            await self.discard(list((await self._decide(destination, lane_jobs)).values()))
            position = next(({"from_entity_key": row.entity_key, "from_id": row.id} for row in found if row.more), {})
            yield

        if destination.max_age_s is not None:
            position = {"after_priority": -1, "after_retry": False, "after_run_at": "-infinity", "after_id": 0}
        while position:
            [found] = await self._database.transact(("scan_unordered", {**scan, **position}))
            await self.discard([Discard(id_, destination.name, None, "expired") for row in found for id_ in row.ids])
            position = {name: getattr(row, name) for row in found if row.more for name in position}
            yield

    async def _decide(self, destination: Destination, lane_jobs: Sequence[Sequence[LaneJob]]) -> dict[int, Discard]:
        """Returns the discards in these lanes by id.

        The filter is evaluated first only for the jobs that would supersede others, which is one for a thousand
        versions. If it rejects one, it is evaluated for all the jobs that would be superseded, too.
        """
        evaluated, rejected = set[int](), set[int]()
        while True:
            decided = {each.id: each for lane in lane_jobs for each in lane_discards(lane, destination, rejected)}
            superseded = {each.id: each.superseded_by for each in decided.values() if each.superseded_by is not None}
            unknown = set(superseded.values()) - evaluated
            if destination.filter is None or not unknown:
                return decided
            if rejected:
                unknown |= {job_id for job_id, by in superseded.items() if by in unknown} - evaluated
            found = await evaluate_filter(self._database, destination.filter, sorted(unknown))
            evaluated |= unknown
            rejected |= {job_id for job_id, passes in found.items() if passes is False}

    async def discard(self, discards: Sequence[Discard]) -> set[int]:
        """Discards waiting jobs and advances their lanes. Returns their ids; locked jobs are left for a later call."""
        by_lane: defaultdict[tuple[str, str | None], list[Discard]] = defaultdict(list)
        for each in discards:
            by_lane[each.destination, each.entity_key].append(each)
        groups, ended = list(by_lane.values()), set[int]()
        for start in range(0, len(groups), _LANES_PER_BATCH):
            batch = [each for group in groups[start : start + _LANES_PER_BATCH] for each in group]
            ended.update(await apply_skipping_locked(batch, self._discard_some))
        return ended

    async def _discard_some(self, some: Sequence[Discard], *, wait_for_locks: bool) -> list[int]:
        touched = {(each.destination, each.entity_key) for each in some if each.entity_key is not None}
        async with lanes.lock(self._database, touched, wait_for_locks=wait_for_locks) as transaction:
            found = await transaction.fetch("discard_waiting", discard_parameters(sorted(some)))
        self._on_discarded([DiscardedJob(*row) for row in found])
        return [row.id for row in found]
