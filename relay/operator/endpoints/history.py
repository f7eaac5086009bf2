"""Lists and shows the jobs of a tenant's endpoints, never those of configured destinations.

A job's `id` and a page's `cursor` come from the sequence of all jobs, like the header Relay-Sequence.
"""

from dataclasses import asdict, dataclass, field
from datetime import datetime, timedelta
from typing import Literal, cast, get_args

from relay.database.row import Row
from relay.endpoints.scope import TenantScope, check_text, parse_id_cursor
from relay.errors import InvalidFieldError, NotFoundError
from relay.model.delivery import MAX_ID
from relay.model.job_state import EarlierDelivery
from relay.operator.jobs.search.cursor import Cursor, Order, Position
from relay.operator.jobs.search.executor import Budget, Search
from relay.operator.jobs.search.facts import load_list_facts
from relay.operator.jobs.search.plan import Facts, IndexScan, plan, resume
from relay.operator.jobs.search.query import JobQuery
from relay.operator.jobs.selection import Selection
from relay.operator.jobs.single import MAX_DELIVERIES, text_or_base64
from relay.rules.backoff import retry_schedule_s

EndpointJobStatus = Literal["pending", "running", "blocked", "done", "dead", "discarded"]
STATUSES: tuple[EndpointJobStatus, ...] = get_args(EndpointJobStatus)
#: The maximum page size.
MAX_PAGE_SIZE = 200
#: The number of jobs that one page scans.
BATCH_SIZE = 5_000
# The same for scans that read one batch from each endpoint and merge them.
_MERGE_SIZE = 1_000
# The number of unfinished jobs that a page may sort. If there are more, it scans the tenant's jobs by id.
_SORT_SIZE = 10_000
_RESPONSE_BYTES = 4_096
_ID_DIGITS = len(str(MAX_ID))


@dataclass(frozen=True, slots=True)
class JobFilter:
    """Which jobs to list. None matches everything. `topic` may be a pattern.

    `since` and `until` bound the time of the insert. A timedelta counts back from the database's now().
    """

    endpoint: str | None = None
    topic: str | None = None
    entity_key: str | None = None
    status: str | None = None
    idempotency_key: str | None = None
    since: datetime | timedelta | None = None
    until: datetime | timedelta | None = None


@dataclass(frozen=True, slots=True)
class EndpointJob:
    """One event for one endpoint.

    A delivery has the HTTP status of its `answer`, and `duration_s`. `error` is that of the last failed attempt. A
    pending job is due at `due_at`. A job that `blocks` has failed and holds back the later jobs of its entity. A job
    has used `attempts` of `max_attempts`; a probe uses none, and a resend starts again at 0.
    """

    id: int
    endpoint: str
    topic: str
    entity_key: str | None
    idempotency_key: str
    status: EndpointJobStatus
    attempts: int
    max_attempts: int
    created_at: datetime
    due_at: datetime | None
    finished_at: datetime | None
    answer: int | None
    duration_s: float | None
    error: str | None
    discard_reason: str | None
    blocks: bool


@dataclass(frozen=True, slots=True)
class EndpointJobPage:
    """Jobs, newest first. `cursor` is null after the last page; an earlier page can be short or empty.

    With `until`, a job whose transaction was open for more than a minute can come on a later page than older jobs.

    The first page of an entity's jobs in any status has in `open_jobs` the unfinished and dead ones that only later
    pages will list, at most as many as a page has.
    """

    jobs: list[EndpointJob]
    cursor: str | None
    open_jobs: list[EndpointJob] = field(default_factory=list)


@dataclass(frozen=True, slots=True)
class EndpointAttempt:
    """A failed attempt. `response` is the start of the answer's body, as text."""

    attempt: int
    failed_at: datetime
    error_class: str
    status: int | None
    duration_s: float
    detail: str
    response: str


@dataclass(frozen=True, slots=True)
class EndpointJobDetails:
    """A job with its failed attempts and its newest 100 earlier deliveries, each oldest first.

    The body is in `payload` if it is UTF-8, else in base64. `schedule_s` has the shortest wait after each failed
    attempt but the last; jitter and a Retry-After lengthen it.
    """

    job: EndpointJob
    content_type: str
    payload: str | None
    payload_base64: str | None
    attempts: list[EndpointAttempt]
    earlier_deliveries: list[EarlierDelivery]
    schedule_s: list[float]


async def list_jobs(
    scope: TenantScope, wanted: JobFilter, *, limit: int = 50, cursor: str | None = None
) -> EndpointJobPage:
    """Returns at most `most` jobs, from the `cursor` of the previous page on. Raises InvalidFieldError."""
    check_text(**{name: value for name, value in asdict(wanted).items() if isinstance(value, str)})
    if wanted.status is not None and wanted.status not in STATUSES:
        raise InvalidFieldError("status", f"expected one of {', '.join(STATUSES)}")
    if not 1 <= limit <= MAX_PAGE_SIZE:
        raise InvalidFieldError("limit", f"expected 1 to {MAX_PAGE_SIZE}")
    query, after = await _query(scope, wanted), None if cursor is None else _parse_cursor(cursor)
    facts = await load_list_facts(scope.database, query, after)
    merges = query.status == "dead" or (query.only_open_jobs and wanted.entity_key is not None)
    budget = Budget(_MERGE_SIZE if merges else BATCH_SIZE, max_batches=1, sort_size=_SORT_SIZE)
    scans = plan(query, facts)
    search = Search(scope.database, resume(scans, after), budget)
    jobs = await find_jobs(scope, await search.take(limit))
    if search.cursor is None:
        return EndpointJobPage(jobs, None)
    last = search.cursor.position
    if search.cursor.scan != scans[0].name:
        # Only stragglers remain. These cursors have no scan name, so move the main scan to its end instead.
        return EndpointJobPage(jobs, _format_cursor(0, last.id))
    is_entity_history = cursor is None and wanted.entity_key is not None and wanted.status is None
    open_jobs = await _open_jobs(scope, query, facts, last, limit) if is_entity_history else []
    return EndpointJobPage(jobs, _format_cursor(last.id, facts.boundary_id), open_jobs)


async def find_job(scope: TenantScope, job_id: int) -> EndpointJob:
    """Returns one job. Raises NotFoundError."""
    return (await _row(scope, job_id)).into(EndpointJob)


async def find_jobs(scope: TenantScope, ids: list[int]) -> list[EndpointJob]:
    """Returns those of these jobs that the tenant has, newest first."""
    return [row.into(EndpointJob) for row in await _rows(scope, ids)]


async def show_job(scope: TenantScope, job_id: int) -> EndpointJobDetails:
    """Returns one job with its payload and what happened to it. Raises NotFoundError."""
    row = await _row(scope, job_id)
    bodies, failures, deliveries = await scope.database.transact(
        ("body", {"ids": [job_id]}),
        ("attempts", {"ids": [job_id], "response_bytes": _RESPONSE_BYTES}),
        ("deliveries", {"ids": [job_id], "most": MAX_DELIVERIES}),
    )
    if not bodies:
        raise _no_such_job()
    attempts = [each.into(EndpointAttempt, response=each.response.decode(errors="replace")) for each in failures]
    return EndpointJobDetails(
        row.into(EndpointJob),
        row.content_type,
        *text_or_base64(bodies[0].body),
        attempts=attempts,
        earlier_deliveries=[each.into(EarlierDelivery) for each in deliveries],
        schedule_s=retry_schedule_s(scope.policy.template.retry, row.max_attempts),
    )


async def resolve_time(scope: TenantScope, at: datetime | timedelta | None) -> datetime | None:
    """Returns an age as a time of the database's clock, and anything else as it is."""
    if not isinstance(at, timedelta):
        return at
    [[(now,)]] = await scope.database.transact(("now", {}))
    return cast("datetime", now) - at


async def _query(scope: TenantScope, wanted: JobFilter) -> JobQuery:
    selection = Selection(
        tenant=scope.tenant,
        destination=wanted.endpoint,
        topic=wanted.topic,
        entity_key=wanted.entity_key,
        idempotency_key=wanted.idempotency_key,
        since=await resolve_time(scope, wanted.since),
        until=await resolve_time(scope, wanted.until),
    )
    return JobQuery(selection, cast("EndpointJobStatus | None", wanted.status), sort="newest", tenant_view=True)


async def _open_jobs(
    scope: TenantScope, query: JobQuery, facts: Facts, after: Position, limit: int
) -> list[EndpointJob]:
    """Returns the entity's next unfinished jobs, and its dead letters among one batch of the tenant's."""
    ids = set[int]()
    for statement in ("scan_entity_lanes_by_id", "scan_endpoints_dead"):
        scan = IndexScan(query, Order.NEWEST, statement, facts.destinations, after=after)
        ids.update(await Search(scope.database, [scan], Budget(_MERGE_SIZE, max_batches=1)).take(limit))
    return await find_jobs(scope, sorted(ids, reverse=True)[:limit])


def _format_cursor(job_id: int, boundary_id: int | None) -> str:
    """Cursors in the tenant API contain only digits."""
    return str(job_id) if boundary_id is None else f"{job_id:0{_ID_DIGITS}}{boundary_id:0{_ID_DIGITS}}"


def _parse_cursor(text: str) -> Cursor:
    if len(text) != 2 * _ID_DIGITS:
        return Cursor(Position(parse_id_cursor(text, 0)))
    return Cursor(Position(parse_id_cursor(text[:_ID_DIGITS], 0)), boundary_id=parse_id_cursor(text[_ID_DIGITS:], 0))


async def _row(scope: TenantScope, job_id: int) -> Row:
    rows = await _rows(scope, [job_id] if 0 < job_id <= MAX_ID else [])
    if not rows:
        raise _no_such_job()
    return rows[0]


async def _rows(scope: TenantScope, ids: list[int]) -> list[Row]:
    which = {"tenant": scope.tenant, "ids": ids, "max_attempts": scope.policy.template.retry.max_attempts}
    [rows] = await scope.database.transact(("tenant_jobs_by_id", which)) if ids else [[]]
    return rows


def _no_such_job() -> NotFoundError:
    return NotFoundError("the tenant has no such job")
