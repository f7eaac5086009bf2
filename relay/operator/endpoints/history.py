"""Lists and shows the jobs of a tenant's endpoints. Jobs of destinations in the configuration are never included.

Job ids and page cursors come from the id sequence that all tenants share, as does the Relay-Sequence header.
"""

from dataclasses import asdict, dataclass, field, replace
from datetime import datetime, timedelta
from typing import Literal, cast, get_args

from relay.database.row import Row
from relay.endpoints.scope import TenantScope, check_text, parse_id_cursor
from relay.errors import InvalidFieldError, NotFoundError
from relay.model.delivery import MAX_ID
from relay.model.job_state import EarlierDelivery
from relay.operator.jobs.search.cursor import Cursor, Order, Position
from relay.operator.jobs.search.delivery_order import in_delivery_order
from relay.operator.jobs.search.executor import Budget, Search
from relay.operator.jobs.search.facts import load_list_facts
from relay.operator.jobs.search.plan import Facts, IndexScan, plan, resume
from relay.operator.jobs.search.query import JobQuery
from relay.operator.jobs.selection import Selection
from relay.operator.jobs.sequence import find_moved_ids, missing_job_message
from relay.operator.jobs.single import MAX_DELIVERIES, text_or_base64
from relay.rules.backoff import retry_schedule_s

EndpointJobStatus = Literal["pending", "running", "blocked", "done", "dead", "discarded"]
STATUSES: tuple[EndpointJobStatus, ...] = get_args(EndpointJobStatus)
#: The maximum page size.
MAX_PAGE_SIZE = 200
#: The maximum number of jobs scanned for one page.
BATCH_SIZE = 5_000
# The batch size for scans that read one batch from each endpoint and merge the results.
_MERGE_SIZE = 1_000
# The maximum number of unfinished jobs sorted for one page. Beyond that, the tenant's jobs are scanned by id instead.
_SORT_SIZE = 10_000
_RESPONSE_BYTES = 4_096
_ID_DIGITS = len(str(MAX_ID))


@dataclass(frozen=True, slots=True)
class JobFilter:
    """Filters for a job listing. A field that is None matches every job. `topic` may be a pattern.

    `since` and `until` bound the job's insertion time. A timedelta is an age, relative to the database's now().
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
    """A job: the delivery of one event to one endpoint.

    For a delivered job, `answer` is the HTTP status and `duration_s` is the request's duration. `error` describes the
    last failed attempt. `due_at` is when a pending job is due. `blocks` is true if the job has failed and blocks the
    later jobs of its entity. `attempts` counts toward `max_attempts`; probes are not counted, and a resend resets the
    count to 0. `refused` is true for a delivered job whose last resend was rejected with 409, as a duplicate.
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
    refused: bool = False


@dataclass(frozen=True, slots=True)
class EndpointJobPage:
    """One page of jobs, newest first. `cursor` is null on the last page. Earlier pages can be short or empty.

    When filtering by `until`, a job whose transaction was open for more than a minute can appear after older jobs.

    When filtering by entity but not by status, the first page also fills `open_jobs`: a preview of the entity's
    unfinished and dead jobs from later pages, limited to the page size.
    """

    jobs: list[EndpointJob]
    cursor: str | None
    open_jobs: list[EndpointJob] = field(default_factory=list)


@dataclass(frozen=True, slots=True)
class EndpointAttempt:
    """A failed attempt. `response` is the beginning of the response body, as text."""

    attempt: int
    failed_at: datetime
    error_class: str
    status: int | None
    duration_s: float
    detail: str
    response: str


@dataclass(frozen=True, slots=True)
class EndpointJobDetails:
    """A job with its failed attempts and its 100 most recent earlier deliveries. Both lists are oldest first.

    The body is in `payload` if it is valid UTF-8, and otherwise in `payload_base64`. `schedule_s` lists the minimum
    delay before each retry; jitter or a Retry-After header can lengthen the delay.
    """

    job: EndpointJob
    content_type: str
    payload: str | None
    payload_base64: str | None
    attempts: list[EndpointAttempt]
    earlier_deliveries: list[EarlierDelivery]
    schedule_s: list[float]


async def list_jobs(
    scope: TenantScope, job_filter: JobFilter, *, limit: int = 50, cursor: str | None = None, retrying: bool = False
) -> EndpointJobPage:
    """Returns a page of up to `limit` jobs. `cursor` comes from the previous page. Raises InvalidFieldError.

    If `retrying` is true, only pending jobs that have failed are listed.
    """
    check_text(**{name: value for name, value in asdict(job_filter).items() if isinstance(value, str)})
    if job_filter.status is not None and job_filter.status not in STATUSES:
        raise InvalidFieldError("status", f"expected one of {', '.join(STATUSES)}")
    if not 1 <= limit <= MAX_PAGE_SIZE:
        raise InvalidFieldError("limit", f"expected 1 to {MAX_PAGE_SIZE}")
    query, after = await _build_query(scope, job_filter), None if cursor is None else _parse_cursor(cursor)
    query = replace(query, due="failed") if retrying else query
    facts = await load_list_facts(scope.database, query, after)
    is_merge_scan = query.status == "dead" or (query.only_open_jobs and job_filter.entity_key is not None)
    budget = Budget(_MERGE_SIZE if is_merge_scan else BATCH_SIZE, max_batches=1, sort_size=_SORT_SIZE)
    scans = await in_delivery_order(scope.database, plan(query, facts))
    search = Search(scope.database, resume(scans, after), budget)
    jobs = await find_jobs(scope, await search.take(limit), by_position=scans[0].by_position)
    if search.cursor is None:
        return EndpointJobPage(jobs, None)
    last = search.cursor.position
    if search.cursor.scan != scans[0].name:
        # The main scan is finished. Only the second scan remains, which finds jobs from long transactions. The tenant
        # API's cursor has no field for the scan, so encode this state as job id 0, where the main scan ends.
        return EndpointJobPage(jobs, _format_cursor(0, last.id))
    is_entity_history = cursor is None and job_filter.entity_key is not None and job_filter.status is None
    open_jobs = await _open_jobs(scope, query, facts, last, jobs, limit) if is_entity_history else []
    return EndpointJobPage(jobs, _format_cursor(last.id, facts.boundary_id), open_jobs)


async def find_job(scope: TenantScope, job_id: int) -> EndpointJob:
    """Returns one job. Raises NotFoundError."""
    return (await _fetch_row(scope, job_id)).into(EndpointJob)


async def find_jobs(scope: TenantScope, ids: list[int], *, by_position: bool = False) -> list[EndpointJob]:
    """Returns the jobs with these ids, newest first, omitting any that do not belong to the tenant.

    With `by_position`, the newest job is the last in delivery order, instead of the one with the highest id.
    """
    rows = await _fetch_rows(scope, ids)
    if by_position:
        rows = sorted(rows, key=lambda row: row.position, reverse=True)
    return [row.into(EndpointJob) for row in rows]


async def show_job(scope: TenantScope, job_id: int, *, with_responses: bool = True) -> EndpointJobDetails:
    """Returns a job with its payload, failed attempts and earlier deliveries. Raises NotFoundError."""
    row = await _fetch_row(scope, job_id)
    bodies, failures, deliveries = await scope.database.transact(
        ("body", {"ids": [job_id]}),
        ("attempts", {"ids": [job_id], "response_bytes": _RESPONSE_BYTES if with_responses else 0}),
        ("deliveries", {"ids": [job_id], "limit": MAX_DELIVERIES}),
    )
    if not bodies:
        raise _no_such_job()
    attempts = [
        failure.into(EndpointAttempt, response=failure.response.decode(errors="replace")) for failure in failures
    ]
    return EndpointJobDetails(
        row.into(EndpointJob),
        row.content_type,
        *text_or_base64(bodies[0].body),
        attempts=attempts,
        earlier_deliveries=[delivery.into(EarlierDelivery) for delivery in deliveries],
        schedule_s=retry_schedule_s(scope.policy.template.retry, row.max_attempts),
    )


async def resolve_time(scope: TenantScope, at: datetime | timedelta | None) -> datetime | None:
    """Converts an age (a timedelta) to a timestamp by the database's clock. Other values are returned unchanged."""
    if not isinstance(at, timedelta):
        return at
    [[(now,)]] = await scope.database.transact(("now", {}))
    return cast("datetime", now) - at


async def _build_query(scope: TenantScope, job_filter: JobFilter) -> JobQuery:
    selection = Selection(
        tenant=scope.tenant,
        destination=job_filter.endpoint,
        topic=job_filter.topic,
        entity_key=job_filter.entity_key,
        idempotency_key=job_filter.idempotency_key,
        since=await resolve_time(scope, job_filter.since),
        until=await resolve_time(scope, job_filter.until),
    )
    return JobQuery(selection, cast("EndpointJobStatus | None", job_filter.status), sort="newest", tenant_view=True)


async def _open_jobs(
    scope: TenantScope, query: JobQuery, facts: Facts, after: Position, listed: list[EndpointJob], limit: int
) -> list[EndpointJob]:
    """Returns the entity's unfinished and dead jobs past the cursor `after` that are not `listed`, newest first.

    Only one batch of the tenant's dead letters is scanned, so some of the entity's dead letters may be missed.
    """
    ids = set[int]()
    for statement in ("scan_entity_lanes_by_id", "scan_endpoints_dead"):
        scan = IndexScan(query, Order.NEWEST, statement, facts.destinations, after=after)
        ids.update(await Search(scope.database, [scan], Budget(_MERGE_SIZE, max_batches=1)).take(len(listed) + limit))
    unlisted = sorted(ids - {job.id for job in listed}, reverse=True)
    return await find_jobs(scope, unlisted[:limit], by_position=True)


def _format_cursor(job_id: int, boundary_id: int | None) -> str:
    """Encodes a page cursor. Cursors in the tenant API contain only digits, so two ids are zero-padded and joined."""
    return str(job_id) if boundary_id is None else f"{job_id:0{_ID_DIGITS}}{boundary_id:0{_ID_DIGITS}}"


def _parse_cursor(text: str) -> Cursor:
    if len(text) != 2 * _ID_DIGITS:
        return Cursor(Position(parse_id_cursor(text, 0)))
    return Cursor(Position(parse_id_cursor(text[:_ID_DIGITS], 0)), boundary_id=parse_id_cursor(text[_ID_DIGITS:], 0))


async def _fetch_row(scope: TenantScope, job_id: int) -> Row:
    if not 0 < job_id <= MAX_ID:
        raise _no_such_job()
    if rows := await _fetch_rows(scope, [job_id]):
        return rows[0]
    if moved := await _fetch_rows(scope, [*(await find_moved_ids(scope.database, [job_id])).values()]):
        raise NotFoundError(missing_job_message(job_id, moved[0].id))
    raise _no_such_job()


async def _fetch_rows(scope: TenantScope, ids: list[int]) -> list[Row]:
    parameters = {"tenant": scope.tenant, "ids": ids, "max_attempts": scope.policy.template.retry.max_attempts}
    [rows] = await scope.database.transact(("tenant_jobs_by_id", parameters)) if ids else [[]]
    return rows


def _no_such_job() -> NotFoundError:
    return NotFoundError("the tenant has no such job")
