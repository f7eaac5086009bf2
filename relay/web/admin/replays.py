"""Replays on the dashboard and in the API."""

from collections.abc import Mapping
from dataclasses import replace

from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from relay.model.destination import Role
from relay.operator.jobs.selection import Selection
from relay.operator.replay.replays import RATE_PER_S
from relay.operator.status.snapshot import Forecast
from relay.web.admin.access import Session
from relay.web.admin.api import ApiResponse, Body, change
from relay.web.admin.current import InDatabase
from relay.web.admin.guard import Guard
from relay.web.admin.params import filters_in, number, selection
from relay.web.admin.query import refuse_unknown
from relay.web.admin.templating import Pages, Templating

_FILTERS = ("destination", "topic", "entity", "since", "until")
_PARAMETERS = (*_FILTERS, "limit", "rate")
_FASTEST = 100_000


def api_routes(guard: Guard) -> list[Route]:
    """Returns the routes below /admin/api."""
    api = ReplayApi()
    return [
        Route("/v1/replays", guard.api(api.list, "viewer"), methods=["GET"]),
        Route("/v1/replays/{id}", guard.api(api.show, "viewer"), methods=["GET"]),
        Route("/v1/replays", guard.api(change(api.start), "admin"), methods=["POST"]),
        Route("/v1/replays/{id}/stop", guard.api(change(api.stop), "admin"), methods=["POST"]),
    ]


def page_routes(guard: Guard, templating: Templating) -> list[Route]:
    """Returns the routes of the pages, below /admin."""
    pages = ReplayPages(guard, templating)
    return [
        guard.get("/replays", pages.list),
        guard.get("/replays/new", pages.preview, "admin", _PARAMETERS),
        guard.post("/replays", pages.start),
        guard.get("/replays/{id}/stop", pages.preview_stop, "admin"),
        guard.post("/replays/{id}/stop", pages.stop),
    ]


def _asked(given: Mapping[str, str]) -> tuple[Selection, int]:
    """Returns the selected jobs and the rate per second."""
    filters = filters_in(given, _PARAMETERS)
    if "destination" not in filters:
        raise HTTPException(400, "destination is required: its delivered jobs are sent again")
    limit = number(filters["limit"], "limit") if "limit" in filters else None
    rate = number(filters.get("rate", f"{RATE_PER_S:.0f}"), "rate", _FASTEST)
    return replace(selection(filters), limit=limit), rate


class ReplayApi(InDatabase):
    """The API's handlers for replays."""

    async def list(self, _: Request, __: Role) -> Response:
        """Returns the newest replays."""
        return ApiResponse({"replays": await self._service.replays().list()})

    async def show(self, request: Request, _: Role) -> Response:
        """Returns one replay."""
        return ApiResponse(await self._service.replays().show(number(request.path_params["id"], "id")))

    async def start(self, _: Request, body: Body) -> Response:
        """Counts the jobs of a replay and, unless it is a dry run, starts it."""
        texts = {name: body.get(name, default="") for name in _FILTERS}
        chosen, rate = _asked(texts | {name: str(body.fields.get(name, "")) for name in ("limit", "rate")})
        replays = self._service.replays(body.actor)
        plan, started = await replays.plan(chosen), None
        if not body.dry_run:
            started = await replays.start(plan, chosen, rate_per_s=rate, why=body.why)
        return ApiResponse({"plan": plan, "replay": started})

    async def stop(self, request: Request, body: Body) -> Response:
        """Stops a replay."""
        replay_id = number(request.path_params["id"], "id")
        return ApiResponse(await self._service.replays(body.actor).stop(replay_id, why=body.why, dry_run=body.dry_run))


class ReplayPages(Pages):
    """The dashboard's pages for replays."""

    async def list(self, _: Request, session: Session) -> Response:
        """Shows the newest replays, and a form for a new one."""
        found = await self._service.replays().list()
        names = await self._service.destination_names()
        return self._templating.page(session, "replays.html", replays=found, names=names, rate=RATE_PER_S)

    async def preview(self, request: Request, session: Session) -> Response:
        """Shows what a replay would send, with the form that starts it."""
        refuse_unknown(request.query_params, _PARAMETERS)
        chosen, rate = _asked(request.query_params)
        plan = await self._service.replays().plan(chosen)
        given = filters_in(request.query_params, (*_FILTERS, "limit"))
        return self._templating.page(session, "replay.html", plan=plan, rate=rate, given=given)

    async def start(self, request: Request, session: Session) -> Response:
        """Starts the replay of a preview."""
        given = await self._guard.form(request, session)
        chosen, rate = _asked(given)
        replays = self._service.replays(session.actor)
        await replays.start(await replays.plan(chosen), chosen, rate_per_s=rate, why=given.get("why") or None)
        return self._guard.redirect("/replays")

    async def preview_stop(self, request: Request, session: Session) -> Response:
        """Shows what the stop of a replay would do, with the form that does it."""
        replay_id = number(request.path_params["id"], "id")
        replay = await self._service.replays().stop(replay_id, why=None, dry_run=True)
        outcome = Forecast(changes=True, sentence=replay.if_stopped)
        return self._templating.page(session, "confirm.html", verb="stop", name=replay_id, outcome=outcome)

    async def stop(self, request: Request, session: Session) -> Response:
        """Stops a replay."""
        given = await self._guard.form(request, session)
        replay_id = number(request.path_params["id"], "id")
        await self._service.replays(session.actor).stop(replay_id, why=given.get("why") or None)
        return self._guard.redirect("/replays")
