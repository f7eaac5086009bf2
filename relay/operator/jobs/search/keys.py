"""Finds jobs by idempotency key.

The key has no index on purpose, since every change of a job's status would write to it as well. Measured on PostgreSQL
18 with 200,000 jobs of 400 bytes, inserted, claimed and settled: 1,639 bytes of WAL per job instead of 1,287.
"""

from collections.abc import AsyncIterator
from dataclasses import replace
from functools import partial

from relay.database.connection.pool import Database
from relay.model.delivery import MAX_ID
from relay.operator.jobs.search.cursor import Cursor, Order, Position, parse_cursor
from relay.operator.jobs.search.executor import Budget, Search
from relay.operator.jobs.search.facts import load_facts
from relay.operator.jobs.search.listing import JobPage, list_jobs
from relay.operator.jobs.search.plan import Facts, IndexScan, Scan, has_tenant_index, plan, status_scans
from relay.operator.jobs.search.query import JobQuery
from relay.operator.jobs.selection import Selection, resolve_range
from relay.operator.progress import ProgressCallback, estimate_job_count

#: The number of recent jobs that `list_by_key` scans for its first page.
RECENT_JOBS = 2_000
# The number of ids that one page passes to a statement, even if a producer reuses one key for every job. The cursor
# continues with the remaining ids.
_MAX_LIKELY = RECENT_JOBS + 1_000


async def list_by_key(
    database: Database,
    query: JobQuery,
    *,
    limit: int,
    cursor: Cursor | None = None,
    max_batches: int | None = 1,
    to_end: bool = False,
) -> JobPage:
    """Lists the jobs with the query's idempotency key, starting with the likely ones: recent and open jobs, by id.

    With `to_end`, it checks every open job, and the cursor then leads through the older finished jobs, newest first.
    """
    read_page = partial(list_jobs, database, limit=limit, cursor=cursor, max_batches=max_batches)
    if has_tenant_index(query, await load_facts(database, query)):
        return await read_page(query)
    [likely], [history] = _plan_likely(query, Facts()), _plan_history(query, Facts())
    # 1.13.0 marked a position in the history with this boundary.
    if cursor and (cursor.scan == history.name or cursor.boundary_id == MAX_ID):
        return await read_page(query, planner=_plan_history)

    by_key = JobQuery(Selection(idempotency_key=query.selection.idempotency_key))
    recent = Search(database, plan(by_key, Facts()), Budget(RECENT_JOBS, max_batches=1))
    ids = set(await recent.take(RECENT_JOBS))
    # The history is everything below this id. Deleting recent jobs lowers it, which would hide finished jobs that the
    # cursor has already passed, so the cursor carries the highest value so far.
    history_id = max(recent.cursor.position.id if recent.cursor else 0, (cursor and cursor.boundary_id) or 0)
    if recent.cursor is not None:
        selection, _ = await resolve_range(database, query.selection)
        filtered = replace(query, selection=selection, payload=None)
        ids |= await _open_jobs(database, filtered, max_batches=None if to_end else 1)
    remaining = sorted(job_id for job_id in ids if cursor is None or job_id > cursor.position.id)
    candidates = remaining[:_MAX_LIKELY]
    page = await read_page(query.with_ids(candidates), planner=_plan_likely)

    following = None
    if page.cursor is not None:
        following = parse_cursor(page.cursor)._replace(boundary_id=history_id or None)
    elif len(remaining) > len(candidates):
        following = Cursor(Position(candidates[-1]), likely.name, history_id or None)
    elif history_id and to_end and not (query.only_open_jobs or query.due):
        following = Cursor(Position(history_id), history.name)
    complete = page.complete and not history_id and (following is None or len(page.jobs) == limit)
    return replace(page, cursor=following.encode() if following else None, complete=complete)


def _plan_likely(query: JobQuery, _facts: Facts) -> list[Scan]:
    return [IndexScan(query, Order.OLDEST, "scan_ids", part="likely")]


def _plan_history(query: JobQuery, _facts: Facts) -> list[Scan]:
    return [IndexScan(replace(query, status=query.status or "finished"), Order.NEWEST, "scan_all", part="history")]


async def find_ids_by_key(
    database: Database, key: str, progress: ProgressCallback, *, in_id_order: bool = False
) -> AsyncIterator[list[int]]:
    """Yields the ids of all jobs with this key as it finds them: recent and open jobs first, unless `in_id_order`.

    Late routing or a backfill can create a copy far from its original, so the search cannot end at the first match.
    """
    query = JobQuery(Selection(idempotency_key=key), sort="oldest" if in_id_order else "newest")
    search = Search(database, plan(query, Facts()), Budget(), progress, await estimate_job_count(database))
    batches = search.batches()
    first = set(await anext(batches))
    if search.can_continue and not in_id_order:
        first |= await _open_jobs(database, query, max_batches=1)
    yield sorted(first)
    async for ids in batches:
        yield sorted(set(ids) - first)


async def _open_jobs(database: Database, query: JobQuery, *, max_batches: int | None) -> set[int]:
    """Searches each index of open jobs with its own budget. A stuck job can be older than all finished jobs."""
    found = set[int]()
    for status in ("running", "pending", "blocked", "dead", "unrouted"):
        [scan] = status_scans(JobQuery(status=status), Facts())
        async for ids in Search(database, [replace(scan, query=query)], Budget(max_batches=max_batches)).batches():
            found.update(ids)
    return found
