"""Serves the declared routes of the API: reads a request, calls its handler, and writes the response."""

import dataclasses
import json
from collections.abc import Mapping
from datetime import UTC, datetime
from functools import partial
from typing import Any
from urllib.parse import unquote

from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import JSONResponse, Response
from starlette.routing import Route

from relay.model.destination import Role
from relay.text.json_text import write_json
from relay.web.admin.access import actor
from relay.web.admin.guard import Guard, body
from relay.web.admin.operation import Caller, Operation, Unnamed, operations_of
from relay.web.admin.query import refuse_fields, refuse_unknown, resembling
from relay.web.databases.paths import PARAMETER

# The fields that limit a change. If one of them were ignored in the query, more would change than was asked for.
_LIMITING = ("dry_run", "destination", "topic", "entity", "since", "until", "limit", "for")
# Released clients may send these with any change. So a route ignores those that it lacks, unless they are `misleading`.
_TOLERATED = {*_LIMITING, "ids", "rate", "force", "delivered", "reset_attempts", "discard", "now"}


class ApiResponse(JSONResponse):
    """Returns a dataclass or plain JSON data, with times in ISO 8601 (UTC).

    The JSON is ASCII, so that a terminal that shows it interprets no character of a payload or a response.
    """

    def render(self, content: Any) -> bytes:
        """Implements the interface of starlette."""
        return write_json(content, default=_plain).encode()


def _plain(value: object) -> object:
    if isinstance(value, datetime):
        return value.astimezone(UTC).isoformat()
    if isinstance(value, Unnamed):
        # `asdict` would copy a topic's example, and the copy would lose its repeated keys.
        return vars(value)
    if dataclasses.is_dataclass(value) and not isinstance(value, type):
        return dataclasses.asdict(value)
    raise TypeError(f"{type(value).__name__} cannot be written as JSON")


def explain(_: Request, status: int, sentence: str) -> Response:
    """Returns an error response."""
    return ApiResponse({"error": sentence}, status)


class Serving:
    """Serves the operations that the class of `handlers` declares. A token with the role `also` opens them too."""

    def __init__(self, handlers: object, also: Role | None = None) -> None:
        self._handlers = handlers
        self._also = also

    def routes(self, guard: Guard) -> list[Route]:
        """Returns the routes below /admin/api."""
        routes = []
        for each in operations_of(type(self._handlers)):
            role: Role = "viewer" if each.method == "GET" else "admin"
            endpoint = guard.api(partial(self._answer, each), role, each.query, self._also)
            routes.append(Route(each.path, endpoint, methods=[each.method]))
        return routes

    async def _answer(self, operation: Operation, request: Request, role: Role) -> Response:
        implied = {name: unquote(text) for name, text in request.path_params.items()} | dict(operation.implies)
        refuse_fields(request.query_params, operation.query, operation.listed_fields, implied)
        model = operation.body
        sent = model.read(await self._fields(request, model.names())) if model else None
        parameters = operation.parameters.read({**self._query(request), **request.path_params})
        by, why = getattr(sent, "by", "").strip(), getattr(sent, "why", "").strip()
        caller = Caller(role, actor(role, by, request.state.user), why or None)
        offered = {"parameters": parameters, "body": sent, "caller": caller}
        arguments = {name: value for name, value in offered.items() if name in operation.handler.__annotations__}
        return ApiResponse(await operation.handler(self._handlers, **arguments))

    def _query(self, request: Request) -> Mapping[str, str]:
        return request.query_params

    async def _fields(self, request: Request, known: list[str]) -> dict[str, Any]:
        """Returns the JSON object in the body of a change, {} for an empty one."""
        try:
            fields = json.loads(await body(request) or b"{}")
        except (ValueError, RecursionError):
            fields = None
        if not isinstance(fields, dict):
            raise HTTPException(400, "the body is not a JSON object")
        request.state.fields = fields
        if unknown := sorted(fields.keys() - known - _TOLERATED):
            raise HTTPException(400, f"unknown field: {', '.join(unknown)}")
        if found := resembling(request.query_params, (), _LIMITING):
            raise HTTPException(400, f"unknown parameter: {found[0]}; {found[1]} belongs in the JSON body")
        if not request.path_params.keys() - {PARAMETER} and not ("ids" in known and "ids" in fields):
            refuse_unknown(request.query_params, ())
        return fields
