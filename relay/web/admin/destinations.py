"""Pauses, resumes and tests a destination, in the API and on the dashboard, where a dry run comes first."""

from functools import partial
from typing import Literal
from urllib.parse import quote

from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from relay.web.admin.access import Session
from relay.web.admin.api import ApiResponse, Body, change
from relay.web.admin.current import InDatabase
from relay.web.admin.guard import Guard
from relay.web.admin.params import duration_s
from relay.web.admin.templating import Pages, Templating

Verb = Literal["pause", "resume"]
REASON = "paused by an operator"


def api_routes(guard: Guard) -> list[Route]:
    """Returns the routes below /admin/api."""
    api = DestinationApi()
    handlers = {"pause": api.pause, "resume": api.resume, "ping": api.ping}
    return [
        Route(f"/v1/destinations/{{name}}/{verb}", guard.api(change(handler), "admin"), methods=["POST"])
        for verb, handler in handlers.items()
    ]


def page_routes(guard: Guard, templating: Templating) -> list[Route]:
    """Returns the routes of the pages, below /admin."""
    pages = DestinationPages(guard, templating)
    return [
        guard.get("/destinations/{name}/pause", partial(pages.preview, "pause"), "admin"),
        guard.post("/destinations/{name}/pause", pages.pause),
        guard.get("/destinations/{name}/resume", partial(pages.preview, "resume"), "admin", ("now",)),
        guard.post("/destinations/{name}/resume", pages.resume, ("now",)),
        guard.get("/destinations/{name}/ping", pages.preview_ping, "admin"),
        guard.post("/destinations/{name}/ping", pages.ping),
    ]


class DestinationApi(InDatabase):
    """The API's handlers that pause, resume and test a destination."""

    async def pause(self, request: Request, body: Body) -> Response:
        """Stops every replica from sending to a destination."""
        name = request.path_params["name"]
        for_s = duration_s({"for": body.get("for", default="")}, "for")
        registry = await self._service.registry(name, actor=body.actor)
        if body.dry_run:
            return ApiResponse(await registry.forecast(name, "pause"))
        paused = await registry.pause(name, body.why or REASON, for_s=for_s)
        return ApiResponse({"destination": name, "paused": True, "changed": paused.changed})

    async def resume(self, request: Request, body: Body) -> Response:
        """Lets every replica send to a destination again."""
        name, now = request.path_params["name"], body.get("now", default=False)
        registry = await self._service.registry(name, actor=body.actor)
        if body.dry_run:
            return ApiResponse(await registry.forecast(name, "resume", now=now))
        changed = await registry.resume(name, now=now, why=body.why)
        return ApiResponse({"destination": name, "paused": False, "changed": changed})

    async def ping(self, request: Request, body: Body) -> Response:
        """Sends a test delivery."""
        name = request.path_params["name"]
        if body.dry_run:
            return ApiResponse(self._service.ping_request(name))
        return ApiResponse(await self._service.ping(name, actor=body.actor, why=body.why))


class DestinationPages(Pages):
    """The dashboard's pages that pause, resume and test a destination."""

    async def preview(self, verb: Verb, request: Request, session: Session) -> Response:
        """Shows what a pause or resumption would do, with the form that does it."""
        name, now = request.path_params["name"], request.query_params.get("now") == "1"
        registry = await self._service.registry(name, actor=session.actor)
        outcome = await registry.forecast(name, verb, now=now)
        return self._templating.page(session, "confirm.html", verb="now" if now else verb, name=name, outcome=outcome)

    async def pause(self, request: Request, session: Session) -> Response:
        """Stops every replica from sending to a destination."""
        name = request.path_params["name"]
        given = await self._guard.form(request, session)
        registry = await self._service.registry(name, actor=session.actor)
        await registry.pause(name, given.get("why") or REASON, for_s=duration_s(given, "for"))
        return self._back(name)

    async def resume(self, request: Request, session: Session) -> Response:
        """Lets every replica send to a destination again."""
        name = request.path_params["name"]
        given = await self._guard.form(request, session)
        registry = await self._service.registry(name, actor=session.actor)
        await registry.resume(name, now=given.get("now") == "1", why=given.get("why") or None)
        return self._back(name)

    async def preview_ping(self, request: Request, session: Session) -> Response:
        """Shows what a test delivery would send, with the form that sends it."""
        return self._templating.page(
            session, "ping.html", request=self._service.ping_request(request.path_params["name"]), pinged=None
        )

    async def ping(self, request: Request, session: Session) -> Response:
        """Sends a test delivery, and explains the outcome."""
        given = await self._guard.form(request, session)
        name = request.path_params["name"]
        pinged = await self._service.ping(name, actor=session.actor, why=given.get("why") or None)
        return self._templating.page(session, "ping.html", request=self._service.ping_request(name), pinged=pinged)

    def _back(self, name: str) -> Response:
        return self._guard.redirect(f"/destinations/{quote(name, safe='')}")
