"""Finds, explains and cancels single jobs."""

import base64
import codecs
from collections.abc import AsyncIterator, Mapping, Sequence
from dataclasses import dataclass, field, replace

from relay.database.connection.errors import CONFLICT_ERRORS, raise_if_audit_id_used
from relay.database.connection.pool import Database
from relay.database.row import Row
from relay.endpoints.explanation import EndpointCondition
from relay.endpoints.rows import fetch_endpoint_rows
from relay.engine.lanes import locking as lanes
from relay.errors import RelayError
from relay.model.delivery import CANCELLABLE, MAX_ID, JobStatus
from relay.model.destination import Destination
from relay.model.endpoints import PREFIX, is_endpoint
from relay.model.job_state import DisabledEndpoint, EarlierDelivery, FailedAttempt, Holder, JobState, LastOperation
from relay.multidb.sleep_status import fallback_condition, sleep_status
from relay.operator.jobs.explanation import explain_endpoint_job, explain_job
from relay.operator.jobs.request import Content, JobRequest, preview_request
from relay.operator.jobs.search.keys import find_ids_by_key
from relay.operator.jobs.sequence import describe_missing_jobs, resolve_job_id
from relay.operator.jobs.timeline import Moment, build_timeline
from relay.operator.progress import ProgressCallback, no_progress
from relay.operator.status.audit_log import Operation
from relay.operator.timeline.loader import add_stories
from relay.replay.backfills import backfilling_destinations
from relay.rules.diagnosis.destination_condition import summarize
from relay.text.messages import format_message

# The number of jobs whose details are loaded together when many jobs share an idempotency key.
_DETAILS_BATCH_SIZE = 20
_AHEAD_CAP = 10_000
_RESPONSE_BYTES = 4_096
# The maximum number of audit log entries shown for one job. The newest entries are shown.
_MAX_OPERATIONS = 100
#: The maximum number of earlier deliveries shown for a job that was resent.
MAX_DELIVERIES = 100


@dataclass(frozen=True, slots=True)
class JobDetails:
    """A job, an explanation of its status (`why`), and its timeline. `content` is None unless requested.

    `request` previews the job's HTTP request. It is None unless the destination has a `requests` setting in this
    configuration.
    """

    why: str
    job: JobState
    timeline: list[Moment]
    content: Content | None = None
    request: JobRequest | None = field(default=None, kw_only=True)


@dataclass(frozen=True, slots=True)
class Cancelled:
    """A canceled job. `was` is its status before the cancellation."""

    id: int
    destination: str | None
    entity_key: str | None
    was: JobStatus


class Jobs:
    """Finds, explains and cancels jobs. Cancellations are recorded in the audit log under the name `actor`."""

    def __init__(self, database: Database, *, actor: str) -> None:
        self._database = database
        self._actor = actor

    async def show(
        self,
        id_or_key: str,
        *,
        by_key: bool,
        attempt_limits: Mapping[str, int],
        content: bool,
    ) -> list[JobDetails]:
        """Returns all results of `search` as one list, ordered by id."""
        batches = self.search(
            id_or_key, by_key=by_key, attempt_limits=attempt_limits, content=content, in_id_order=True
        )
        return [details async for batch in batches for details in batch]

    async def search(
        self,
        id_or_key: str,
        *,
        by_key: bool,
        attempt_limits: Mapping[str, int],
        content: bool,
        in_id_order: bool = False,
        progress: ProgressCallback = no_progress,
    ) -> AsyncIterator[list[JobDetails]]:
        """Yields the job with this id or Relay-Sequence, or else batches of the jobs with this idempotency key.

        If `by_key` is true, only the key is looked up. `attempt_limits` maps each destination to its `max_attempts`.
        Raises RelayError if no job matches.
        """
        is_id = id_or_key.isascii() and id_or_key.isdecimal() and len(id_or_key) < 20 and int(id_or_key) <= MAX_ID
        if is_id and not by_key:
            job_id = await resolve_job_id(self._database, int(id_or_key))
            if found := await self.details([job_id], attempt_limits=attempt_limits, content=content):
                yield found
                return
        missing = True
        async for ids in find_ids_by_key(self._database, id_or_key, progress, in_id_order=in_id_order):
            for start in range(0, len(ids), _DETAILS_BATCH_SIZE):
                if found := await self.details(
                    ids[start : start + _DETAILS_BATCH_SIZE], attempt_limits=attempt_limits, content=content
                ):
                    missing = False
                    yield found
        if missing:
            raise RelayError(
                format_message(
                    "no job has the id or idempotency key {key!r}; to search by entity, run "
                    "`relay job list --entity KEY`",
                    key=id_or_key,
                )
            )

    async def details(
        self, ids: Sequence[int], *, attempt_limits: Mapping[str, int], content: bool
    ) -> list[JobDetails]:
        """Returns the details of the given jobs, ordered by id. Jobs that do not exist are omitted."""
        if not (states := await self._load_states(ids)):
            return []
        ids = [state.id for state in states]
        contents = await self._load_contents(ids) if content else {}
        names = sorted({state.destination for state in states if state.destination})
        newest = {"destination": None, "limit": _MAX_OPERATIONS, "max_id": MAX_ID}
        replicas, visits, published, *operations = await self._database.transact(
            ("replicas", {}),
            ("last_visit", {}),
            ("conditions", {"destinations": names}),
            *(("operations", {**newest, "job_id": job_id}) for job_id in ids),
        )
        conditions = {row.name: summarize(row.replicas, row.states, row.now_epoch_s) for row in published}
        sleep = sleep_status(visits, replicas)
        states = await add_stories(self._database, states)
        results = []
        for state, rows in zip(states, operations, strict=True):
            name = state.destination or ""
            condition = conditions.get(name) or fallback_condition(name, visits, replicas)
            if is_endpoint(name):
                endpoint, visited = await self._load_endpoint_condition(state), bool(sleep and sleep.endpoints)
                reason = explain_endpoint_job(
                    state, endpoint, max_attempts=attempt_limits.get(PREFIX), replicas=len(replicas), asleep=visited
                )
            else:
                reason = explain_job(
                    state, max_attempts=attempt_limits.get(name), condition=condition, replicas=len(replicas)
                )
            history = build_timeline(state, [row.into(Operation) for row in rows], reason)
            results.append(JobDetails(reason, state, history, contents.get(state.id)))
        return results

    async def load_with_content(self, ids: Sequence[int]) -> list[tuple[JobState, Content]]:
        """Returns each job's state and content, ordered by id. Jobs that do not exist are omitted."""
        states, contents = await self._load_states(ids), await self._load_contents(ids)
        return [(state, contents[state.id]) for state in states if state.id in contents]

    async def cancel(self, job_id: int, reason: str | None, *, dry_run: bool = False) -> Cancelled:
        """Discards a pending, blocked, dead or unrouted job, and advances its lane in the same transaction.

        With `dry_run`, only returns the job that would be cancelled. Raises RelayError if the job is running, finished,
        missing or locked.
        """
        try:
            return await self._cancel(job_id, reason, dry_run=dry_run)
        except CONFLICT_ERRORS as conflict:
            raise_if_audit_id_used(conflict)
            raise RelayError(f"job {job_id} or its entity is locked by another session; try again") from conflict

    async def _cancel(self, job_id: int, reason: str | None, *, dry_run: bool) -> Cancelled:
        [rows] = await self._database.transact(("job_lane_status", {"id": job_id}))
        if not rows:
            raise RelayError(*await describe_missing_jobs(self._database, [job_id]))
        [(destination, entity_key, was)] = rows
        if destination in await backfilling_destinations(self._database):
            raise RelayError(
                f"a backfill of {destination} would copy job {job_id} again; cancel the job after the backfill finishes"
            )
        if dry_run:
            if was in {"running", "done", "discarded"}:
                raise RelayError(_cancel_error(job_id, was))
            return Cancelled(job_id, destination, entity_key, was)
        lane = {(destination, entity_key)} if destination is not None and entity_key is not None else set()
        async with lanes.lock(self._database, lane) as transaction:
            cancel = {"verb": "cancel", "statuses": [*CANCELLABLE, "dead"], "actor": self._actor, "why": reason or None}
            cancelled = await transaction.fetch("discard", {"ids": [job_id], "destinations": [destination], **cancel})
            if not cancelled:
                rows = await transaction.fetch("job_lane_status", {"id": job_id})
                raise RelayError(_cancel_error(job_id, rows[0].status if rows else "deleted"))
        return cancelled[0].into(Cancelled)

    async def _load_endpoint_condition(self, job: JobState) -> EndpointCondition | None:
        rows = await fetch_endpoint_rows(self._database, job.tenant, job.destination, cap=0)
        return rows[0].condition if rows else None

    async def _load_states(self, ids: Sequence[int]) -> list[JobState]:
        job_rows, attempts, deliveries, disabled, responses = await self._database.transact(
            ("show", {"ids": list(ids), "cap": _AHEAD_CAP}),
            ("attempts", {"ids": list(ids), "response_bytes": _RESPONSE_BYTES}),
            ("deliveries", {"ids": list(ids), "limit": MAX_DELIVERIES}),
            ("missed_by", {"ids": list(ids)}),
            ("stored_responses", {"ids": list(ids), "response_bytes": _RESPONSE_BYTES}),
        )
        failures: dict[int, list[FailedAttempt]] = {}
        for row in attempts:
            text, encoded = text_or_base64(row.response, truncated=len(row.response) == _RESPONSE_BYTES)
            failures.setdefault(row.job_id, []).append(row.into(FailedAttempt, response=text, response_base64=encoded))
        missed_by: dict[int, list[DisabledEndpoint]] = {}
        for row in disabled:
            missed_by.setdefault(row.id, []).append(row.into(DisabledEndpoint))
        earlier: dict[int, list[EarlierDelivery]] = {}
        for row in deliveries:
            earlier.setdefault(row.job_id, []).append(row.into(EarlierDelivery))
        states = [_job_state_from_row(row, failures.get(row.id, []), earlier.get(row.id, [])) for row in job_rows]
        bodies = {row.job_id: row.body for row in responses}
        states = [_with_response(state, bodies[state.id]) if state.id in bodies else state for state in states]
        return [replace(state, missed_by=missed_by.get(state.id, [])) for state in states]

    async def _load_contents(self, ids: Sequence[int]) -> dict[int, Content]:
        [rows] = await self._database.transact(("body", {"ids": list(ids)}))
        return {job_id: Content(*text_or_base64(body), headers or {}) for job_id, body, headers in rows}


def _cancel_error(job_id: int, status: str) -> str:
    """Returns the error message for a job whose status prevents its cancellation."""
    match status:
        case "running":
            return f"job {job_id} is running: an in-flight request cannot be cancelled; try again later"
        case "done":
            return f"job {job_id} was already delivered"
        case "discarded":
            return f"job {job_id} was already discarded"
    return f"job {job_id} has just changed to {status}; try again"


async def add_request_preview[Details: JobDetails](
    details: Details, destinations: Mapping[str, Destination], database: str
) -> Details:
    """Returns the details with `request` filled in. The preview includes a body only if `content` was loaded."""
    destination = destinations.get(details.job.destination or "")
    if destination is None or not destination.requests or details.job.is_erased:
        return details
    return replace(details, request=await preview_request(details.job, details.content, destination, database))


def strip_responses(details: JobDetails) -> JobDetails:
    """Returns a copy of the details with all response bodies removed."""
    failures = [replace(failure, response=None, response_base64=None) for failure in details.job.failures]
    return replace(details, job=replace(details.job, failures=failures, response=None, response_base64=None))


def text_or_base64(data: bytes, *, truncated: bool = False) -> tuple[str | None, str | None]:
    """Returns (text, None) if `data` is valid UTF-8, and otherwise (None, base64).

    If `truncated` is true, an incomplete character at the end of `data` is dropped.
    """
    try:
        return codecs.getincrementaldecoder("utf-8")().decode(data, final=not truncated), None
    except UnicodeDecodeError:
        return None, base64.b64encode(data).decode()


def _with_response(job: JobState, body: bytes) -> JobState:
    text, encoded = text_or_base64(body, truncated=len(body) == _RESPONSE_BYTES)
    return replace(job, response=text, response_base64=encoded)


def _job_state_from_row(row: Row, failures: list[FailedAttempt], earlier: list[EarlierDelivery]) -> JobState:
    """Converts a row of show.sql."""
    holder = None if row.holder_id is None else row.into(Holder, prefix="holder_")
    operation = None if row.operation_at is None else row.into(LastOperation, prefix="operation_")
    return row.into(JobState, holder=holder, operation=operation, failures=failures, earlier_deliveries=earlier)
