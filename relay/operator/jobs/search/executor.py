"""Runs a plan with keyset pagination, within a budget."""

from collections import deque
from collections.abc import AsyncIterator, Iterable
from dataclasses import dataclass, field, replace

from relay.database.connection.pool import Database
from relay.database.row import Row
from relay.model.delivery import MAX_ID
from relay.operator.jobs.search.cursor import Batch, Cursor, Order, Position
from relay.operator.jobs.search.delivery_order import sort_by_position
from relay.operator.jobs.search.payloads import matching_payloads
from relay.operator.jobs.search.plan import IndexScan, Scan, SortScan
from relay.operator.jobs.search.query import DueFilter
from relay.operator.progress import ProgressCallback, no_progress

BATCH_SIZE = 5_000
MAX_UNSEARCHED_IDS = 100


@dataclass(frozen=True, slots=True)
class Budget:
    """Limits the work that a search may do. None means no limit."""

    #: The number of rows that one statement scans.
    batch_size: int = field(default_factory=lambda: BATCH_SIZE)
    max_batches: int | None = None
    max_payloads: int | None = None
    #: The batch size for reading the unsorted inputs of a SortScan, which must be read in full.
    sort_size: int = field(default_factory=lambda: BATCH_SIZE)


class Search:
    """Finds the ids of matching jobs, one batch at a time. It holds no locks or snapshots between statements.

    `progress` is called between batches, with `expected_rows` as the estimated total. Neither affects the search.
    """

    def __init__(
        self,
        database: Database,
        scans: Iterable[Scan],
        budget: Budget,
        progress: ProgressCallback = no_progress,
        expected_rows: int | None = None,
    ) -> None:
        self._database = database
        self._remaining = deque(scans)
        self._budget = budget
        self._progress = progress
        self._expected_rows = expected_rows
        self._batches = 0
        self._has_fallen_back = False
        self.payloads_examined = 0
        #: The number of examined jobs whose payload could not be searched, and the ids of the first ones.
        self.unsearched = 0
        self.unsearched_ids = list[int]()

    @property
    def cursor(self) -> Cursor | None:
        """Where the search continues, or None if every scan has ended."""
        return Cursor(self._remaining[0].start, self._remaining[0].name) if self._remaining else None

    @property
    def can_continue(self) -> bool:
        """Whether there are rows left to scan, and the budget allows another batch."""
        is_spent = self._batches == self._budget.max_batches or self.payloads_examined == self._budget.max_payloads
        return bool(self._remaining) and not is_spent

    async def batches(self) -> AsyncIterator[list[int]]:
        """Yields the matches of each batch, which can be empty, until the search cannot continue."""
        while self.can_continue:
            yield await self.next_batch(self._budget.batch_size)

    async def take(self, limit: int) -> list[int]:
        """Returns the next `limit` matches, or fewer if the search cannot continue."""
        ids = list[int]()
        while self.can_continue and len(ids) < limit:
            ids += await self.next_batch(limit - len(ids))
        return ids

    async def next_batch(self, limit: int) -> list[int]:
        """Scans one batch and returns up to `limit` matches.

        When a scan ends, the batch continues with the next scan. It does so even after reaching the limit, to avoid
        returning a cursor that leads to an empty page.
        """
        ids = list[int]()
        self._batches += 1
        while self._remaining:
            scan = self._remaining[0]
            batch = await self._read_and_filter_payloads(scan, limit - len(ids))
            ids += batch.ids
            if batch.after is not None:
                self._remaining[0] = replace(scan, after=batch.after)
                self._report_progress(scan)
                break
            self._remaining.popleft()
        return ids

    def _report_progress(self, scan: Scan) -> None:
        if scan.query.payload:
            self._progress("payloads examined", self.payloads_examined, None)
        else:
            self._progress("jobs examined", self._batches * self._budget.batch_size, self._expected_rows)

    async def _read_and_filter_payloads(self, scan: Scan, limit: int) -> Batch:
        """Reads one batch, then applies the payload filter.

        The filter is a separate statement, because a payload that PostgreSQL cannot parse would fail the whole scan.
        """
        if not scan.query.payload:
            return await self._read(scan, limit)
        candidates = self._budget.batch_size
        if self._budget.max_payloads is not None:
            candidates = min(candidates, self._budget.max_payloads - self.payloads_examined)
        while True:
            batch = await self._read(scan, candidates)
            ids, unsearched_ids = await matching_payloads(self._database, batch.ids, scan.query.payload)
            if len(ids) <= limit:
                self.payloads_examined += len(batch.ids)
                self.unsearched += len(unsearched_ids)
                self.unsearched_ids = (self.unsearched_ids + unsearched_ids)[:MAX_UNSEARCHED_IDS]
                return Batch(ids, batch.after)
            # There are more matches than `limit`. Rescan up to the first extra match, to get the cursor position at
            # which the page ends.
            candidates = batch.ids.index(ids[limit])

    async def _read(self, scan: Scan, limit: int) -> Batch:
        if scan.by_position:
            batch_size = self._budget.batch_size
            by_id = await self._read(replace(scan, by_position=False), batch_size)
            return await sort_by_position(self._database, scan, by_id, batch_size=batch_size, limit=limit)
        if isinstance(scan, IndexScan):
            return await self._read_index(scan, scan.start, limit)
        may_sort_all = scan.may_sort_all and self._budget.max_batches is None
        if scan.fallback is None or (self._has_fallen_back and may_sort_all):
            return await self._sort(scan, limit, max_batches=None)
        if not self._has_fallen_back:
            try:
                return await self._sort(scan, limit, max_batches=1)
            except _TooLargeToSortError:
                self._has_fallen_back = True
        return await self._read_index(scan.fallback, scan.start, limit)

    async def _read_index(self, scan: IndexScan, after: Position, limit: int) -> Batch:
        [row] = await self._database.fetch(scan.statement, scan_parameters(scan, after, self._budget.batch_size, limit))
        if not row.has_more:
            return Batch(row.ids, None)
        if row.id is None:  # the limit is 0, and the batch contains a match
            return Batch([], after)
        return Batch(row.ids, _skip_ahead(row, scan.query.due) if scan.order is Order.CLAIM else row.into(Position))

    async def _sort(self, scan: SortScan, limit: int, max_batches: int | None) -> Batch:
        if scan.order is not Order.CLAIM:
            return await self._sort_by_id(scan, limit, max_batches)
        # Destinations sort by the database's collation, so PostgreSQL has to do this sort.
        ids = [
            job_id
            for source in scan.inputs
            async for batch_ids in self._read_all(source, max_batches)
            for job_id in batch_ids
        ]
        by_ids = IndexScan(scan.query.with_ids(ids), Order.CLAIM, "scan_ids_in_claim_order")
        return await self._read_index(by_ids, scan.start, limit)

    async def _sort_by_id(self, scan: SortScan, limit: int, max_batches: int | None) -> Batch:
        direction = -1 if scan.order is Order.NEWEST else 1

        def rank(job_id: int) -> int:
            return direction * job_id

        def next_ids(ids: list[int]) -> list[int]:
            return sorted({job_id for job_id in ids if rank(job_id) > rank(scan.start.id)}, key=rank)[: limit + 1]

        # Each scan in `scan.inputs` may stop at a different job id. The merged result is complete only up to the first
        # of those ids in sort order, or up to the id at which `limit` is reached.
        ids, stops = list[int](), list[int]()
        for source in scan.inputs:
            if source.order is scan.order:
                batch = await self._read_index(source, scan.start, limit)
                ids = next_ids(ids + batch.ids)
                stops += [batch.after.id] if batch.after else []
            else:
                async for batch_ids in self._read_all(source, max_batches):
                    ids = next_ids(ids + batch_ids)
        if len(ids) > limit:
            stops.append(ids[limit - 1] if limit else scan.start.id)
        if not stops:
            return Batch(ids, None)
        stop = min(stops, key=rank)
        return Batch([job_id for job_id in ids if rank(job_id) <= rank(stop)], Position(stop))

    async def _read_all(self, scan: IndexScan, max_batches: int | None) -> AsyncIterator[list[int]]:
        """Yields all matches of `scan`, for sorting. Raises _TooLargeToSortError if `max_batches` is not enough."""
        scan = replace(scan, query=replace(scan.query, payload=None))  # payloads are filtered after sorting
        search = Search(self._database, [scan], Budget(self._budget.sort_size, max_batches), self._progress)
        async for ids in search.batches():
            yield ids
        if search.cursor is not None:
            raise _TooLargeToSortError


class _TooLargeToSortError(Exception):
    """An input of a SortScan has more rows than the budget allows."""


def scan_parameters(scan: IndexScan, after: Position, batch_size: int, limit: int) -> dict[str, object]:
    """Returns the parameters for one batch of a scan's statement."""
    return {
        **scan.query.parameters,
        **after.parameters,
        "descending": scan.order is Order.NEWEST,
        "destinations": list(scan.destinations),
        "batch_size": batch_size,
        "limit": limit,
    }


def _skip_ahead(last: Row, due: DueFilter | None) -> Position:
    """Returns where a scan of the job_due index continues, skipping jobs that cannot match the `due` filter.

    First attempts and retries form separate ranges, each sorted by `run_at`. A search for a few retries or scheduled
    jobs can therefore jump over a large backlog.
    """
    position = last.into(Position)
    is_wrong_range = due in {"scheduled", "untried"} if last.retry else due in {"failed", "retrying", "early"}
    if is_wrong_range or (due in {"early", "untried"} and not last.is_due):
        return position._replace(run_at="infinity", id=MAX_ID)
    if last.is_due and due in {"later", "retrying", "scheduled"}:
        return position._replace(run_at=last.now, id=MAX_ID)
    return position
