"""The overview of all databases, and the pause and resumption of a destination in all of them."""

from collections import Counter
from functools import partial
from urllib.parse import urlencode

from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from relay.model.finding import REPLICA_CODES
from relay.operator.destinations.registry import unknown_destination_error
from relay.operator.status.snapshot import Forecast
from relay.text.counts import pluralize
from relay.web.admin.access import Session
from relay.web.admin.destinations import DEFAULT_PAUSE_REASON, PauseAction
from relay.web.admin.guard import Guard
from relay.web.admin.multidb.services import DatabaseServices
from relay.web.admin.multidb.summary import DestinationTotals, sum_by_destination
from relay.web.admin.params import get_duration_s, get_filters, parse_int
from relay.web.admin.service import AdminService
from relay.web.admin.templating import Templating

_SHOWN = 50


def page_routes(services: DatabaseServices, guard: Guard, templating: Templating) -> list[Route]:
    """Returns the routes of the pages, below /admin."""
    pages = DatabasesPages(services, guard, templating)
    return [
        guard.get("/", pages.overview, query=("search", "page")),
        guard.get("/databases", pages.to_overview),
        guard.get("/all/destinations/{name}/pause", partial(pages.preview, "pause"), "admin"),
        guard.post("/all/destinations/{name}/pause", partial(pages.change, "pause")),
        guard.get("/all/destinations/{name}/resume", partial(pages.preview, "resume"), "admin"),
        guard.post("/all/destinations/{name}/resume", partial(pages.change, "resume")),
    ]


class DatabasesPages:
    """The dashboard's pages about all databases."""

    def __init__(self, services: DatabaseServices, guard: Guard, templating: Templating) -> None:
        self._services = services
        self._guard = guard
        self._templating = templating

    async def overview(self, request: Request, session: Session) -> Response:
        """Shows a page of the databases whose names match, troubled ones first, and each destination in all of them."""
        filters = get_filters(request.query_params, ("search",))
        page = parse_int(request.query_params.get("page", "1"), "page")
        listed = await self._services.list_databases()
        matching = [each for each in listed.databases if filters.get("search", "").lower() in each.name]
        return self._templating.page(
            session,
            "databases.html",
            listed=listed,
            replica_codes=REPLICA_CODES,
            states=Counter(each.state for each in listed.databases),
            destinations=sum_by_destination(listed.databases),
            filters=filters,
            shown=matching[(page - 1) * _SHOWN : page * _SHOWN],
            matching=len(matching),
            previous=urlencode({**filters, "page": page - 1}) if page > 1 else None,
            next_query=urlencode({**filters, "page": page + 1}) if len(matching) > page * _SHOWN else None,
        )

    async def to_overview(self, _: Request, __: Session) -> Response:
        """Leads from a shortened address to the overview."""
        return self._guard.redirect("/")

    async def preview(self, verb: PauseAction, request: Request, session: Session) -> Response:
        """Shows what a pause or resumption in all databases would do, with the form that does it."""
        name, databases = request.path_params["name"], (await self._services.list_databases()).databases
        known = {each.name: each for each in sum_by_destination(databases)}
        if name not in known:
            raise HTTPException(404, f"in the databases that have answered, {unknown_destination_error(name, known)}")
        outcome = _forecast(known[name], verb, len(databases), sum(each.backlog is None for each in databases))
        return self._templating.page(session, "confirm.html", verb=verb, name=name, outcome=outcome, all_databases=True)

    async def change(self, verb: PauseAction, request: Request, session: Session) -> Response:
        """Pauses or resumes a destination in all databases, and names those that it has missed."""
        name, given = request.path_params["name"], await self._guard.read_form(request, session)
        why, for_s = given.get("why") or None, get_duration_s(given, "for")

        async def act(service: AdminService) -> object:
            registry = await service.registry(name, actor=session.actor)
            if verb == "pause":
                return await registry.pause(name, why or DEFAULT_PAUSE_REASON, for_s=for_s)
            return await registry.resume(name, why=why)

        faults = await self._services.change_all(act)
        missed = {database: fault for database, fault in faults.items() if fault is not None}
        return self._templating.page(session, "everywhere.html", verb=verb, name=name, total=len(faults), missed=missed)


def _forecast(found: DestinationTotals, verb: PauseAction, total: int, unanswered: int) -> Forecast:
    parts = [f"{found.name} is paused in {found.paused:,} of {pluralize(total, 'database')}"]
    if unanswered:
        parts.append(f"its state in {unanswered:,} of them is unknown")
    if verb == "pause":
        jobs = pluralize(found.backlog.due, "due job", cap=0 if "due" in found.backlog.capped else None)
        parts.append(f"{jobs} and all new jobs would wait")
        parts += ["the new pause would set its own reason and end"] if found.paused else []
    elif found.paused:
        parts.append("each of these pauses would end, whatever its reason")
    return Forecast(changes=verb == "pause" or bool(found.paused or unanswered), sentence="; ".join(parts))
