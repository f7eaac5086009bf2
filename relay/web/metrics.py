"""The endpoint that Prometheus scrapes."""

from collections.abc import Callable, Sequence

from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from relay.telemetry.prometheus import CONTENT_TYPE


def routes(render: Callable[[], bytes]) -> Sequence[Route]:
    """Returns the `/metrics` route. `render` uses no database, and runs in a thread so as not to delay deliveries."""

    def scrape(_request: Request) -> Response:
        return Response(render(), media_type=CONTENT_TYPE)

    return [Route("/metrics", scrape)]
