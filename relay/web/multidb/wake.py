"""The wake endpoint, which an application calls after committing a job to a sleeping database."""

import hmac
from collections.abc import Callable, Sequence

from starlette.requests import Request
from starlette.responses import PlainTextResponse
from starlette.routing import Route

from relay.model.multidb import UNKNOWN_DATABASE, WAKE_HEADER


def routes(
    token: str | None, wake: Callable[[str], bool], stopping: Callable[[], bool] = lambda: False
) -> Sequence[Route]:
    """Returns the routes `POST /wake` and `POST /wake/{database}`, or no routes if `token` is None.

    The handler reads no body and uses no database. It calls `wake` with the database name ("" in single-database mode).
    `wake` must not block, and returns False for an unknown name. While the replica is stopping, wake requests from
    other replicas are rejected, and `wake` must forward requests from applications.
    """
    if token is None:
        return []
    expected = token.encode()

    async def respond(request: Request) -> PlainTextResponse:
        scheme, _, presented = request.headers.get("authorization", "").partition(" ")
        # Unlike the dashboard, this does not block an address after wrong tokens: one misconfigured application would
        # delay the jobs of all applications behind the same proxy. The token is checked before the database name, so
        # that unauthenticated clients cannot discover which names exist.
        if scheme.lower() != "bearer" or not hmac.compare_digest(presented.strip().encode(), expected):
            text = "send Authorization: Bearer TOKEN, with the value of web.wake_token\n"
            return PlainTextResponse(text, 401, {"WWW-Authenticate": "Bearer"})
        if WAKE_HEADER in request.headers and stopping():
            return PlainTextResponse("this replica is stopping; ask another\n", 503, {"Connection": "close"})
        if not wake(request.path_params.get("database", "")):
            text = f"{UNKNOWN_DATABASE}: the path is /wake for a single database, and /wake/NAME for one of several\n"
            return PlainTextResponse(text, 404)
        return PlainTextResponse("", 202)

    return [Route(path, respond, methods=["POST"]) for path in ("/wake", "/wake/{database}")]
