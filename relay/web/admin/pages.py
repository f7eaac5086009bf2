"""The dashboard's main pages: overview, destinations, jobs, dead letters, attempts, captures and the audit log."""

from urllib.parse import urlencode

from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from relay.captures.listing import FAULTY_JOBS_CAP
from relay.captures.query_problems import describe_scan
from relay.endpoints.scope import is_endpoint_name
from relay.model.captures import ERROR_DESTINATION
from relay.model.discard import ALL_REASONS, REDRIVABLE_REASONS
from relay.model.endpoints import ALL_ENDPOINTS, is_endpoint
from relay.model.finding import OUTAGE_CODES
from relay.operator.bulk.dead_letters import excludes_endpoints
from relay.operator.jobs.retry_outlook import describe_failures, describe_giving_up
from relay.operator.jobs.search.query import WAITING
from relay.operator.jobs.selection import resolve_range
from relay.operator.jobs.tail import BATCH_SIZE
from relay.operator.jobs.timeline import collapse_timeline, group_responses, producer_trace_id
from relay.operator.progress import LastProgress
from relay.operator.status.snapshot import Forecast
from relay.operator.status.table import break_down_jobs, build_rows
from relay.operator.status.traffic import PERIODS
from relay.operator.timeline.loader import load_numbered_requests
from relay.web.admin.access import Session
from relay.web.admin.audit_page import load_audit_page
from relay.web.admin.bulk_links import with_absolute_times
from relay.web.admin.due_retries import load_due_retry_buttons
from relay.web.admin.findings import example_jobs
from relay.web.admin.guard import Guard, submitted_fields
from relay.web.admin.links import jobs_path
from relay.web.admin.params import (
    DEAD_FILTERS,
    JOB_FILTERS,
    format_position,
    get_choice,
    get_cursor,
    get_filters,
    get_text,
    parse_int,
    parse_position,
    parse_selection,
)
from relay.web.admin.search import find_matches, history_search_path
from relay.web.admin.templating import Pages, Templating
from relay.web.admin.unknown_params import reject_unsupported_filters

_PAGE_SIZE = 50
_RECENT_JOBS = 8
# Pages of job history scanned per request when a search continues. The first request scans only one, to load quickly.
_PAGES = 20
_MAX_ATTEMPTS_SHOWN = 100
_ATTEMPT_FILTERS = ("destination", "entity")
# Filters that define a tab of the job list. They are dropped when the user switches tabs.
_TAB_FILTERS = ("status", "due", "discard_reason")


def routes(guard: Guard, templating: Templating) -> list[Route]:
    """Returns the routes of these pages, below /admin."""
    pages = OutboxPages(guard, templating)
    return [
        guard.get("/", pages.overview, query=("period",)),
        guard.get("/destinations", pages.destinations),
        guard.get("/destinations/{name}", pages.destination, query=("period",)),
        guard.get("/dead", pages.dead, query=(*DEAD_FILTERS, "after"), form=pages.dead_filters),
        guard.get("/dead/groups", pages.dead_groups, query=(*DEAD_FILTERS, "after"), form=pages.dead_filters),
        guard.get("/jobs", pages.jobs, query=(*JOB_FILTERS, "q", "cursor"), form=pages.job_filters),
        guard.get("/jobs/{id}", pages.job),
        guard.get("/attempts", pages.attempts, query=_ATTEMPT_FILTERS),
        guard.get("/operations", pages.operations, query=("destination", "before", "grouped")),
        guard.get("/captures", pages.captures),
        guard.get("/jobs/{id}/cancel", pages.preview_cancel, "admin"),
        guard.post("/jobs/{id}/cancel", pages.cancel, form=pages.preview_cancel),
    ]


def _period(request: Request) -> str:
    return get_choice(request.query_params, "period", PERIODS) or "1h"


def _dead_filters(request: Request) -> dict[str, str]:
    """Returns the filters of the dead-letter list.

    Rejects filters that only the job list supports. If they were ignored, a bulk action would change too many jobs.
    """
    job_filters = [name for name in JOB_FILTERS if name != "sort"]
    reject_unsupported_filters(request.query_params, (*DEAD_FILTERS, "after"), job_filters, {"status": "dead"})
    return get_filters(request.query_params)


class OutboxPages(Pages):
    """The dashboard's pages about destinations, jobs, captures and the audit log."""

    async def overview(self, request: Request, session: Session) -> Response:
        """Shows the overview: findings, all destinations, and the entities that have waited longest."""
        if notice := self._templating.asleep_notice(request, session):
            return notice
        overview = await self._service.overview()
        statuses = {view.status.name: view.status for view in overview.destinations}
        examples = example_jobs(overview.findings, statuses)
        ids = [*examples.values(), *(lane.holder for lane in overview.lanes)]
        return self._templating.page(
            session,
            "overview.html",
            overview=overview,
            rows=build_rows([*statuses.values()], overview.endpoints, overview.findings),
            statuses=statuses,
            examples=examples,
            results=await self._service.results(ids, session.role),
            history=await self._service.history(_period(request)),
        )

    async def destinations(self, _: Request, session: Session) -> Response:
        """Lists all destinations, the least healthy first."""
        overview = await self._service.overview()
        statuses = {view.status.name: view.status for view in overview.destinations}
        return self._templating.page(
            session,
            "destinations.html",
            overview=overview,
            rows=build_rows([*statuses.values()], overview.endpoints, overview.findings),
            statuses=statuses,
            urls={view.status.name: view.configured.url for view in overview.destinations if view.configured},
        )

    async def destination(self, request: Request, session: Session) -> Response:
        """Shows one destination."""
        name = request.path_params["name"]
        if is_endpoint(name):
            return self._guard.redirect(f"/endpoints/{name}" if is_endpoint_name(name) else "/endpoints")
        overview = await self._service.overview()
        matching = [view for view in overview.destinations if view.status.name == name]
        if not matching:
            raise HTTPException(404, f"there is no destination {name}, and no unfinished job for it")
        status = matching[0].status
        findings = [
            finding for finding in overview.findings if finding.destination == name or finding.code in OUTAGE_CODES
        ]
        examples = example_jobs(findings, {name: status})
        recent = await self._service.jobs({"destination": name}, session.role, limit=_RECENT_JOBS)
        return self._templating.page(
            session,
            "destination.html",
            each=matching[0],
            row=build_rows([status], None, overview.findings)[0],
            split=break_down_jobs(status),
            counted_at=overview.counted_at,
            findings=findings,
            statuses={name: status},
            examples=examples,
            recent=recent,
            results=await self._service.results([*examples.values(), *(job.id for job in recent.jobs)], session.role),
            topics=await self._service.topics(name),
            history=await self._service.history(_period(request), name),
            operations=await load_audit_page(self._service.database, name),
        )

    async def dead(self, request: Request, session: Session) -> Response:
        """Shows a page of dead letters that match the filters."""
        filters = _dead_filters(request)
        selection = parse_selection(filters)
        page = await self._service.dead_letters(selection, after=parse_position(request.query_params), limit=_PAGE_SIZE)
        after = format_position(page.after)
        next_query = urlencode({**filters, "after": after}) if after else None
        return self._templating.page(
            session,
            "dead.html",
            filters=filters,
            selected=selection,
            without_endpoints=excludes_endpoints(selection),
            jobs=page.jobs,
            results=await self._service.results([job.id for job in page.jobs], session.role),
            names=await self._service.destination_names(),
            time_range=page.range,
            next_query=next_query,
            query=urlencode(filters),
            pinned_filters=with_absolute_times(filters, page.range),
        )

    async def dead_filters(self, request: Request, session: Session) -> Response:
        """Shows only the filter form of the dead-letter list, so that an invalid filter can be corrected."""
        filters, names = get_filters(request.query_params), await self._service.destination_names()
        return self._templating.page(session, "dead.html", filters=filters, names=names, jobs=[])

    async def dead_groups(self, request: Request, session: Session) -> Response:
        """Shows the matching dead letters by destination, topic and error."""
        filters = _dead_filters(request)
        selection, time_range = await resolve_range(self._service.database, parse_selection(filters))
        after = parse_position(request.query_params)
        groups, next_position = await self._service.dead_groups_batch(selection, after=after, limit=_PAGE_SIZE)
        return self._templating.page(
            session,
            "dead_groups.html",
            filters=filters,
            pinned_filters=with_absolute_times(filters, time_range),
            found=groups,
            without_endpoints=excludes_endpoints(selection),
            after=after,
            next_query=urlencode({**filters, "after": format_position(next_position)}) if next_position else None,
        )

    async def jobs(self, request: Request, session: Session) -> Response:
        """Shows a page of jobs that match the filters. If the search box parameter `q` is set, runs that search."""
        query = request.query_params
        if search_text := get_text(query, "q"):
            return await self._find(search_text, session)
        if dict(query) == {"destination": ALL_ENDPOINTS}:
            # Default to the Waiting tab. Otherwise, successful deliveries would fill the first pages and hide the few
            # waiting jobs.
            return self._guard.redirect(jobs_path(status=WAITING, destination=ALL_ENDPOINTS))
        filters = get_filters(query, JOB_FILTERS)
        after, progress = get_cursor(query), LastProgress()
        page = await self._service.jobs(
            filters, session.role, cursor=after, limit=_PAGE_SIZE, max_batches=_PAGES if after else 1, progress=progress
        )
        shared = {name: value for name, value in filters.items() if name not in _TAB_FILTERS}
        next_query = urlencode({**filters, "cursor": page.cursor}) if page.cursor else None
        return self._templating.page(
            session,
            "jobs.html",
            filters=filters,
            selected=parse_selection(filters),
            page=page,
            results=await self._service.results([job.id for job in page.jobs], session.role),
            next_query=next_query,
            progress=progress,
            counts=await self._service.job_counts(shared),
            shared=shared,
            timer_search=await self._service.timer_search_command(filters.get("entity"), filters.get("tenant")),
            names=await self._service.destination_names(),
            discard_reasons=ALL_REASONS,
            revocable=REDRIVABLE_REASONS,
            query=urlencode(with_absolute_times(filters, page.range)),
        )

    async def job_filters(self, request: Request, session: Session) -> Response:
        """Shows only the filter form of the job list, so that an invalid filter can be corrected."""
        filters, names = get_filters(request.query_params, JOB_FILTERS), await self._service.destination_names()
        return self._templating.page(session, "jobs.html", filters=filters, names=names, discard_reasons=ALL_REASONS)

    async def _find(self, search_text: str, session: Session) -> Response:
        matches = await find_matches(self._service, search_text)
        if len(matches) == 1:
            return self._guard.redirect(matches[0].path)
        if not matches and (path := await history_search_path(self._service, search_text)):
            return self._guard.redirect(path)
        timer_search = await self._service.timer_search_command(search_text)
        return self._templating.page(
            session,
            "find.html",
            200 if matches else 409,
            search_text=search_text,
            matches=matches,
            timer_search=timer_search,
        )

    async def job(self, request: Request, session: Session) -> Response:
        """Shows one job."""
        view = await self._service.job(parse_int(request.path_params["id"], "id"), session.role)
        job = view.shown.job
        limits = self._service.retry_limits(job.destination or "")
        return self._templating.page(
            session,
            "job.html",
            view=view,
            entries=collapse_timeline(job, view.shown.timeline),
            responses=group_responses(job),
            max_attempts=job.max_attempts or (limits and limits.policy.max_attempts),
            failures=describe_failures(job),
            giving_up=describe_giving_up(job, limits),
            due_retries=await load_due_retry_buttons(self._service.database, [job]),
            trace_id=producer_trace_id(job),
            is_partial_search=request.query_params.get("partial") == "1",
        )

    async def attempts(self, request: Request, session: Session) -> Response:
        """Shows the most recent delivery attempts. app.js polls this page to add new attempts."""
        if notice := self._templating.asleep_notice(request, session):
            return notice
        filters = get_filters(request.query_params, _ATTEMPT_FILTERS)
        attempts = await self._service.attempts(filters, limit=_MAX_ATTEMPTS_SHOWN)
        names = await self._service.destination_names()
        requests = await load_numbered_requests(self._service.database, [attempt.job_id for attempt in attempts])
        return self._templating.page(
            session,
            "attempts.html",
            filters=filters,
            names=names,
            attempts=attempts,
            requests=requests,
            width=BATCH_SIZE,
        )

    async def preview_cancel(self, request: Request, session: Session) -> Response:
        """Shows the job's status, with a form to confirm its cancellation."""
        details = (await self._service.job(parse_int(request.path_params["id"], "id"), session.role)).shown
        outcome = Forecast(changes=True, sentence=f"Job {details.job.id}: {details.why}")
        return self._templating.page(session, "confirm.html", verb="cancel", name=details.job.id, outcome=outcome)

    async def cancel(self, request: Request, session: Session) -> Response:
        """Cancels one job."""
        form = submitted_fields(request)
        job_id = parse_int(request.path_params["id"], "id")
        await self._service.cancel(job_id, actor=session.actor, why=form.get("why") or None)
        return self._guard.redirect(f"/jobs/{job_id}")

    async def operations(self, request: Request, session: Session) -> Response:
        """Shows a page of the audit log."""
        query = get_filters(request.query_params, ("destination", "before", "grouped"))
        page = await load_audit_page(
            self._service.database,
            query.get("destination"),
            before=parse_int(query["before"], "before") if "before" in query else None,
            grouped=query.get("grouped") != "0",
        )
        return self._templating.page(session, "operations.html", operations=page, query=query)

    async def captures(self, _: Request, session: Session) -> Response:
        """Shows the tables that have change data capture."""
        listed = await self._service.captures(session.role)
        return self._templating.page(
            session,
            "captures.html",
            listed=listed,
            fault_destination=ERROR_DESTINATION,
            fault_count_cap=FAULTY_JOBS_CAP,
            describe_scan=describe_scan,
        )
