"""The JSON API routes for outbox status and jobs. See `operation.py` for how routes are declared."""

from dataclasses import asdict, dataclass
from typing import Annotated, Any

from relay.captures.listing import CaptureList
from relay.operator.bulk.report import Report
from relay.operator.bulk.route import Routed
from relay.operator.bulk.summary import JobSummary
from relay.operator.jobs.dead_groups import DeadGroups
from relay.operator.jobs.search.listing import JobPage
from relay.operator.jobs.single import Cancelled
from relay.operator.status.audit_log import Operation
from relay.operator.status.traffic import PERIODS, Step
from relay.text.times import TimeRange
from relay.web.admin import api_inputs as inputs
from relay.web.admin import params
from relay.web.admin.current import DatabaseHandlers
from relay.web.admin.inputs import ChangeBody, IdParams, schema_doc
from relay.web.admin.operation import Caller, InlineSchema, get, post
from relay.web.admin.params import JOB_FILTERS, format_position, get_filters, parse_position, parse_selection
from relay.web.admin.service import BULK_ACTIONS, MAX_AUDIT_ENTRIES, MAX_BULK_JOBS, BulkActionName, JobView, Overview

_DEAD = {"status": "dead"}
_BULK_DESCRIPTION = (
    "Takes either `ids` or a `destination`. Of a destination, one request changes at most 1,000 jobs: repeat it while "
    "`more` is true. Rejected jobs do not count toward that limit. `ep.*` is refused. To change the jobs of a tenant, "
    "list them and pass their ids."
)


@dataclass(frozen=True)
class _Traffic(InlineSchema):
    steps: Annotated[list[Step], schema_doc(minItems=24, maxItems=168)]


@dataclass(frozen=True)
class _DeadLetterList(InlineSchema):
    letters: list[JobSummary]
    after: Annotated[str | None, schema_doc("The position of the next page; null after the last one.")]
    range: TimeRange | None


@dataclass(frozen=True)
class _AuditLog(InlineSchema):
    operations: list[Operation]
    more: Annotated[bool, schema_doc("The list has stopped at 100 entries, so there may be older ones.")]


@dataclass(frozen=True)
class _MoreKey(InlineSchema):
    more: Annotated[
        bool, schema_doc("The request has stopped at 1,000 jobs of its destination, so its numbers are lower bounds.")
    ]


#: Maps a response type to the extra keys that handlers add to its JSON, so that the OpenAPI document lists them.
ADDED_KEYS: dict[type, type] = {Report: _MoreKey}


class Api(DatabaseHandlers):
    """The API's routes for the outbox and its jobs."""

    @get("/v1/status", "status")
    async def status(self) -> Overview:
        """Findings, destinations, longest-waiting entities, unrouted jobs and replicas."""
        return await self._service.overview()

    @get("/v1/traffic", "traffic")
    async def traffic(self, parameters: inputs.TrafficParams) -> _Traffic:
        """What all replicas delivered over time.

        The minutes or hours, oldest first; the last one has just begun. `failed` includes attempts that were retried.
        The samples of `backlog` and `dead` have limits. Both are 0 in a step that is not `sampled`.
        """
        params.get_choice(vars(parameters), "period", PERIODS)
        destination = params.get_text(vars(parameters), "destination")
        return _Traffic(await self._service.traffic(parameters.period, destination))

    @get("/v1/dead", "listDead", implied_filters=_DEAD)
    async def dead(self, parameters: inputs.DeadLetterParams) -> _DeadLetterList:
        """Dead letters, by destination and id.

        Continue until `after` is null; the last page can be empty.
        The dead jobs of endpoints are listed only with `tenant` or `destination`.
        """
        selection, after = parse_selection(get_filters(vars(parameters))), parse_position(vars(parameters))
        page = await self._service.dead_letters(selection, after=after, limit=parameters.limit, to_end=True)
        return _DeadLetterList(page.jobs, format_position(page.after), page.range)

    @get("/v1/dead/groups", "listDeadGroups", implied_filters=_DEAD)
    async def dead_groups(self, parameters: inputs.DeadGroupParams) -> DeadGroups:
        """Dead letters by destination, topic and last error, the largest group first.

        To change a group, list it with the same filters and its `destination`, `topic` and `exact_error`, and pass the
        ids.
        """
        return await self._service.dead_groups(parse_selection(get_filters(vars(parameters))), limit=parameters.limit)

    @post("/v1/dead/redrive", "redrive", returns=Report, description=_BULK_DESCRIPTION)
    async def redrive(self, body: inputs.RedriveBody, caller: Caller) -> dict[str, Any]:
        """Redrive dead letters, or by `ids` jobs that a rule has discarded.

        A `destination` selects the lowest ids first.
        """
        return await self._run_bulk_action("redrive", body, caller)

    @post("/v1/dead/discard", "discard", returns=Report, description=_BULK_DESCRIPTION)
    async def discard(self, body: inputs.BulkBody, caller: Caller) -> dict[str, Any]:
        """Discard dead letters.

        A `destination` selects the lowest ids first.
        """
        return await self._run_bulk_action("discard", body, caller)

    @get("/v1/jobs", "listJobs")
    async def jobs(self, parameters: inputs.JobListParams, caller: Caller) -> JobPage:
        """Jobs in any status.

        Newest first, except with some values of `status`: pending jobs as they are claimed, blocked and waiting jobs by
        destination, entity and id, dead jobs by destination and id, and running and unrouted jobs oldest first. With
        `tenant` and no specific destination, pending, blocked, waiting and unrouted jobs are newest first if endpoints
        are enabled. With a `status` other than done and discarded, the search goes on until the page is full.
        Otherwise, or with `payload`, one request examines at most 10,000 jobs (2,500 with `error` or `tenant`), or
        twice as many with a time range. If it stops early, `complete` is false, and the page can be short or empty.
        Continue until `cursor` is null. With `entity`, the first page has the older unfinished and dead jobs in
        `open_jobs`.
        """
        filters, after = get_filters(vars(parameters), JOB_FILTERS), params.get_cursor(vars(parameters))
        page = await self._service.jobs(
            filters, caller.role, cursor=after, limit=parameters.limit, to_end=True, key_lookup=True
        )
        if after is None:
            page = await self._service.add_open_jobs(page, filters, to_end=True)
        return page

    @get("/v1/jobs/{id}", "job")
    async def job(self, parameters: IdParams, caller: Caller) -> JobView:
        """One job in any status, by its id or its `Relay-Sequence`.

        `content` and the responses in `failures` are null for the viewer token if `web.viewer_payloads` is false.
        """
        return await self._service.job(parameters.id, caller.role)

    @post("/v1/jobs/retry", "retry", returns=Report, description=_BULK_DESCRIPTION)
    async def retry(self, body: inputs.RetryBody, caller: Caller) -> dict[str, Any]:
        """Make jobs due now that wait for a retry; each keeps its place in its entity's order.

        A `destination` selects jobs by priority and retry time, after the due jobs of a failing endpoint.
        """
        return await self._run_bulk_action("retry", body, caller)

    @post("/v1/jobs/cancel", "cancelMany", returns=Report, description=_BULK_DESCRIPTION)
    async def cancel_many(self, body: inputs.BulkBody, caller: Caller) -> dict[str, Any]:
        """Cancel pending, blocked or unrouted jobs; they are kept as discarded.

        A `destination` selects jobs by entity and id, and then jobs without an entity as they are claimed.
        """
        return await self._run_bulk_action("cancel", body, caller)

    @post("/v1/jobs/erase", "erase", returns=Report)
    async def erase(self, body: inputs.EraseBody, caller: Caller) -> dict[str, Any]:
        """Erase body, headers, entity key and responses of jobs.

        This cannot be undone, and the jobs cannot be sent again. Needs `ids`, which `GET /v1/jobs` with `entity` finds,
        and `why` unless it is a dry run.
        """
        return await self._run_bulk_action("erase", body, caller)

    @post("/v1/jobs/{id}/cancel", "cancel")
    async def cancel(self, parameters: IdParams, body: ChangeBody, caller: Caller) -> Cancelled:
        """Cancel a pending, blocked, dead or unrouted job; it is kept as discarded."""
        return await self._service.cancel(parameters.id, actor=caller.actor, why=caller.why, dry_run=body.dry_run)

    @post("/v1/route", "route")
    async def route(self, body: inputs.RouteBody, caller: Caller) -> Routed:
        """Route unrouted jobs to the current subscribers of their topic.

        One request routes about 1,000 jobs. Repeat it while `routed` is 1,000 or more.
        """
        return await self._service.route(
            body.topic or None, actor=caller.actor, dry_run=body.dry_run, why=caller.why, force=body.force
        )

    @get("/v1/operations", "operations")
    async def operations(self, parameters: inputs.DestinationParams) -> _AuditLog:
        """The newest 100 entries of the audit log, newest first."""
        entries = await self._service.audit_entries(params.get_text(vars(parameters), "destination"))
        return _AuditLog(entries, more=len(entries) == MAX_AUDIT_ENTRIES)

    @get("/v1/captures", "captures")
    async def captures(self, caller: Caller) -> CaptureList:
        """The captured tables, their subscribers and snapshots, and what is wrong with them."""
        return await self._service.captures(caller.role)

    async def _run_bulk_action(self, verb: BulkActionName, body: inputs.BulkBody, caller: Caller) -> dict[str, Any]:
        options = {name: getattr(body, name) for name in BULK_ACTIONS[verb].options}
        report = await self._service.run_bulk_action(
            verb, body.ids or body.destination, actor=caller.actor, dry_run=body.dry_run, why=caller.why, **options
        )
        return {**asdict(report), "more": bool(body.destination) and report.allowed >= MAX_BULK_JOBS}
