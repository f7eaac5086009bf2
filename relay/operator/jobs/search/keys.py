"""Finds jobs by idempotency key.

The key is deliberately not indexed, because every status change would also write to that index. On PostgreSQL 18, with
200,000 jobs of 400 bytes inserted, claimed and settled, an index raised WAL per job from 1,287 to 1,639 bytes.
"""

from collections.abc import AsyncIterator
from dataclasses import replace
from functools import partial

from relay.database.connection.pool import Database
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
# The maximum number of candidate ids that one page passes to a statement, in case a producer reuses one key for every
# job. Later pages cover the remaining ids.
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
    """Lists the jobs with the query's idempotency key, searching recent and open (unfinished or dead) jobs first.

    Those jobs are listed in id order. If `to_end` is true, all open jobs are checked instead of one batch per status,
    and later pages continue through the older finished jobs, newest first.
    """
    read_page = partial(list_jobs, database, limit=limit, cursor=cursor, max_batches=max_batches)
    if has_tenant_index(query, await load_facts(database, query)):
        return await read_page(query)
    [likely], [history] = _plan_likely(query, Facts()), _plan_history(query, Facts())
    if cursor and cursor.scan == history.name:
        return await read_page(query, planner=_plan_history)

    by_key = JobQuery(Selection(idempotency_key=query.selection.idempotency_key))
    recent = Search(database, plan(by_key, Facts()), Budget(RECENT_JOBS, max_batches=1))
    ids = set(await recent.take(RECENT_JOBS))
    # The scan of older finished jobs covers the ids below `history_id`, where the scan of recent jobs ended. If recent
    # jobs are deleted between pages, that id drops, and both scans could miss some finished jobs. The cursor therefore
    # carries the highest value so far.
    history_id = max(recent.cursor.position.id if recent.cursor else 0, (cursor and cursor.boundary_id) or 0)
    if recent.cursor is not None:
        selection, _ = await resolve_range(database, query.selection)
        filtered = replace(query, selection=selection, payload=None)
        ids |= await _open_jobs(database, filtered, max_batches=None if to_end else 1)
    remaining = sorted(job_id for job_id in ids if cursor is None or job_id > cursor.position.id)
    candidates = remaining[:_MAX_LIKELY]
    page = await read_page(query.with_ids(candidates), planner=_plan_likely)

    next_cursor = None
    if page.cursor is not None:
        next_cursor = parse_cursor(page.cursor)._replace(boundary_id=history_id or None)
    elif len(remaining) > len(candidates):
        next_cursor = Cursor(Position(candidates[-1]), likely.name, history_id or None)
    elif history_id and to_end and not (query.only_open_jobs or query.due):
        next_cursor = Cursor(Position(history_id), history.name)
    complete = page.complete and not history_id and (next_cursor is None or len(page.jobs) == limit)
    return replace(page, cursor=next_cursor.encode() if next_cursor else None, complete=complete)


def _plan_likely(query: JobQuery, _facts: Facts) -> list[Scan]:
    return [IndexScan(query, Order.OLDEST, "scan_ids", part="likely")]


def _plan_history(query: JobQuery, _facts: Facts) -> list[Scan]:
    return [IndexScan(replace(query, status=query.status or "finished"), Order.NEWEST, "scan_all", part="history")]


async def find_ids_by_key(
    database: Database, key: str, progress: ProgressCallback, *, in_id_order: bool = False
) -> AsyncIterator[list[int]]:
    """Yields batches of the ids of all jobs with this idempotency key.

    Recent and open jobs come first, unless `in_id_order` is true. Late routing or a backfill can create a copy of a job
    with a much higher id, so the search cannot stop at the first match.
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
    """Returns the ids of matching unfinished or dead jobs, scanning up to `max_batches` batches per status.

    These jobs need a separate search, because a stuck job can be older than all finished jobs.
    """
    found = set[int]()
    for status in ("running", "pending", "blocked", "dead", "unrouted"):
        [scan] = status_scans(JobQuery(status=status), Facts())
        async for ids in Search(database, [replace(scan, query=query)], Budget(max_batches=max_batches)).batches():
            found.update(ids)
    return found
