"""Finds, explains and cancels single jobs."""

import base64
import codecs
from collections.abc import AsyncIterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import TypeVar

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
from relay.operator.jobs.timeline import Moment, build_timeline
from relay.operator.progress import ProgressCallback, no_progress
from relay.operator.status.audit_log import Operation
from relay.operator.timeline.loader import add_stories
from relay.replay.backfills import backfilling_destinations
from relay.rules.diagnosis.destination_condition import summarize
from relay.text.messages import format_message

# How many jobs with the same key are explained at a time.
_SHOWN_AT_ONCE = 20
_AHEAD_CAP = 10_000
_RESPONSE_BYTES = 4_096
# How many operations on a job are shown, the newest.
_OPERATIONS = 100
#: The same for its earlier deliveries.
MAX_DELIVERIES = 100


@dataclass(frozen=True, slots=True)
class JobDetails:
    """A job, why it is in its state, and what happened to it. `content` is None unless requested.

    `request` is how this configuration sends it; None unless its destination has the setting `requests` there.
    """

    why: str
    job: JobState
    timeline: list[Moment]
    content: Content | None = None
    request: JobRequest | None = field(default=None, kw_only=True)


_Details = TypeVar("_Details", bound=JobDetails)


@dataclass(frozen=True, slots=True)
class Cancelled:
    """A cancelled job, and its status before."""

    id: int
    destination: str | None
    entity_key: str | None
    was: JobStatus


class Jobs:
    """Finds, explains and cancels jobs. The audit log names `actor` for each cancellation."""

    def __init__(self, database: Database, *, actor: str) -> None:
        self._database = database
        self._actor = actor

    async def show(
        self,
        sought: str,
        *,
        by_key: bool,
        budgets: Mapping[str, int],
        content: bool,
    ) -> list[JobDetails]:
        """Returns all jobs that `search` finds, by id."""
        found = self.search(sought, by_key=by_key, budgets=budgets, content=content, in_id_order=True)
        return [each async for some in found for each in some]

    async def search(
        self,
        sought: str,
        *,
        by_key: bool,
        budgets: Mapping[str, int],
        content: bool,
        in_id_order: bool = False,
        progress: ProgressCallback = no_progress,
    ) -> AsyncIterator[list[JobDetails]]:
        """Yields the job with this id or, if there is none, the jobs with this idempotency key as it finds them.

        `by_key` skips the search by id. `budgets` is that of `Settings.budgets`. Raises RelayError if no job matches.
        """
        is_id = sought.isascii() and sought.isdecimal() and len(sought) < 20 and int(sought) <= MAX_ID
        if is_id and not by_key and (found := await self.details([int(sought)], budgets=budgets, content=content)):
            yield found
            return
        missing = True
        async for ids in find_ids_by_key(self._database, sought, progress, in_id_order=in_id_order):
            for start in range(0, len(ids), _SHOWN_AT_ONCE):
                if found := await self.details(ids[start : start + _SHOWN_AT_ONCE], budgets=budgets, content=content):
                    missing = False
                    yield found
        if missing:
            raise RelayError(
                format_message(
                    "no job has the id or idempotency key {key!r}; to search by entity, run "
                    "`relay job list --entity KEY`",
                    key=sought,
                )
            )

    async def details(self, ids: Sequence[int], *, budgets: Mapping[str, int], content: bool) -> list[JobDetails]:
        """Returns those of the jobs that exist, by id."""
        if not (states := await self._states(ids)):
            return []
        ids = [state.id for state in states]
        contents = await self._contents(ids) if content else {}
        names = sorted({state.destination for state in states if state.destination})
        replicas, visits, published, *operations = await self._database.transact(
            ("replicas", {}),
            ("last_visit", {}),
            ("conditions", {"destinations": names}),
            *(("operations", {"destination": None, "job_id": job_id, "limit": _OPERATIONS}) for job_id in ids),
        )
        known = {row.name: summarize(row.replicas, row.states, row.now_epoch_s) for row in published}
        sleep = sleep_status(visits, replicas)
        states = await add_stories(self._database, states)
        found = []
        for state, rows in zip(states, operations, strict=True):
            name = state.destination or ""
            condition = known.get(name) or fallback_condition(name, visits, replicas)
            if is_endpoint(name):
                endpoint, visited = await self._endpoint(state), bool(sleep and sleep.endpoints)
                reason = explain_endpoint_job(
                    state, endpoint, max_attempts=budgets.get(PREFIX), replicas=len(replicas), asleep=visited
                )
            else:
                reason = explain_job(state, max_attempts=budgets.get(name), condition=condition, replicas=len(replicas))
            history = build_timeline(state, [row.into(Operation) for row in rows], reason)
            found.append(JobDetails(reason, state, history, contents.get(state.id)))
        return found

    async def load_with_content(self, ids: Sequence[int]) -> list[tuple[JobState, Content]]:
        """Returns those of the jobs that exist, by id, each with its content."""
        states, contents = await self._states(ids), await self._contents(ids)
        return [(each, contents[each.id]) for each in states if each.id in contents]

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
        [found] = await self._database.transact(("job_lane_status", {"id": job_id}))
        if not found:
            raise RelayError(f"there is no job {job_id}")
        [(destination, entity_key, was)] = found
        if destination in await backfilling_destinations(self._database):
            raise RelayError(
                f"a backfill of {destination} would copy job {job_id} again; cancel the job after the backfill finishes"
            )
        if dry_run:
            if was in {"running", "done", "discarded"}:
                raise RelayError(_refusal(job_id, was))
            return Cancelled(job_id, destination, entity_key, was)
        lane = {(destination, entity_key)} if destination is not None and entity_key is not None else set()
        async with lanes.lock(self._database, lane) as transaction:
            cancel = {"verb": "cancel", "statuses": [*CANCELLABLE, "dead"], "actor": self._actor, "why": reason or None}
            cancelled = await transaction.fetch("discard", {"ids": [job_id], "destinations": [destination], **cancel})
            if not cancelled:
                found = await transaction.fetch("job_lane_status", {"id": job_id})
                raise RelayError(_refusal(job_id, found[0].status if found else "deleted"))
        return cancelled[0].into(Cancelled)

    async def _endpoint(self, job: JobState) -> EndpointCondition | None:
        found = await fetch_endpoint_rows(self._database, job.tenant, job.destination, cap=0)
        return found[0].condition if found else None

    async def _states(self, ids: Sequence[int]) -> list[JobState]:
        found, attempts, deliveries, disabled, responses = await self._database.transact(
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
        states = [_state(row, failures.get(row.id, []), earlier.get(row.id, [])) for row in found]
        bodies = {row.job_id: row.body for row in responses}
        states = [_with_response(each, bodies[each.id]) if each.id in bodies else each for each in states]
        return [replace(each, missed_by=missed_by.get(each.id, [])) for each in states]

    async def _contents(self, ids: Sequence[int]) -> dict[int, Content]:
        [found] = await self._database.transact(("body", {"ids": list(ids)}))
        return {job_id: Content(*text_or_base64(body), headers or {}) for job_id, body, headers in found}


def _refusal(job_id: int, status: str) -> str:
    """Returns why a job with this status cannot be cancelled."""
    match status:
        case "running":
            return f"job {job_id} is running: an in-flight request cannot be cancelled; try again later"
        case "done":
            return f"job {job_id} was already delivered"
        case "discarded":
            return f"job {job_id} was already discarded"
    return f"job {job_id} has just changed to {status}; try again"


async def add_request_preview(details: _Details, destinations: Mapping[str, Destination], database: str) -> _Details:
    """Returns the same job with its `request`, which has a body only if the job has its `content`."""
    own = destinations.get(details.job.destination or "")
    if own is None or not own.requests or details.job.is_erased:
        return details
    return replace(details, request=await preview_request(details.job, details.content, own, database))


def strip_responses(details: JobDetails) -> JobDetails:
    """Returns the same job without what receivers responded."""
    failures = [replace(each, response=None, response_base64=None) for each in details.job.failures]
    return replace(details, job=replace(details.job, failures=failures, response=None, response_base64=None))


def text_or_base64(data: bytes, *, truncated: bool = False) -> tuple[str | None, str | None]:
    """Returns (text, None) for UTF-8, else (None, base64). `cut` data can end within a character, which is dropped."""
    try:
        return codecs.getincrementaldecoder("utf-8")().decode(data, final=not truncated), None
    except UnicodeDecodeError:
        return None, base64.b64encode(data).decode()


def _with_response(job: JobState, body: bytes) -> JobState:
    text, encoded = text_or_base64(body, truncated=len(body) == _RESPONSE_BYTES)
    return replace(job, response=text, response_base64=encoded)


def _state(row: Row, failures: list[FailedAttempt], earlier: list[EarlierDelivery]) -> JobState:
    """Converts a row of show.sql."""
    holder = None if row.holder_id is None else row.into(Holder, prefix="holder_")
    operation = None if row.operation_at is None else row.into(LastOperation, prefix="operation_")
    return row.into(JobState, holder=holder, operation=operation, failures=failures, earlier_deliveries=earlier)
