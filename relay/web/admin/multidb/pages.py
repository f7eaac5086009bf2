"""Multi-database pages: the overview of all databases, and pausing or resuming a destination in all databases."""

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
from relay.web.admin.multidb.summary import DestinationTotals, sum_by_destination, sum_totals
from relay.web.admin.params import get_duration_s, get_filters, parse_int
from relay.web.admin.service import AdminService
from relay.web.admin.templating import Templating
from relay.web.ui.stale_form import changed_since

_PAGE_SIZE = 50


def page_routes(services: DatabaseServices, guard: Guard, templating: Templating) -> list[Route]:
    """Returns the routes of the pages, below /admin."""
    pages = DatabasesPages(services, guard, templating)
    preview_pause, preview_resume = partial(pages.preview, "pause"), partial(pages.preview, "resume")
    return [
        guard.get("/", pages.overview, query=("search", "page")),
        guard.get("/databases", pages.to_overview),
        guard.get("/all/destinations/{name}/pause", preview_pause, "admin"),
        guard.post("/all/destinations/{name}/pause", partial(pages.change, "pause"), form=preview_pause),
        guard.get("/all/destinations/{name}/resume", preview_resume, "admin"),
        guard.post("/all/destinations/{name}/resume", partial(pages.change, "resume"), form=preview_resume),
    ]


class DatabasesPages:
    """The dashboard's pages about all databases."""

    def __init__(self, services: DatabaseServices, guard: Guard, templating: Templating) -> None:
        self._services = services
        self._guard = guard
        self._templating = templating

    async def overview(self, request: Request, session: Session) -> Response:
        """Shows a page of matching databases, unhealthy ones first, and each destination's totals across databases."""
        filters = get_filters(request.query_params, ("search",))
        page = parse_int(request.query_params.get("page", "1"), "page")
        listed = await self._services.list_databases()
        matching = [database for database in listed.databases if filters.get("search", "").lower() in database.name]
        return self._templating.page(
            session,
            "databases.html",
            listed=listed,
            replica_codes=REPLICA_CODES,
            states=Counter(database.state for database in listed.databases),
            destinations=sum_by_destination(listed.databases),
            endpoints=[database.endpoints for database in listed.databases if database.endpoints],
            sum_totals=sum_totals,
            filters=filters,
            shown=matching[(page - 1) * _PAGE_SIZE : page * _PAGE_SIZE],
            matching=len(matching),
            previous=urlencode({**filters, "page": page - 1}) if page > 1 else None,
            next_query=urlencode({**filters, "page": page + 1}) if len(matching) > page * _PAGE_SIZE else None,
        )

    async def to_overview(self, _: Request, __: Session) -> Response:
        """Redirects /databases, which users reach by truncating a database's URL, to the overview."""
        return self._guard.redirect("/")

    async def preview(self, verb: PauseAction, request: Request, session: Session) -> Response:
        """Shows the effect of pausing or resuming a destination in all databases, with a confirmation form."""
        name, databases = request.path_params["name"], (await self._services.list_databases()).databases
        known = {totals.name: totals for totals in sum_by_destination(databases)}
        if name not in known:
            raise HTTPException(404, f"in the databases that have answered, {unknown_destination_error(name, known)}")
        outcome = _forecast(known[name], verb, len(databases), sum(database.backlog is None for database in databases))
        shown = {"paused": known[name].paused}
        return self._templating.page(
            session, "confirm.html", verb=verb, name=name, outcome=outcome, all_databases=True, shown=shown
        )

    async def change(self, verb: PauseAction, request: Request, session: Session) -> Response:
        """Pauses or resumes a destination in all databases, and lists the databases in which that failed."""
        name, form = request.path_params["name"], await self._guard.read_form(request, session)
        why, for_s = form.get("why") or None, get_duration_s(form, "for")
        if shown := form.get("shown"):
            totals = sum_by_destination((await self._services.list_databases()).databases)
            if any(each.name == name and changed_since(shown, {"paused": each.paused}) for each in totals):
                raise HTTPException(409, f"{name} was paused or resumed after you opened this form; check it again")

        async def pause_or_resume(service: AdminService) -> object:
            registry = await service.registry(name, actor=session.actor)
            if verb == "pause":
                return await registry.pause(name, why or DEFAULT_PAUSE_REASON, for_s=for_s, shared=True)
            return await registry.resume(name, why=why)

        errors = await self._services.change_all(pause_or_resume)
        failures = {database: error for database, error in errors.items() if error is not None}
        return self._templating.page(
            session, "everywhere.html", verb=verb, name=name, total=len(errors), missed=failures
        )


def _forecast(totals: DestinationTotals, verb: PauseAction, total: int, unknown_count: int) -> Forecast:
    parts = [f"{totals.name} is paused in {totals.paused:,} of {pluralize(total, 'database')}"]
    if unknown_count:
        parts.append(f"its state in {unknown_count:,} of them is unknown")
    if verb == "pause":
        jobs = pluralize(totals.backlog.due, "due job", cap=0 if "due" in totals.backlog.capped else None)
        parts.append(f"{jobs} and all new jobs would wait")
        parts += ["the new pause would set its own reason and end"] if totals.paused else []
    elif totals.paused:
        parts.append("each of these pauses would end, whatever its reason")
    return Forecast(changes=verb == "pause" or bool(totals.paused or unknown_count), sentence="; ".join(parts))
