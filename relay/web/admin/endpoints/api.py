"""The routes of the API for endpoints. endpoints.yaml names them, and has their parameters and fields."""

import math
from collections.abc import Mapping
from typing import Any

from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from relay.database.connection.unstorable import traced_to
from relay.endpoints.scope import check_text
from relay.errors import AllowanceError, InvalidFieldError
from relay.model.destination import Role
from relay.web.admin.api import ApiResponse, Body
from relay.web.admin.endpoints.call import Call, parsed
from relay.web.admin.endpoints.handlers import Handler, Handlers
from relay.web.admin.guard import Endpoint, Guard, body, given_in
from relay.web.admin.openapi import endpoint_paths
from relay.web.admin.query import refuse_unknown


def routes(guard: Guard) -> list[Route]:
    """Returns the routes below /admin/api."""
    handlers = Handlers().by_operation()
    return [
        Route(path, _guarded(guard, handlers[operation["operationId"]], operation), methods=[method.upper()])
        for path, item in endpoint_paths().items()
        for method, operation in item.items()
    ]


def _guarded(guard: Guard, handler: Handler, operation: Mapping[str, Any]) -> Endpoint:
    takes = operation.get("takes")
    query = [each["name"] for each in operation.get("parameters", ()) if each["in"] == "query"]

    async def answer(request: Request, role: Role) -> Response:
        try:
            with traced_to(lambda: given_in(request)):
                return ApiResponse(await handler(await _call(request, role, takes)))
        except InvalidFieldError as error:
            return ApiResponse({"error": str(error), "field": error.field}, 400)
        except AllowanceError as error:
            raise HTTPException(429, str(error), {"Retry-After": str(math.ceil(error.retry_after_s))}) from None

    for_applications = "tenants" in operation.get("tags", ())
    return guard.api(answer, "admin" if takes else "viewer", query, "endpoints" if for_applications else None)


async def _call(request: Request, role: Role, takes: Mapping[str, Any] | None) -> Call:
    if takes is None:
        return Call(request, role, {name: value for name, value in request.query_params.items() if value}, "", None)
    refuse_unknown(request.query_params, ())
    given = request.state.fields = parsed(await body(request), takes)
    for name, most in (("by", 80), ("why", 1_000)):
        if len(text := given.get(name, "").strip()) > most or not (text.isprintable() or name == "why"):
            raise InvalidFieldError(name, f"expected at most {most:,} characters, without control characters")
        check_text(**{name: text})
    audit = Body(given, role, request.state.user)
    return Call(request, role, given, audit.actor, audit.why)
