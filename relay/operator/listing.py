"""Lists jobs in any status, page by page. The cost of a page does not depend on the number of jobs."""

import base64
import json
import re
from dataclasses import dataclass
from datetime import datetime, timedelta

from relay.database.connection.pool import Database
from relay.database.statements import Parameters
from relay.model.delivery import LARGEST_ID, JobStatus
from relay.model.discard import DiscardReason
from relay.operator.jobs import MOST, REACH
from relay.operator.payloads import matching_payloads
from relay.operator.selection import IndexPosition, Selection
from relay.rules.times import EARLIEST, LATEST, TimeRange

# The statuses of outbox.job, and the index that finds their jobs. Jobs in the others are found by id.
STATUSES = {
    "pending": "due",
    "running": "running",
    "blocked": "lanes",
    "done": "newest",
    "dead": "dead",
    "discarded": "newest",
    "unrouted": "unrouted",
}
SORTS = ("newest", "oldest")
# How many jobs one page scans. A filter by error reads the last attempt of each.
WIDTH = 10_000
_WIDTH_WITH_ERRORS = 2_500
# How many jobs are scanned to count those of one status.
COUNTED = 500
# How many payloads one page examines.
PAYLOADS = 1_000
# Ids are nearly in the order of the inserts; see id_at.sql.
_SLACK = timedelta(minutes=1)
# The first year that PostgreSQL cannot store in full.
_END = 294_276


@dataclass(frozen=True, slots=True)
class ListedJob:
    """A job in a list. `error` is that of its last failed attempt, `discard_reason` the rule that ended it."""

    id: int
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


@dataclass(frozen=True, slots=True)
class JobPage:
    """Some of the selected jobs. `cursor` is the start of the next page, None after the last one.

    If the page is not `complete`, the search stopped early to bound its cost, and the next page continues it.
    `payloads` counts those that were examined. `range` is None without `since` and `until`.
    """

    jobs: list[ListedJob]
    complete: bool
    cursor: str | None
    payloads: int = 0
    range: TimeRange | None = None


@dataclass(frozen=True, slots=True)
class JobCount:
    """How many selected jobs were found. With `more`, the search stopped early and there may be others."""

    jobs: int
    more: bool


async def list_jobs(
    database: Database,
    selection: Selection,
    *,
    most: int,
    status: str | None = None,
    due: bool | None = None,
    key: str | None = None,
    payload: str | None = None,
    sort: str | None = None,
    after: IndexPosition | None = None,
    reach: int = REACH,
) -> JobPage:
    """Returns at most `most` of the selected jobs after a position.

    Without `sort`, jobs come in the order of the index for their status: pending ones as they are claimed, finished
    ones newest first, the others by destination. `key` is an idempotency key; finished jobs are found by it only among
    the newest `reach`. `payload` is a JSON path; one page examines at most PAYLOADS payloads of the other matches.
    Raises ValueError if it is invalid. `due` selects the pending jobs whose time has come, or has not.
    """
    [[(now,)]] = await database.transact(("now", {}))
    ids, found_all = None, True
    if key is not None:
        [[(ids, found_all)]] = await database.transact(("find", {"key": key, "cap": reach, "most": MOST}))
    scan = {
        **await _scan(database, selection, now, status=status, ids=ids, sort=sort, after=after),
        "due": due,
        "most": PAYLOADS if payload else most,
        "width": _WIDTH_WITH_ERRORS if selection.error else WIDTH,
    }
    [rows] = await database.transact(("jobs", scan))
    candidates = [row.id for row in rows if row.matches]
    accepted = await matching_payloads(database, candidates, payload) if payload else set(candidates)
    examined, jobs, last, more = 0, list[ListedJob](), None, False
    for row in rows:
        if len(jobs) == most or examined == PAYLOADS:
            more = True
            break
        last, more = IndexPosition.of(row), row.more
        examined += row.matches
        if row.matches and row.id in accepted:
            jobs.append(row.into(ListedJob))
    complete = found_all and (len(jobs) == most or not more)
    cursor = _cursor(last) if last and more else None
    return JobPage(jobs, complete, cursor, examined if payload else 0, selection.time_range(now))


async def count_jobs(database: Database, selection: Selection) -> dict[str, JobCount]:
    """Counts the selected jobs of each status among the first COUNTED that `list_jobs` would scan for it."""
    [[(now,)]] = await database.transact(("now", {}))
    limits = {"counting": True, "most": COUNTED, "width": COUNTED}
    scans = [await _scan(database, selection, now, status=status) for status in STATUSES]
    results = await database.transact(*(("jobs", {**scan, **limits}) for scan in scans))
    return {
        status: JobCount(sum(row.matches for row in rows), any(row.more for row in rows))
        for status, rows in zip(STATUSES, results, strict=True)
    }


async def _scan(
    database: Database,
    selection: Selection,
    now: datetime,
    *,
    status: str | None,
    ids: list[int] | None = None,
    sort: str | None = None,
    after: IndexPosition | None = None,
) -> Parameters:
    """Returns the parameters of jobs.sql, except for its limits. `ids` replace those of the selection."""
    since, until = selection.bounds(now)
    walk = sort or STATUSES.get(status or "", "newest")
    if not sort and status in {"pending", "blocked", "running"} and selection.destination and selection.entity_key:
        walk = "lanes"
    if ids is not None or selection.ids:
        walk = "ids"
    return {
        **selection.filters,
        "since": since,
        "until": until,
        "error": selection.error,
        "status": status,
        "due": None,
        "by_end": False,
        "counting": False,
        "walk": walk,
        "ids": list(selection.ids) if ids is None else ids,
        **(after or await _start(database, selection, walk, since, until))._asdict(),
    }


async def _start(
    database: Database, selection: Selection, walk: str, since: datetime | None, until: datetime | None
) -> IndexPosition:
    """Returns the position before the first job that can match."""
    at = {
        "newest": until and min(until, LATEST - _SLACK) + _SLACK,
        "oldest": since and max(since, EARLIEST + _SLACK) - _SLACK,
    }.get(walk)
    if at is not None:
        [[(job_id,)]] = await database.transact(("id_at", {"at": at}))
        return IndexPosition(job_id if walk == "newest" else job_id - 1, "", "")
    entity_key = selection.entity_key if walk == "lanes" and selection.destination else None
    return IndexPosition(LARGEST_ID if walk == "newest" else 0, selection.destination or "", entity_key or "")


def _cursor(position: IndexPosition) -> str:
    return base64.urlsafe_b64encode(json.dumps(position).encode()).decode().rstrip("=")


def parse_cursor(cursor: str) -> IndexPosition:
    """Returns the position that a page has as its `cursor`. Raises ValueError for any other text."""
    try:
        values = json.loads(base64.urlsafe_b64decode(cursor + "=" * (-len(cursor) % 4)))
        job_id, destination, entity_key, priority, retry, run_at = values
        names = (destination or "", entity_key or "")
        # PostgreSQL stores years that Python cannot represent.
        if year := re.match(r"\d{4,6}(?=-\d\d-\d\d \d\d:)", run_at):
            datetime.fromisoformat("2000" + run_at[year.end() :])
        text_is_valid = year and int(year[0]) < _END and b"\0" not in "".join(names).encode()
        if text_is_valid and 0 <= job_id <= LARGEST_ID and 0 <= priority <= 3:
            return IndexPosition(int(job_id), *names, int(priority), bool(retry), run_at)
    except (ValueError, TypeError, AttributeError, RecursionError):
        pass
    raise ValueError("this is not the cursor of a page")
