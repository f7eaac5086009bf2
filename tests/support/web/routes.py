"""Every route of the dashboard and the API, each with an example request."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from starlette.applications import Starlette
from starlette.routing import BaseRoute, Mount, Route
from starlette.staticfiles import StaticFiles


@dataclass(frozen=True)
class RouteCase:
    """A route with an example URL and form fields. `changes` means admin only, and `open` means no login is needed."""

    method: str
    path: str
    example: str
    changes: bool = False
    ids: str = "1"
    destination: str = ""
    open: bool = False


PAGES = [
    RouteCase("GET", "/admin/", "/admin/"),
    RouteCase("GET", "/admin/destinations/{name}", "/admin/destinations/billing"),
    RouteCase("GET", "/admin/destinations", "/admin/destinations"),
    RouteCase("GET", "/admin/dead", "/admin/dead"),
    RouteCase("GET", "/admin/dead/groups", "/admin/dead/groups"),
    RouteCase("GET", "/admin/jobs", "/admin/jobs?q=binary"),
    RouteCase("GET", "/admin/jobs/{id}", "/admin/jobs/1"),
    RouteCase("GET", "/admin/entity", "/admin/entity?key=order-1"),
    RouteCase("GET", "/admin/attempts", "/admin/attempts"),
    RouteCase("GET", "/admin/operations", "/admin/operations"),
    RouteCase("GET", "/admin/captures", "/admin/captures"),
    RouteCase("GET", "/admin/replays", "/admin/replays"),
    RouteCase("GET", "/admin/replays/new", "/admin/replays/new?destination=search", changes=True),
    RouteCase("GET", "/admin/dead/redrive", "/admin/dead/redrive?id=1", changes=True),
    RouteCase("GET", "/admin/dead/discard", "/admin/dead/discard?id=1", changes=True),
    RouteCase("GET", "/admin/jobs/retry", "/admin/jobs/retry?id=131", changes=True),
    RouteCase("GET", "/admin/jobs/cancel", "/admin/jobs/cancel?all=1&status=blocked", changes=True),
    RouteCase("GET", "/admin/jobs/erase", "/admin/jobs/erase?id=1", changes=True),
    RouteCase("GET", "/admin/route", "/admin/route", changes=True),
    RouteCase("GET", "/admin/jobs/{id}/cancel", "/admin/jobs/117/cancel", changes=True),
    RouteCase("GET", "/admin/replays/{id}/stop", "/admin/replays/1/stop", changes=True),
    RouteCase("GET", "/admin/destinations/{name}/ping", "/admin/destinations/billing/ping", changes=True),
    RouteCase("GET", "/admin/destinations/{name}/pause", "/admin/destinations/billing/pause", changes=True),
    RouteCase("GET", "/admin/destinations/{name}/resume", "/admin/destinations/shipping/resume", changes=True),
    RouteCase("GET", "/admin/destinations/{name}/send", "/admin/destinations/billing/send", changes=True),
    RouteCase("GET", "/admin/result", "/admin/result", changes=True),
]
FORMS = [
    RouteCase("POST", "/admin/dead/redrive", "/admin/dead/redrive", changes=True),
    RouteCase("POST", "/admin/dead/discard", "/admin/dead/discard", changes=True),
    RouteCase("POST", "/admin/jobs/retry", "/admin/jobs/retry", changes=True, ids="131"),
    RouteCase("POST", "/admin/replays", "/admin/replays", changes=True, destination="search"),
    RouteCase("POST", "/admin/replays/{id}/stop", "/admin/replays/1/stop", changes=True),
    RouteCase("POST", "/admin/jobs/cancel", "/admin/jobs/cancel", changes=True, ids="117"),
    RouteCase("POST", "/admin/jobs/erase", "/admin/jobs/erase", changes=True, ids="116"),
    RouteCase("POST", "/admin/route", "/admin/route", changes=True),
    RouteCase("POST", "/admin/jobs/{id}/cancel", "/admin/jobs/117/cancel", changes=True),
    RouteCase("POST", "/admin/destinations/{name}/ping", "/admin/destinations/billing/ping", changes=True),
    RouteCase("POST", "/admin/destinations/{name}/send", "/admin/destinations/billing/send", changes=True, ids="131"),
    RouteCase("POST", "/admin/destinations/{name}/pause", "/admin/destinations/billing/pause", changes=True),
    RouteCase("POST", "/admin/destinations/{name}/resume", "/admin/destinations/shipping/resume", changes=True),
]
API = [
    RouteCase("GET", "/admin/api/openapi.json", "/admin/api/openapi.json"),
    RouteCase("GET", "/admin/api/v1/status", "/admin/api/v1/status"),
    RouteCase("GET", "/admin/api/v1/traffic", "/admin/api/v1/traffic"),
    RouteCase("GET", "/admin/api/v1/dead", "/admin/api/v1/dead"),
    RouteCase("GET", "/admin/api/v1/dead/groups", "/admin/api/v1/dead/groups"),
    RouteCase("GET", "/admin/api/v1/jobs", "/admin/api/v1/jobs?key=binary"),
    RouteCase("GET", "/admin/api/v1/jobs/{id}", "/admin/api/v1/jobs/1"),
    RouteCase("GET", "/admin/api/v1/captures", "/admin/api/v1/captures"),
    RouteCase("GET", "/admin/api/v1/operations", "/admin/api/v1/operations"),
    RouteCase("GET", "/admin/api/v1/replays", "/admin/api/v1/replays"),
    RouteCase("GET", "/admin/api/v1/replays/{id}", "/admin/api/v1/replays/1"),
    RouteCase("POST", "/admin/api/v1/replays", "/admin/api/v1/replays", changes=True),
    RouteCase("POST", "/admin/api/v1/replays/{id}/stop", "/admin/api/v1/replays/1/stop", changes=True),
    RouteCase("POST", "/admin/api/v1/dead/redrive", "/admin/api/v1/dead/redrive", changes=True),
    RouteCase("POST", "/admin/api/v1/dead/discard", "/admin/api/v1/dead/discard", changes=True),
    RouteCase("POST", "/admin/api/v1/jobs/retry", "/admin/api/v1/jobs/retry", changes=True),
    RouteCase("POST", "/admin/api/v1/jobs/cancel", "/admin/api/v1/jobs/cancel", changes=True),
    RouteCase("POST", "/admin/api/v1/jobs/erase", "/admin/api/v1/jobs/erase", changes=True),
    RouteCase("POST", "/admin/api/v1/route", "/admin/api/v1/route", changes=True),
    RouteCase(
        "POST", "/admin/api/v1/destinations/{name}/ping", "/admin/api/v1/destinations/billing/ping", changes=True
    ),
    RouteCase("POST", "/admin/api/v1/jobs/{id}/cancel", "/admin/api/v1/jobs/117/cancel", changes=True),
    RouteCase(
        "POST", "/admin/api/v1/destinations/{name}/pause", "/admin/api/v1/destinations/billing/pause", changes=True
    ),
    RouteCase(
        "POST", "/admin/api/v1/destinations/{name}/resume", "/admin/api/v1/destinations/shipping/resume", changes=True
    ),
]
# The expected status when these routes get an empty body with the admin token.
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
    """Whether this route is for customer endpoints. tests/integration/endpoints checks those routes with each token."""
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
