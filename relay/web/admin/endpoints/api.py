"""Serves the API for endpoints. It refuses more than the rest of the API, and its errors name the invalid `field`."""

import math
from collections.abc import Mapping
from typing import Any

from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from relay.database.connection.unstorable import traced_to
from relay.errors import AllowanceError, InvalidFieldError
from relay.model.destination import Role
from relay.text.json_text import Number, read_json
from relay.web.admin.endpoints.handlers import OversightApi, TenantApi
from relay.web.admin.guard import Guard, body, given_in
from relay.web.admin.operation import Operation
from relay.web.admin.query import refuse_unknown
from relay.web.admin.serving import ApiResponse, Serving


def routes(guard: Guard) -> list[Route]:
    """Returns the routes below /admin/api."""
    return [*_Serving(TenantApi(), also="endpoints").routes(guard), *_Serving(OversightApi()).routes(guard)]


class _Serving(Serving):
    async def _answer(self, operation: Operation, request: Request, role: Role) -> Response:
        try:
            with traced_to(lambda: given_in(request)):
                return await super()._answer(operation, request, role)
        except InvalidFieldError as error:
            return ApiResponse({"error": str(error), "field": error.field}, 400)
        except AllowanceError as error:
            raise HTTPException(429, str(error), {"Retry-After": str(math.ceil(error.retry_after_s))}) from None

    def _query(self, request: Request) -> Mapping[str, str]:
        return {name: value for name, value in request.query_params.items() if value}

    async def _fields(self, request: Request, known: list[str]) -> dict[str, Any]:
        refuse_unknown(request.query_params, ())
        try:
            given = read_json(await body(request) or b"{}")
        except ValueError as error:
            raise InvalidFieldError("body", f"expected a JSON object ({error})") from None
        if not isinstance(given, dict):
            raise InvalidFieldError("body", "expected a JSON object")
        if unknown := [name for name in given if name not in known]:
            raise InvalidFieldError(unknown[0][:80], f"unknown field; expected {', '.join(sorted(known))}")
        # Only the numbers within a filter need all their digits.
        fields = {name: float(value.text) if isinstance(value, Number) else value for name, value in given.items()}
        request.state.fields = fields
        return fields
