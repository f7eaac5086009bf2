"""Lists jobs page by page, and counts them by status."""

from collections.abc import Callable
from dataclasses import dataclass, field, replace
from datetime import datetime

from relay.database.connection.pool import Database
from relay.endpoints.labels import add_endpoint_labels
from relay.model.delivery import JobStatus
from relay.model.discard import DiscardReason
from relay.model.endpoints import EndpointLabel
from relay.operator.jobs.search.cursor import Cursor, Order
from relay.operator.jobs.search.delivery_order import in_delivery_order
from relay.operator.jobs.search.executor import Budget, Search
from relay.operator.jobs.search.facts import load_facts, load_list_facts
from relay.operator.jobs.search.plan import (
    Facts,
    Scan,
    SortScan,
    dead_scan,
    entity_unfinished_scans,
    has_entity_index,
    has_tenant_index,
    plan,
    resume,
)
from relay.operator.jobs.search.query import STATUSES, WAITING, JobQuery
from relay.operator.jobs.selection import Selection, resolve_range
from relay.operator.progress import ProgressCallback, estimate_job_count, no_progress
from relay.text.counts import pluralize
from relay.text.times import TimeRange

BATCH_SIZE = 10_000
# The batch size for expensive scans: an error filter reads each job's last attempt, and a tenant's jobs are scattered
# on disk.
SMALL_BATCH_SIZE = 2_500
PAYLOAD_BATCH_SIZE = 1_000
# The number of jobs that a count scans per status.
COUNT_CAP = 500
# The maximum number of batches that the dashboard scans to find an entity's dead letters.
DEAD_BATCHES = 2
#: The maximum length of `JobPage.open_jobs`.
MAX_OPEN_JOBS = 100
_NEWEST_BATCHES = 100
_MAX_NAMED_IDS = 10


@dataclass(frozen=True, slots=True)
class ListedJob:
    """A job in a list.

    `sequence` is the job's `Relay-Sequence`. `error` is the error of the last failed attempt, and `discard_reason` is
    the rule that discarded the job. `endpoint` is None unless the destination is an endpoint that still exists.
    """

    id: int
    sequence: int
    destination: str | None
    topic: str
    entity_key: str | None
    idempotency_key: str
    status: JobStatus
    attempts: int
    created_at: datetime
    run_at: datetime
    finished_at: datetime | None
    error: str | None
    discard_reason: DiscardReason | None
    superseded_by: int | None
    tenant: str | None
    endpoint: EndpointLabel | None = None
    first_delivered_at: datetime | None = None


@dataclass(frozen=True, slots=True)
class JobPage:
    """One page of the selected jobs. `cursor` points to the next page, and is None on the last page.

    If `complete` is false, the search stopped early to limit its cost, and the next page continues it. `payloads` is
    the number of payloads examined. `unsearched` of them could not be searched and may match, such as binary bodies;
    `unsearched_ids` lists the first 100. `range` is None unless `since` or `until` was given.

    When an entity's jobs are listed without a status filter, the first page also has `open_jobs`: up to 100 unfinished
    or dead jobs that would otherwise appear only on later pages, newest first.
    """

    jobs: list[ListedJob]
    complete: bool
    cursor: str | None
    payloads: int = 0
    range: TimeRange | None = None
    open_jobs: list[ListedJob] = field(default_factory=list)
    unsearched: int = 0
    unsearched_ids: list[int] = field(default_factory=list)

    @property
    def unsearched_notice(self) -> str | None:
        """The message that names the jobs whose payload could not be searched, if any."""
        if not self.unsearched:
            return None
        ids = ", ".join(map(str, self.unsearched_ids[:_MAX_NAMED_IDS]))
        more = f" and {self.unsearched - _MAX_NAMED_IDS:,} more" if self.unsearched > _MAX_NAMED_IDS else ""
        return (
            f"{pluralize(self.unsearched, 'job')} could not be searched and may match (a binary body, or JSON on "
            f"which PostgreSQL cannot evaluate the path): {ids}{more}"
        )


@dataclass(frozen=True, slots=True)
class JobCount:
    """The number of matching jobs found. If `more` is true, the search stopped early and `jobs` is a lower bound."""

    jobs: int
    more: bool


async def list_jobs(
    database: Database,
    query: JobQuery,
    *,
    limit: int,
    cursor: Cursor | None = None,
    max_batches: int | None = 1,
    planner: Callable[[JobQuery, Facts], list[Scan]] | None = None,
    progress: ProgressCallback = no_progress,
    on_partial_page: Callable[[JobPage], None] = lambda _: None,
) -> JobPage:
    """Returns up to `limit` jobs after the cursor. With `max_batches=None`, it searches until the page is full.

    `on_partial_page` receives the result so far between batches, for callers that may cancel the search. Raises
    ValueError for an invalid payload path, or a cursor from a different list.
    """
    selection, time_range = await resolve_range(database, query.selection)
    query = replace(query, selection=selection)
    facts = await load_list_facts(database, query, cursor)
    scans = planner(query, facts) if planner else await in_delivery_order(database, plan(query, facts))
    is_narrowed = cursor or time_range or query.only_open_jobs or has_tenant_index(query, facts)
    expected_rows = None if is_narrowed else await estimate_job_count(database)
    search = Search(database, resume(scans, cursor), _budget(query, facts, max_batches), progress, expected_rows)
    jobs = list[ListedJob]()
    while True:
        ids = await search.next_batch(limit - len(jobs))
        batch = await _load_listed_jobs(database, query, ids)
        if scans[-1].part == "stragglers":  # that scan runs in the opposite direction, so re-sort its jobs
            batch.sort(
                key=lambda job: job.sequence if scans[0].by_position else job.id, reverse=scans[0].order is Order.NEWEST
            )
        jobs = jobs + batch
        next_cursor = search.cursor._replace(boundary_id=facts.boundary_id).encode() if search.cursor else None
        complete = len(jobs) == limit or next_cursor is None
        page = JobPage(
            jobs,
            complete,
            next_cursor,
            search.payloads_examined,
            time_range,
            unsearched=search.unsearched,
            unsearched_ids=search.unsearched_ids,
        )
        if complete or not search.can_continue:
            return page
        on_partial_page(page)


def _budget(query: JobQuery, facts: Facts, max_batches: int | None) -> Budget:
    is_costly = query.selection.error or query.selection.exact_error or has_tenant_index(query, facts)
    batch_size = SMALL_BATCH_SIZE if is_costly else BATCH_SIZE
    if not query.payload:
        return Budget(batch_size, max_batches)
    if max_batches is None:
        return Budget(PAYLOAD_BATCH_SIZE)
    # Scan as many rows as any other list, but in batches that are small enough to examine every payload.
    smaller_batches = max_batches * max(1, batch_size // PAYLOAD_BATCH_SIZE)
    return Budget(PAYLOAD_BATCH_SIZE, smaller_batches, max_payloads=max_batches * PAYLOAD_BATCH_SIZE)


async def _load_listed_jobs(database: Database, query: JobQuery, ids: list[int]) -> list[ListedJob]:
    """Returns the jobs in the given order, except for any that have stopped matching since the scan."""
    rows = await database.fetch("listed_jobs", query.with_ids(ids).parameters) if ids else []
    return await add_endpoint_labels(database, [row.into(ListedJob) for row in rows])


async def add_open_jobs(database: Database, selection: Selection, page: JobPage, *, to_end: bool = False) -> JobPage:
    """Adds `open_jobs` to the first page of an entity's jobs, so that newer jobs cannot hide a stuck one.

    The search for dead letters stops after DEAD_BATCHES, unless `to_end` is set.
    """
    selection, _ = await resolve_range(database, selection)
    query, facts = JobQuery(selection), await load_facts(database, JobQuery(selection, WAITING))
    limit = len(page.jobs) + MAX_OPEN_JOBS
    unfinished = SortScan(query, Order.NEWEST, tuple(entity_unfinished_scans(query, Order.NEWEST, facts)))
    ids = await Search(database, [unfinished], Budget(BATCH_SIZE, max_batches=1)).take(limit)
    dead = Search(database, [dead_scan(query, facts)], Budget(max_batches=None if to_end else DEAD_BATCHES))
    async for dead_ids in dead.batches():
        ids = sorted({*ids, *dead_ids}, reverse=True)[:limit]
    listed = {job.id for job in page.jobs}
    unlisted = [job_id for job_id in ids if job_id not in listed]
    open_jobs = await _load_listed_jobs(database, query, unlisted[:MAX_OPEN_JOBS])
    return replace(page, open_jobs=sorted(open_jobs, key=lambda job: job.sequence, reverse=True))


async def count_jobs(database: Database, selection: Selection) -> dict[str, JobCount]:
    """Counts the selected jobs per status, and for the `due` filters `untried`, `failed` and `scheduled`.

    Each count stops at COUNT_CAP.
    """
    selection, _ = await resolve_range(database, selection)
    # Load the facts for `plan` only once. The facts for this query are sufficient for every count below.
    facts = await load_list_facts(database, JobQuery(selection, WAITING, sort="newest"))

    async def count(query: JobQuery) -> JobCount:
        budget = Budget(COUNT_CAP, max_batches=1)
        if has_entity_index(query, facts):
            query = replace(query, sort="newest")  # in this order, only the entity's own jobs are scanned
        elif selection.entity_key is not None and query.status == "dead":
            budget = Budget(max_batches=DEAD_BATCHES)
        search = Search(database, plan(query, facts), budget)
        return JobCount(len(await search.take(COUNT_CAP)), more=search.cursor is not None)

    counts: dict[str, JobCount] = {status: await count(JobQuery(selection, status)) for status in STATUSES}
    pending, blocked = counts["pending"], counts["blocked"]
    counts[WAITING] = JobCount(pending.jobs + blocked.jobs, pending.more or blocked.more)
    for due in ("untried", "failed", "scheduled"):
        counts[due] = await count(JobQuery(selection, "pending", due)) if pending.jobs else pending
    return counts


async def newest_ids(database: Database, selection: Selection, *, limit: int) -> list[int]:
    """Returns the ids of the newest selected jobs in any status. It scans at most a million jobs."""
    page = await list_jobs(database, JobQuery(selection), limit=limit, max_batches=_NEWEST_BATCHES)
    return [job.id for job in page.jobs]
