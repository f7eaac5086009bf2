"""The JSON API: the dashboard's data and operations for programs. `relay.web.admin.openapi` describes it."""

import dataclasses
import json
import re
from collections.abc import Awaitable, Callable, Mapping
from datetime import UTC, datetime
from functools import partial
from typing import Any, TypeVar

from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import JSONResponse, Response
from starlette.routing import Route

from relay.model.destination import Role
from relay.operator.status.traffic import PERIODS
from relay.text.json_text import write_json
from relay.web.admin import deprecated
from relay.web.admin.access import actor
from relay.web.admin.current import InDatabase
from relay.web.admin.database_paths import PARAMETER
from relay.web.admin.guard import ApiHandler, Guard, body
from relay.web.admin.openapi import document, outline
from relay.web.admin.params import (
    JOB_FILTERS,
    chosen,
    cursor,
    filters_in,
    format_position,
    number,
    parse_position,
    selection,
    text,
)
from relay.web.admin.query import refuse_unknown, resembling
from relay.web.admin.service import CHANGES, MOST_AT_ONCE, Verb

T = TypeVar("T")

# How many jobs one page may have.
_LARGEST_PAGE = 100
_FIELDS = {
    "ids",
    "destination",
    "topic",
    "entity",
    "since",
    "until",
    "limit",
    "rate",
    "dry_run",
    "force",
    "delivered",
    "reset_attempts",
    "discard",
    "now",
    "for",
    "why",
    "by",
}
# The fields that limit a change. If one of them were ignored in the query, more would change than was asked for.
_LIMITING = ("dry_run", "destination", "topic", "entity", "since", "until", "limit", "for")
_NAME = re.compile(r"[^\x00-\x1f\x7f]{0,80}")
# PostgreSQL cannot store NUL characters or surrogates.
_TEXT = re.compile(r"[^\0\ud800-\udfff]{0,1000}", re.DOTALL)


class ApiResponse(JSONResponse):
    """Returns a dataclass or plain JSON data, with times in ISO 8601 (UTC).

    The JSON is ASCII, so that a terminal that shows it interprets no character of a payload or a response.
    """

    def render(self, content: Any) -> bytes:
        """Implements the interface of starlette."""
        plain = dataclasses.asdict(content) if dataclasses.is_dataclass(content) else content  # type: ignore[arg-type]
        return write_json(plain, default=_plain).encode()


def _plain(value: object) -> object:
    if isinstance(value, datetime):
        return value.astimezone(UTC).isoformat()
    if dataclasses.is_dataclass(value) and not isinstance(value, type):
        return dataclasses.asdict(value)
    raise TypeError(f"{type(value).__name__} cannot be written as JSON")


def explain(_: Request, status: int, sentence: str) -> Response:
    """Returns an error response."""
    return ApiResponse({"error": sentence}, status)


class Body:
    """The JSON object in the body of a change. `actor` and `why` are for the audit log."""

    def __init__(self, fields: Mapping[str, Any], role: Role, user: str | None) -> None:
        self.fields = fields
        name = self.get("by", default="").strip()
        if not _NAME.fullmatch(name):
            raise HTTPException(400, "by: expected at most 80 characters on one line")
        self.actor = actor(role, name, user)
        self.why = self.get("why", default="").strip() or None
        self.dry_run = self.get("dry_run", default=False)

    def get(self, name: str, *, default: T) -> T:
        """Returns a field of the type of its default. Raises HTTPException 400 for another type."""
        value = self.fields.get(name, default)
        if type(value) is not type(default):
            raise HTTPException(400, f"{name}: expected {'true or false' if isinstance(default, bool) else 'text'}")
        if isinstance(value, str) and not _TEXT.fullmatch(value):
            raise HTTPException(400, f"{name}: expected at most 1,000 characters, without NUL characters or surrogates")
        return value

    def ids(self) -> list[int]:
        """Returns the ids of the jobs to change."""
        ids = self.fields.get("ids")
        if not isinstance(ids, list) or not 1 <= len(ids) <= MOST_AT_ONCE:
            raise HTTPException(400, f"ids: expected a list of 1 to {MOST_AT_ONCE} ids")
        return [number(str(each), "ids") for each in ids]


ChangeHandler = Callable[[Request, Body], Awaitable[Response]]


def change(handler: ChangeHandler) -> ApiHandler:
    """Gives a handler the JSON object in the request body, {} for an empty one."""

    async def answer(request: Request, role: Role) -> Response:
        try:
            fields = json.loads(await body(request) or b"{}")
        except (ValueError, RecursionError):
            fields = None
        if not isinstance(fields, dict):
            raise HTTPException(400, "the body is not a JSON object")
        request.state.fields = fields
        if unknown := sorted(fields.keys() - _FIELDS):
            raise HTTPException(400, f"unknown field: {', '.join(unknown)}")
        if found := resembling(request.query_params, (), _LIMITING):
            raise HTTPException(400, f"unknown parameter: {found[0]}; {found[1]} belongs in the JSON body")
        if not request.path_params.keys() - {PARAMETER} and "ids" not in fields:
            refuse_unknown(request.query_params, ())
        return await handler(request, Body(fields, role, request.state.user))

    return answer


def document_route(guard: Guard, *, several: bool) -> Route:
    """Returns the route of the OpenAPI document, for a single database or for `several`."""

    async def openapi(_: Request, __: Role) -> Response:
        return ApiResponse({**document(several=several), "servers": [{"url": f"{guard.base}/api"}]})

    return Route("/openapi.json", guard.api(openapi, "viewer", also="endpoints"), methods=["GET"])


def routes(guard: Guard) -> list[Route]:
    """Returns the routes of this module, below /admin/api. openapi.yaml has the query parameters of each."""
    api, paths = Api(), outline()["paths"]
    reads = {
        "/v1/status": api.status,
        "/v1/traffic": api.traffic,
        "/v1/dead": api.dead,
        "/v1/dead/groups": api.dead_groups,
        "/v1/jobs": api.jobs,
        "/v1/jobs/{id}": api.job,
        "/v1/operations": api.operations,
        "/v1/captures": api.captures,
    }
    changes: dict[str, ChangeHandler] = {
        **{f"/v1{each.path}": partial(api.change, verb) for verb, each in CHANGES.items()},
        "/v1/jobs/{id}/cancel": api.cancel,
        "/v1/route": api.route,
    }

    def query(path: str) -> list[str]:
        return [each["name"] for each in paths[path]["get"].get("parameters", ()) if each["in"] == "query"]

    return [
        *(Route(path, guard.api(handler, "viewer", query(path)), methods=["GET"]) for path, handler in reads.items()),
        *(Route(path, guard.api(change(handler), "admin"), methods=["POST"]) for path, handler in changes.items()),
    ]


class Api(InDatabase):
    """The handlers. Reads get the role of the request's token, changes the body."""

    async def status(self, _: Request, __: Role) -> Response:
        """Returns a snapshot of the outbox."""
        return ApiResponse(deprecated.status(self._service, await self._service.overview()))

    async def traffic(self, request: Request, _: Role) -> Response:
        """Returns what all replicas did in a period."""
        query = request.query_params
        period, destination = chosen(query, "period", PERIODS) or "1h", text(query, "destination")
        steps = await self._service.traffic(period, destination)
        return ApiResponse({"steps": steps, **deprecated.traffic(self._service, destination)})

    async def dead(self, request: Request, _: Role) -> Response:
        """Returns a page of dead letters."""
        query = request.query_params
        most = number(query.get("limit", "50"), "limit", _LARGEST_PAGE)
        page = await self._service.dead_letters(selection(filters_in(query)), after=parse_position(query), most=most)
        return ApiResponse({"letters": page.jobs, "after": format_position(page.after), "range": page.range})

    async def dead_groups(self, request: Request, _: Role) -> Response:
        """Returns the largest groups of dead letters."""
        query = request.query_params
        most = number(query.get("limit", "50"), "limit", _LARGEST_PAGE)
        return ApiResponse(await self._service.dead_groups(selection(filters_in(query)), most=most))

    async def jobs(self, request: Request, role: Role) -> Response:
        """Returns a page of jobs in any status."""
        query = request.query_params
        most = number(query.get("limit", "50"), "limit", _LARGEST_PAGE)
        filters, after = filters_in(query, JOB_FILTERS), cursor(query)
        page = await self._service.jobs(filters, role, after=after, most=most)
        if after is None:
            page = await self._service.with_open_jobs(page, filters)
        if filters.keys() == {"key"} and after is None:
            page = await deprecated.or_by_id(self._service, page, filters["key"])
        return ApiResponse(await deprecated.jobs(self._service, page) if "key" in filters else page)

    async def job(self, request: Request, role: Role) -> Response:
        """Returns one job."""
        view = await self._service.job(number(request.path_params["id"], "id"), role)
        return ApiResponse(await deprecated.job(self._service, view))

    async def operations(self, request: Request, _: Role) -> Response:
        """Returns the newest entries of the audit log."""
        return ApiResponse({"operations": await self._service.operations(text(request.query_params, "destination"))})

    async def captures(self, _: Request, role: Role) -> Response:
        """Returns the captured tables."""
        return ApiResponse(await self._service.captures(role))

    async def change(self, verb: Verb, _: Request, body: Body) -> Response:
        """Changes many jobs."""
        destination = body.get("destination", default="")
        if ("ids" in body.fields) == bool(destination):
            raise HTTPException(400, "expected either ids or a destination")
        # If they were ignored, jobs outside of them would be changed.
        if filters := sorted(name for name in ("topic", "entity", "since", "until", "limit") if body.fields.get(name)):
            raise HTTPException(
                400, f"{', '.join(filters)}: not a field of this route; list the jobs, and pass their ids"
            )
        options = {name: body.get(name, default=False) for name in CHANGES[verb].options}
        which = destination or body.ids()
        report = await self._service.change(
            verb, which, actor=body.actor, dry_run=body.dry_run, why=body.why, **options
        )
        return ApiResponse({**dataclasses.asdict(report), "more": bool(destination) and report.matched >= MOST_AT_ONCE})

    async def cancel(self, request: Request, body: Body) -> Response:
        """Cancels one job."""
        job_id = number(request.path_params["id"], "id")
        return ApiResponse(await self._service.cancel(job_id, actor=body.actor, why=body.why, dry_run=body.dry_run))

    async def route(self, _: Request, body: Body) -> Response:
        """Routes unrouted jobs."""
        topic = body.get("topic", default="") or None
        return ApiResponse(await self._service.route(topic, actor=body.actor, dry_run=body.dry_run, why=body.why))
