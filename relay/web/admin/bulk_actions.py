"""Changes of many jobs on the dashboard, where a dry run comes first."""

from functools import partial
from urllib.parse import urlencode

from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from relay.operator.bulk.dead_letters import DeadLetters
from relay.operator.bulk.summary import JobSummary
from relay.web.admin.access import Session
from relay.web.admin.bulk_links import bulk_command
from relay.web.admin.guard import Guard
from relay.web.admin.params import DEAD_FILTERS, JOB_FILTERS, get_filters, get_text, parse_int
from relay.web.admin.service import BULK_ACTIONS, MAX_BULK_JOBS, BulkActionName, action_excludes_endpoints
from relay.web.admin.templating import Pages, Templating, report_text
from relay.web.admin.unknown_params import reject_unknown

_ROUTE_PARAMETERS = ("topic", "after")


def page_routes(guard: Guard, templating: Templating) -> list[Route]:
    """Returns the routes of the pages, below /admin."""
    pages = ChangePages(guard, templating)
    routes = [guard.get("/route", pages.preview_route, "admin", _ROUTE_PARAMETERS), guard.post("/route", pages.route)]
    for verb, change in BULK_ACTIONS.items():
        routes += [
            guard.get(change.path, partial(pages.preview, verb), "admin", _parameters(verb)),
            guard.post(change.path, partial(pages.change, verb)),
        ]
    return routes


class ChangePages(Pages):
    """The dashboard's pages that change or route many jobs."""

    async def preview(self, verb: BulkActionName, request: Request, session: Session) -> Response:
        """Shows what a change of the selected or matching jobs would do, with the form that does it."""
        query = request.query_params
        filters, destination, without_endpoints = get_filters(query, JOB_FILTERS), None, False
        rest: dict[str, str] = {}
        if query.get("all") == "1":
            reject_unknown(query, _parameters(verb))
            if "id" in query:
                raise HTTPException(400, "id and all cannot be combined")
            ids, rest = await self._service.matching_job_ids(verb, filters, session.role, start=query)
            without_endpoints = self._service.has_endpoints and action_excludes_endpoints(verb, filters)
        elif not (ids := parse_ids(query.getlist("id"))):
            reject_unknown(query, _parameters(verb))
            destination = filters.get("destination")
            if len(filters) > 1 or not destination or verb == "erase":
                raise HTTPException(400, "no job is selected; go back and select at least one")
            # The form submits these ids, so it cannot change jobs that start to match after the preview.
            ids = await self._service.destination_job_ids(verb, destination)
        options = {name: True for name in BULK_ACTIONS[verb].options if query.get(name) == "1"}
        report = await self._service.run_bulk_action(verb, ids, actor=session.actor, dry_run=True, why=None, **options)
        return self._templating.page(
            session,
            "change.html",
            verb=verb,
            path=BULK_ACTIONS[verb].path,
            destination=destination,
            ids=ids,
            job=await self._only_job(destination or ids),
            command=None if "id" in query else bulk_command(_command(verb), filters),
            options=options,
            more=bool(rest) or report.matched >= MAX_BULK_JOBS,
            next_query=urlencode({**query, **rest}) if rest else None,
            without_endpoints=without_endpoints,
            report=report,
            message=report_text(report),
        )

    async def change(self, verb: BulkActionName, request: Request, session: Session) -> Response:
        """Changes the jobs of the preview, and reports the result."""
        given = await self._guard.read_form(request, session)
        which = given.get("destination") or parse_ids(given.get("ids", "").split(","))
        options = {name: given.get(name) == "1" for name in BULK_ACTIONS[verb].options}
        why = given.get("why") or None
        report = await self._service.run_bulk_action(verb, which, actor=session.actor, why=why, **options)
        job = await self._only_job(which)
        return self._templating.page(session, "done.html", job=job, report=report, message=report_text(report))

    async def _only_job(self, which: str | list[int]) -> JobSummary | None:
        """Returns the selected job, if exactly one is selected and it exists."""
        if isinstance(which, str) or len(which) != 1:
            return None
        return next(iter(await self._service.summaries(which)), None)

    async def preview_route(self, request: Request, session: Session) -> Response:
        """Shows the topics of the unrouted jobs, and who subscribes to them now."""
        query = request.query_params
        reject_unknown(query, _ROUTE_PARAMETERS)
        topic, after = get_text(query, "topic"), parse_int(query["after"], "after") if "after" in query else 0
        routed, last = await self._service.preview_route(topic, after=after)
        next_query = urlencode({**query, "after": last}) if last else None
        return self._templating.page(
            session, "route.html", topic=topic, routed=routed, after=after, next_query=next_query, rest=None
        )

    async def route(self, request: Request, session: Session) -> Response:
        """Routes a part of the unrouted jobs, reports the result, and offers to go on."""
        given = await self._guard.read_form(request, session)
        topic, why = given.get("topic") or None, given.get("why") or None
        start = given.get("start", "")
        routed, rest = await self._service.route_batch(topic, start=start, actor=session.actor, why=why)
        return self._templating.page(
            session, "route.html", topic=topic, routed=routed, after=start, next_query=None, rest=rest, why=why
        )


def _command(verb: BulkActionName) -> str:
    return f"{'dead' if BULK_ACTIONS[verb].bulk_class is DeadLetters else 'job'} {verb}"


def _parameters(verb: BulkActionName) -> tuple[str, ...]:
    """Returns the query parameters of a preview."""
    change = BULK_ACTIONS[verb]
    own = (*DEAD_FILTERS, "after") if change.bulk_class is DeadLetters else (*JOB_FILTERS, "cursor")
    return (*own, *change.options, "id", "all")


def parse_ids(given: list[str]) -> list[int]:
    """Returns the ids of the selected jobs. Raises HTTPException 400 if there are too many, or one is invalid."""
    if len(given) > MAX_BULK_JOBS:
        raise HTTPException(400, f"at most {MAX_BULK_JOBS} jobs at once")
    return [parse_int(each, "id") for each in given]
