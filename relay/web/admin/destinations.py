"""API routes and dashboard pages that pause, resume and test a destination. The pages first show a preview."""

from dataclasses import dataclass
from functools import partial
from typing import Annotated, Literal
from urllib.parse import quote

from pydantic import Field
from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from relay.operator.status.snapshot import Forecast
from relay.operator.trials.ping import Pinged, PingRequest
from relay.web.admin.access import Session
from relay.web.admin.current import DatabaseHandlers
from relay.web.admin.guard import Guard, submitted_fields
from relay.web.admin.inputs import SELECTION_FIELDS, By, ChangeBody, DryRun, Input, Text, Why, schema_doc
from relay.web.admin.operation import Caller, InlineSchema, post
from relay.web.admin.params import get_duration_s
from relay.web.admin.pause_form import load_pause
from relay.web.admin.templating import Pages, Templating
from relay.web.ui.stale_form import changed_since

PauseAction = Literal["pause", "resume"]
DEFAULT_PAUSE_REASON = "paused by an operator"


def page_routes(guard: Guard, templating: Templating) -> list[Route]:
    """Returns the routes of the pages, below /admin."""
    pages = DestinationPages(guard, templating)
    return [
        guard.get("/destinations/{name}/pause", partial(pages.preview, "pause"), "admin"),
        guard.post("/destinations/{name}/pause", pages.pause, form=partial(pages.preview, "pause")),
        guard.get("/destinations/{name}/resume", partial(pages.preview, "resume"), "admin", ("now",)),
        guard.post("/destinations/{name}/resume", pages.resume, ("now",), form=partial(pages.preview, "resume")),
        guard.get("/destinations/{name}/ping", pages.preview_ping, "admin"),
        guard.post("/destinations/{name}/ping", pages.ping, form=pages.preview_ping),
    ]


class _NameParams(Input):
    name: str


class _PauseBody(Input):
    rejected_fields = SELECTION_FIELDS

    duration: Annotated[Text, Field(alias="for")] = ""
    """End the pause after this time, such as 30m, 2h or 7d."""
    dry_run: DryRun = False
    why: Why = ""
    by: By = ""


class _ResumeBody(Input):
    rejected_fields = (*SELECTION_FIELDS, "for")

    now: bool = False
    """Also end the waits of open circuit breakers and of a Retry-After: a waiting job is sent within 5 s, even if its
    retry is not due, and more follow if it succeeds."""
    dry_run: DryRun = False
    why: Why = ""
    by: By = ""


@dataclass(frozen=True)
class _PauseState(InlineSchema):
    destination: str
    paused: bool
    changed: Annotated[bool, schema_doc("False if it was not paused or already had this very pause.")]


class DestinationApi(DatabaseHandlers):
    """The API's routes that pause, resume and test a destination."""

    @post("/v1/destinations/{name}/pause", "pause")
    async def pause(self, parameters: _NameParams, body: _PauseBody, caller: Caller) -> _PauseState | Forecast:
        """Stop every replica from sending to a destination; its jobs wait.

        This replaces the reason and the end of an earlier pause.
        """
        name, for_s = parameters.name, get_duration_s({"for": body.duration}, "for")
        registry = await self._service.registry(name, actor=caller.actor)
        if body.dry_run:
            return await registry.forecast(name, "pause")
        paused = await registry.pause(name, caller.why or DEFAULT_PAUSE_REASON, for_s=for_s)
        return _PauseState(name, paused=True, changed=paused.changed)

    @post("/v1/destinations/{name}/resume", "resume")
    async def resume(self, parameters: _NameParams, body: _ResumeBody, caller: Caller) -> _PauseState | Forecast:
        """Let every replica send to a destination again."""
        name = parameters.name
        registry = await self._service.registry(name, actor=caller.actor)
        if body.dry_run:
            return await registry.forecast(name, "resume", now=body.now)
        return _PauseState(name, paused=False, changed=await registry.resume(name, now=body.now, why=caller.why))

    @post("/v1/destinations/{name}/ping", "ping")
    async def ping(self, parameters: _NameParams, body: ChangeBody, caller: Caller) -> Pinged | PingRequest:
        """Send one signed test delivery from the answering replica, even if the destination is paused."""
        if body.dry_run:
            return self._service.ping_request(parameters.name)
        return await self._service.ping(parameters.name, actor=caller.actor, why=caller.why)


class DestinationPages(Pages):
    """The dashboard's pages that pause, resume and test a destination."""

    async def preview(self, verb: PauseAction, request: Request, session: Session) -> Response:
        """Shows the effect of pausing or resuming the destination, with a confirmation form."""
        name, now = request.path_params["name"], request.query_params.get("now") == "1"
        registry = await self._service.registry(name, actor=session.actor)
        outcome = await registry.forecast(name, verb, now=now, may_count=False)
        shown = (await load_pause(self._service.database, name)).fields
        return self._templating.page(
            session, "confirm.html", verb="now" if now else verb, name=name, outcome=outcome, shown=shown
        )

    async def pause(self, request: Request, session: Session) -> Response:
        """Stops every replica from sending to a destination."""
        name = request.path_params["name"]
        form = submitted_fields(request)
        registry = await self._service.registry(name, actor=session.actor)
        pause = await load_pause(self._service.database, name)
        if pause.merge_into(form):
            await registry.pause(name, form.get("why") or DEFAULT_PAUSE_REASON, for_s=pause.duration_s(form))
        return self._redirect_to_destination(name)

    async def resume(self, request: Request, session: Session) -> Response:
        """Lets every replica send to a destination again."""
        name = request.path_params["name"]
        form = submitted_fields(request)
        registry = await self._service.registry(name, actor=session.actor)
        pause = await load_pause(self._service.database, name)
        if pause.why is not None and changed_since(form.get("shown", ""), pause.fields):
            raise HTTPException(409, f"someone else paused {name} after you opened this form; it is still paused")
        await registry.resume(name, now=form.get("now") == "1", why=form.get("why") or None)
        return self._redirect_to_destination(name)

    async def preview_ping(self, request: Request, session: Session) -> Response:
        """Shows the request that a test delivery would send, with a confirmation form."""
        return self._templating.page(
            session, "ping.html", request=self._service.ping_request(request.path_params["name"]), pinged=None
        )

    async def ping(self, request: Request, session: Session) -> Response:
        """Sends a test delivery and shows the result."""
        form = submitted_fields(request)
        name = request.path_params["name"]
        pinged = await self._service.ping(name, actor=session.actor, why=form.get("why") or None)
        return self._templating.page(session, "ping.html", request=self._service.ping_request(name), pinged=pinged)

    def _redirect_to_destination(self, name: str) -> Response:
        return self._guard.redirect(f"/destinations/{quote(name, safe='')}")
