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
from relay.web.admin.access import format_actor
from relay.web.admin.guard import Guard, read_body
from relay.web.admin.operation import ApiOperation, Caller, InlineSchema, declared_operations
from relay.web.admin.unknown_params import find_similar, reject_unknown, reject_unsupported_filters
from relay.web.multidb.paths import DATABASE_PARAM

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
    if isinstance(value, InlineSchema):
        # `asdict` would copy a topic's example, and the copy would lose its repeated keys.
        return vars(value)
    if dataclasses.is_dataclass(value) and not isinstance(value, type):
        return dataclasses.asdict(value)
    raise TypeError(f"{type(value).__name__} cannot be written as JSON")


def render_error(_: Request, status: int, sentence: str) -> Response:
    """Returns an error response."""
    return ApiResponse({"error": sentence}, status)


class ApiRouter:
    """Serves the operations that the class of `handlers` declares. A token with the role `also` opens them too."""

    def __init__(self, handlers: object, extra_role: Role | None = None) -> None:
        self._handlers = handlers
        self._also = extra_role

    def routes(self, guard: Guard) -> list[Route]:
        """Returns the routes below /admin/api."""
        routes = []
        for each in declared_operations(type(self._handlers)):
            role: Role = "viewer" if each.method == "GET" else "admin"
            endpoint = guard.api(partial(self._handle, each), role, each.query, self._also)
            routes.append(Route(each.path, endpoint, methods=[each.method]))
        return routes

    async def _handle(self, operation: ApiOperation, request: Request, role: Role) -> Response:
        implied = {name: unquote(text) for name, text in request.path_params.items()} | dict(operation.implied_filters)
        reject_unsupported_filters(request.query_params, operation.query, operation.item_fields, implied)
        model = operation.body
        sent = model.parse(await self._read_fields(request, model.field_names())) if model else None
        parameters = operation.parameters.parse({**self._query(request), **request.path_params})
        by, why = getattr(sent, "by", "").strip(), getattr(sent, "why", "").strip()
        caller = Caller(role, format_actor(role, by, request.state.user), why or None)
        offered = {"parameters": parameters, "body": sent, "caller": caller}
        arguments = {name: value for name, value in offered.items() if name in operation.handler.__annotations__}
        return ApiResponse(await operation.handler(self._handlers, **arguments))

    def _query(self, request: Request) -> Mapping[str, str]:
        return request.query_params

    async def _read_fields(self, request: Request, known: list[str]) -> dict[str, Any]:
        """Returns the JSON object in the body of a change, {} for an empty one."""
        try:
            fields = json.loads(await read_body(request) or b"{}")
        except (ValueError, RecursionError):
            fields = None
        if not isinstance(fields, dict):
            raise HTTPException(400, "the body is not a JSON object")
        request.state.fields = fields
        if unknown := sorted(fields.keys() - known - _TOLERATED):
            raise HTTPException(400, f"unknown field: {', '.join(unknown)}")
        if found := find_similar(request.query_params, (), _LIMITING):
            raise HTTPException(400, f"unknown parameter: {found[0]}; {found[1]} belongs in the JSON body")
        if not request.path_params.keys() - {DATABASE_PARAM} and not ("ids" in known and "ids" in fields):
            reject_unknown(request.query_params, ())
        return fields
