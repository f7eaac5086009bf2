"""The router of the endpoints API. It validates more strictly than `ApiRouter`, and errors name the invalid `field`."""

import math
from collections.abc import Mapping
from typing import Any

from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from relay.database.connection.invalid_text import translate_text_errors
from relay.errors import InvalidFieldError, QuotaExceededError
from relay.model.destination import Role
from relay.text.json_text import RawNumber, read_json
from relay.web.admin.api_router import ApiResponse, ApiRouter
from relay.web.admin.endpoints.handlers import OperatorApi, TenantApi
from relay.web.admin.guard import Guard, read_body, request_inputs
from relay.web.admin.operation import ApiOperation
from relay.web.admin.unknown_params import reject_unknown


def routes(guard: Guard) -> list[Route]:
    """Returns the routes below /admin/api."""
    return [
        *_EndpointsRouter(TenantApi(), extra_role="endpoints").routes(guard),
        *_EndpointsRouter(OperatorApi()).routes(guard),
    ]


class _EndpointsRouter(ApiRouter):
    async def _handle(self, operation: ApiOperation, request: Request, role: Role) -> Response:
        try:
            with translate_text_errors(lambda: request_inputs(request)):
                return await super()._handle(operation, request, role)
        except InvalidFieldError as error:
            return ApiResponse({"error": str(error), "field": error.field}, 400)
        except QuotaExceededError as error:
            raise HTTPException(429, str(error), {"Retry-After": str(math.ceil(error.retry_after_s))}) from None

    def _query(self, request: Request) -> Mapping[str, str]:
        return {name: value for name, value in request.query_params.items() if value}

    async def _read_fields(self, request: Request, known: list[str]) -> dict[str, Any]:
        reject_unknown(request.query_params, ())
        try:
            body = read_json(await read_body(request) or b"{}")
        except ValueError as error:
            raise InvalidFieldError("body", f"expected a JSON object ({error})") from None
        if not isinstance(body, dict):
            raise InvalidFieldError("body", "expected a JSON object")
        if unknown := [name for name in body if name not in known]:
            raise InvalidFieldError(unknown[0][:80], f"unknown field; expected {', '.join(sorted(known))}")
        # Convert top-level numbers to float. Only numbers nested in a payload filter need their full precision.
        fields = {name: float(value.text) if isinstance(value, RawNumber) else value for name, value in body.items()}
        request.state.fields = fields
        return fields
