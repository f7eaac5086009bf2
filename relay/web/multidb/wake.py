"""The wake request, with which an application says that it has committed a job to a sleeping database."""

import hmac
from collections.abc import Callable, Sequence

from starlette.requests import Request
from starlette.responses import PlainTextResponse
from starlette.routing import Route

from relay.model.multidb import UNKNOWN_DATABASE, WAKE_HEADER


def routes(
    token: str | None, wake: Callable[[str], bool], stopping: Callable[[], bool] = lambda: False
) -> Sequence[Route]:
    """Returns `POST /wake` and `POST /wake/{database}`; none without a token. They read no body and use no database.

    `wake` gets the name, which is empty for a single database. It must return at once, with False for an unknown name.
    While the replica is `stopping`, it gets only the requests of applications, and must pass them on.
    """
    if token is None:
        return []
    known = token.encode()

    async def answer(request: Request) -> PlainTextResponse:
        scheme, _, offered = request.headers.get("authorization", "").partition(" ")
        # Wrong tokens block no address, unlike in the dashboard: one misconfigured application would delay the jobs of
        # all others behind the same proxy. The token is checked first, so that nobody else learns which names exist.
        if scheme.lower() != "bearer" or not hmac.compare_digest(offered.strip().encode(), known):
            text = "send Authorization: Bearer TOKEN, with the value of web.wake_token\n"
            return PlainTextResponse(text, 401, {"WWW-Authenticate": "Bearer"})
        if WAKE_HEADER in request.headers and stopping():
            return PlainTextResponse("this replica is stopping; ask another\n", 503, {"Connection": "close"})
        if not wake(request.path_params.get("database", "")):
            text = f"{UNKNOWN_DATABASE}: the path is /wake for a single database, and /wake/NAME for one of several\n"
            return PlainTextResponse(text, 404)
        return PlainTextResponse("", 202)

    return [Route(path, answer, methods=["POST"]) for path in ("/wake", "/wake/{database}")]
