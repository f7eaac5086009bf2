"""Dashboard pages for bulk actions and for routing unrouted jobs. Each action first shows a dry run to confirm."""

from collections.abc import Mapping
from functools import partial
from typing import Any
from urllib.parse import urlencode

from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from relay.operator.bulk.dead_letters import DeadLetters
from relay.operator.bulk.report import Report
from relay.operator.bulk.summary import JobSummary
from relay.web.admin.access import Session
from relay.web.admin.bulk_links import bulk_command
from relay.web.admin.bulk_search import POSITION_PARAMETERS, BulkSearch, Matches
from relay.web.admin.guard import Guard, submitted_fields
from relay.web.admin.links import dead_path, jobs_path
from relay.web.admin.params import DEAD_FILTERS, JOB_FILTERS, get_filters, get_text, parse_int
from relay.web.admin.service import BULK_ACTIONS, MAX_BULK_JOBS, BulkActionName, action_excludes_endpoints
from relay.web.admin.templating import Pages, Templating, report_text
from relay.web.admin.unknown_params import reject_unknown

_ROUTE_PARAMETERS = ("topic", "after")


def page_routes(guard: Guard, templating: Templating) -> list[Route]:
    """Returns the routes of the pages, below /admin."""
    pages = ChangePages(guard, templating)
    routes = [
        guard.get("/route", pages.preview_route, "admin", _ROUTE_PARAMETERS),
        guard.post("/route", pages.route, form=pages.preview_route),
    ]
    for verb, action in BULK_ACTIONS.items():
        routes += [
            guard.get(action.path, partial(pages.preview, verb), "admin", _preview_parameters(verb)),
            guard.post(action.path, partial(pages.change, verb), form=partial(pages.preview, verb)),
        ]
    return routes


class ChangePages(Pages):
    """The preview and result pages of bulk actions, and of routing unrouted jobs."""

    async def preview(self, verb: BulkActionName, request: Request, session: Session) -> Response:
        """Shows a dry run of a bulk action on the selected or matching jobs, with a confirmation form."""
        query = request.query_params
        filters, destination = get_filters(query, JOB_FILTERS), None
        options = {name: True for name in BULK_ACTIONS[verb].options if query.get(name) == "1"}
        if query.get("all") == "1" and "id" in query:
            raise HTTPException(400, "id and all cannot be combined")
        if ids := parse_ids(query.getlist("id")):
            found = Matches(ids, ids)
        else:
            reject_unknown(query, _preview_parameters(verb))
            if query.get("all") != "1":
                destination = filters.get("destination")
                if len(filters) > 1 or not destination or verb == "erase":
                    raise HTTPException(400, "no job is selected; go back and select at least one")
            found = await BulkSearch(self._service, verb, filters, options).find(query)
        # The form submits these ids, so it cannot change jobs that start to match after the preview. The second button,
        # which also changes rejected jobs, has its own ids unless all jobs fit into one request.
        wider_ids = found.first_candidates
        ids = wider_ids if wider_ids == found.candidates else found.first_allowed

        async def dry_run(target: list[int]) -> Report:
            return await self._service.run_bulk_action(
                verb, target, actor=session.actor, dry_run=True, why=None, **options
            )

        report = await dry_run(ids)
        wider = report if wider_ids == ids else await dry_run(wider_ids)
        is_search = "id" not in query
        return self._templating.page(
            session,
            "change.html",
            verb=verb,
            path=BULK_ACTIONS[verb].path,
            destination=destination,
            filters=filters if is_search else None,
            ids=ids,
            wider_ids=None if wider_ids == ids else wider_ids,
            wider=wider,
            job=await self._single_job(destination or ids),
            command=bulk_command(_cli_command(verb), filters) if is_search else None,
            options=options,
            with_discard=await self._count_with_discard(wider_ids, wider),
            more=found.is_partial or ids != found.candidates,
            # Skip ahead only past jobs that cannot be changed, so that the result can count the rest from there.
            next_query=_query_at(query, found.next) if found.next and not found.allowed else None,
            without_endpoints=is_search and self._service.has_endpoints and action_excludes_endpoints(verb, filters),
            unsearched_notice=found.unsearched_notice,
            report=report,
            message=report_text(report),
        )

    async def change(self, verb: BulkActionName, request: Request, session: Session) -> Response:
        """Runs the bulk action that was confirmed on the preview page, and shows the result and what remains."""
        form, query = submitted_fields(request), request.query_params
        options = {name: form.get(name) == "1" for name in BULK_ACTIONS[verb].options}
        is_wider = "wider_ids" in form and (options.get("force") or options.get("discard"))
        target = form.get("destination") or parse_ids(form.get("wider_ids" if is_wider else "ids", "").split(","))
        why = form.get("why") or None
        report = await self._service.run_bulk_action(verb, target, actor=session.actor, why=why, **options)
        filters, rest = get_filters(query, JOB_FILTERS), None
        if "id" not in query and (filters or query.get("all") == "1"):
            rest = await BulkSearch(self._service, verb, filters, options).count_remaining(query)
        return self._templating.page(
            session,
            "done.html",
            job=await self._single_job(target),
            report=report,
            message=report_text(report),
            rest=rest,
            rest_list=rest and _list_path(verb, filters, rest),
            rest_preview=rest and f"{BULK_ACTIONS[verb].path}?{_query_at(query, rest.resume_at)}",
        )

    async def _count_with_discard(self, ids: list[int], report: Report) -> int:
        """Returns how many jobs an erasure changes if it also discards undelivered jobs, or 0 if that adds none."""
        if report.verb != "erase" or not report.refused:
            return 0
        wider = await self._service.run_bulk_action("erase", ids, actor="", dry_run=True, discard=True)
        return wider.changed if wider.changed > report.changed else 0

    async def _single_job(self, target: str | list[int]) -> JobSummary | None:
        """Returns the selected job, if exactly one is selected and it exists."""
        if isinstance(target, str) or len(target) != 1:
            return None
        return next(iter(await self._service.summaries(target)), None)

    async def preview_route(self, request: Request, session: Session) -> Response:
        """Shows the topics of the unrouted jobs, and each topic's current subscribers."""
        query = request.query_params
        reject_unknown(query, _ROUTE_PARAMETERS)
        topic, after = get_text(query, "topic"), parse_int(query["after"], "after") if "after" in query else 0
        routed, last_id = await self._service.preview_route(topic, after=after)
        next_query = urlencode({**query, "after": last_id}) if last_id else None
        return self._templating.page(
            session, "route.html", topic=topic, routed=routed, after=after, next_query=next_query, rest=None
        )

    async def route(self, request: Request, session: Session) -> Response:
        """Routes one batch of unrouted jobs and shows the result, with a button to continue if more remain."""
        form = submitted_fields(request)
        topic, why = form.get("topic") or None, form.get("why") or None
        start, force = form.get("start", ""), form.get("force") == "1"
        routed, rest = await self._service.route_batch(topic, start=start, actor=session.actor, why=why, force=force)
        # Every unrouted job can be cancelled, so this counts all of them.
        unrouted = BulkSearch(self._service, "cancel", {"status": "unrouted", **({"topic": topic} if topic else {})})
        values: dict[str, Any] = {
            "unrouted": await unrouted.count_remaining({}),
            "topic": topic,
            "why": why,
            "force": force,
            "after": start,
            "next_query": None,
            "rest": rest,
        }
        return self._templating.page(session, "route.html", routed=routed, **values)


def _query_at(query: Mapping[str, str], position: Mapping[str, str]) -> str:
    """Returns a preview's query string for a search that starts at `position`."""
    kept = {name: value for name, value in query.items() if name not in POSITION_PARAMETERS}
    return urlencode({**kept, **{name: value for name, value in position.items() if value}})


def _list_path(verb: BulkActionName, filters: Mapping[str, str], rest: Matches) -> str:
    if BULK_ACTIONS[verb].bulk_class is DeadLetters:
        return dead_path(**filters)
    return jobs_path(**{"status": rest.status if rest.allowed else None, **filters})


def _cli_command(verb: BulkActionName) -> str:
    return f"{'dead' if BULK_ACTIONS[verb].bulk_class is DeadLetters else 'job'} {verb}"


def _preview_parameters(verb: BulkActionName) -> tuple[str, ...]:
    """Returns the query parameters that the preview page of a bulk action accepts."""
    action = BULK_ACTIONS[verb]
    list_parameters = (*DEAD_FILTERS, "after") if action.bulk_class is DeadLetters else (*JOB_FILTERS, "part", "cursor")
    return (*list_parameters, *action.options, "id", "all")


def parse_ids(values: list[str]) -> list[int]:
    """Parses job ids. Raises HTTPException 400 if there are too many, or if an id is invalid."""
    if len(values) > MAX_BULK_JOBS:
        raise HTTPException(400, f"at most {MAX_BULK_JOBS} jobs at once")
    return [parse_int(value, "id") for value in values]
