"""Every route of the dashboard and the API, with an example of a request."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from starlette.applications import Starlette
from starlette.routing import BaseRoute, Mount, Route
from starlette.staticfiles import StaticFiles


@dataclass(frozen=True)
class Asked:
    """A route and an example of its URL and fields. `changes` needs the admin role, `open` needs no login."""

    method: str
    path: str
    example: str
    changes: bool = False
    ids: str = "1"
    destination: str = ""
    open: bool = False


LOOK = [
    Asked("GET", "/admin/", "/admin/"),
    Asked("GET", "/admin/destinations/{name}", "/admin/destinations/billing"),
    Asked("GET", "/admin/destinations", "/admin/destinations"),
    Asked("GET", "/admin/dead", "/admin/dead"),
    Asked("GET", "/admin/dead/groups", "/admin/dead/groups"),
    Asked("GET", "/admin/jobs", "/admin/jobs?q=binary"),
    Asked("GET", "/admin/jobs/{id}", "/admin/jobs/1"),
    Asked("GET", "/admin/entity", "/admin/entity?key=order-1"),
    Asked("GET", "/admin/attempts", "/admin/attempts"),
    Asked("GET", "/admin/operations", "/admin/operations"),
    Asked("GET", "/admin/captures", "/admin/captures"),
    Asked("GET", "/admin/replays", "/admin/replays"),
    Asked("GET", "/admin/replays/new", "/admin/replays/new?destination=search", changes=True),
    Asked("GET", "/admin/dead/redrive", "/admin/dead/redrive?id=1", changes=True),
    Asked("GET", "/admin/dead/discard", "/admin/dead/discard?id=1", changes=True),
    Asked("GET", "/admin/jobs/retry", "/admin/jobs/retry?id=131", changes=True),
    Asked("GET", "/admin/jobs/cancel", "/admin/jobs/cancel?all=1&status=blocked", changes=True),
    Asked("GET", "/admin/jobs/erase", "/admin/jobs/erase?id=1", changes=True),
    Asked("GET", "/admin/route", "/admin/route", changes=True),
    Asked("GET", "/admin/jobs/{id}/cancel", "/admin/jobs/117/cancel", changes=True),
    Asked("GET", "/admin/replays/{id}/stop", "/admin/replays/1/stop", changes=True),
    Asked("GET", "/admin/destinations/{name}/ping", "/admin/destinations/billing/ping", changes=True),
    Asked("GET", "/admin/destinations/{name}/pause", "/admin/destinations/billing/pause", changes=True),
    Asked("GET", "/admin/destinations/{name}/resume", "/admin/destinations/shipping/resume", changes=True),
    Asked("GET", "/admin/destinations/{name}/send", "/admin/destinations/billing/send", changes=True),
]
FORMS = [
    Asked("POST", "/admin/dead/redrive", "/admin/dead/redrive", changes=True),
    Asked("POST", "/admin/dead/discard", "/admin/dead/discard", changes=True),
    Asked("POST", "/admin/jobs/retry", "/admin/jobs/retry", changes=True, ids="131"),
    Asked("POST", "/admin/replays", "/admin/replays", changes=True, destination="search"),
    Asked("POST", "/admin/replays/{id}/stop", "/admin/replays/1/stop", changes=True),
    Asked("POST", "/admin/jobs/cancel", "/admin/jobs/cancel", changes=True, ids="117"),
    Asked("POST", "/admin/jobs/erase", "/admin/jobs/erase", changes=True, ids="116"),
    Asked("POST", "/admin/route", "/admin/route", changes=True),
    Asked("POST", "/admin/jobs/{id}/cancel", "/admin/jobs/117/cancel", changes=True),
    Asked("POST", "/admin/destinations/{name}/ping", "/admin/destinations/billing/ping", changes=True),
    Asked("POST", "/admin/destinations/{name}/send", "/admin/destinations/billing/send", changes=True, ids="131"),
    Asked("POST", "/admin/destinations/{name}/pause", "/admin/destinations/billing/pause", changes=True),
    Asked("POST", "/admin/destinations/{name}/resume", "/admin/destinations/shipping/resume", changes=True),
]
API = [
    Asked("GET", "/admin/api/openapi.json", "/admin/api/openapi.json"),
    Asked("GET", "/admin/api/v1/status", "/admin/api/v1/status"),
    Asked("GET", "/admin/api/v1/traffic", "/admin/api/v1/traffic"),
    Asked("GET", "/admin/api/v1/dead", "/admin/api/v1/dead"),
    Asked("GET", "/admin/api/v1/dead/groups", "/admin/api/v1/dead/groups"),
    Asked("GET", "/admin/api/v1/jobs", "/admin/api/v1/jobs?key=binary"),
    Asked("GET", "/admin/api/v1/jobs/{id}", "/admin/api/v1/jobs/1"),
    Asked("GET", "/admin/api/v1/captures", "/admin/api/v1/captures"),
    Asked("GET", "/admin/api/v1/operations", "/admin/api/v1/operations"),
    Asked("GET", "/admin/api/v1/replays", "/admin/api/v1/replays"),
    Asked("GET", "/admin/api/v1/replays/{id}", "/admin/api/v1/replays/1"),
    Asked("POST", "/admin/api/v1/replays", "/admin/api/v1/replays", changes=True),
    Asked("POST", "/admin/api/v1/replays/{id}/stop", "/admin/api/v1/replays/1/stop", changes=True),
    Asked("POST", "/admin/api/v1/dead/redrive", "/admin/api/v1/dead/redrive", changes=True),
    Asked("POST", "/admin/api/v1/dead/discard", "/admin/api/v1/dead/discard", changes=True),
    Asked("POST", "/admin/api/v1/jobs/retry", "/admin/api/v1/jobs/retry", changes=True),
    Asked("POST", "/admin/api/v1/jobs/cancel", "/admin/api/v1/jobs/cancel", changes=True),
    Asked("POST", "/admin/api/v1/jobs/erase", "/admin/api/v1/jobs/erase", changes=True),
    Asked("POST", "/admin/api/v1/route", "/admin/api/v1/route", changes=True),
    Asked("POST", "/admin/api/v1/destinations/{name}/ping", "/admin/api/v1/destinations/billing/ping", changes=True),
    Asked("POST", "/admin/api/v1/jobs/{id}/cancel", "/admin/api/v1/jobs/117/cancel", changes=True),
    Asked("POST", "/admin/api/v1/destinations/{name}/pause", "/admin/api/v1/destinations/billing/pause", changes=True),
    Asked(
        "POST", "/admin/api/v1/destinations/{name}/resume", "/admin/api/v1/destinations/shipping/resume", changes=True
    ),
]
# The status for an empty body with the admin token.
EMPTY_BODY = {
    "/admin/api/v1/dead/redrive": 400,
    "/admin/api/v1/dead/discard": 400,
    "/admin/api/v1/jobs/retry": 400,
    "/admin/api/v1/replays": 400,
    "/admin/api/v1/jobs/cancel": 400,
    "/admin/api/v1/jobs/erase": 400,
    "/admin/dead/redrive": 400,
    "/admin/dead/discard": 400,
}


def is_for_endpoints(path: str) -> bool:
    """Whether tests/integration/endpoints tries this route with each token."""
    return not {"tenants", "topics", "endpoints"}.isdisjoint(path.split("/"))


def all_routes(routes: Sequence[BaseRoute], prefix: str = "") -> Iterator[tuple[str, str]]:
    """Yields the method and the path of every route."""
    for route in routes:
        if isinstance(route, Route):
            yield from ((method, prefix + route.path) for method in (route.methods or set()) - {"HEAD"})
        elif isinstance(route, Mount) and isinstance(route.app, StaticFiles):
            yield "GET", prefix + route.path
        elif isinstance(route, Mount):
            below = route.app.routes if isinstance(route.app, Starlette) else route.routes
            yield from all_routes(below, prefix + route.path)
