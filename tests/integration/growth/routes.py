"""Growth test cases for the dashboard, API and portal. The GET cases are generated from the route definitions."""

import re
from collections.abc import Iterator, Sequence
from types import SimpleNamespace
from unittest import mock

from relay.operator.endpoints import administration, history
from relay.operator.jobs.search.query import DUE_FILTERS, SORTS, STATUS_FILTERS
from relay.web.admin import app
from relay.web.admin.access import ProxyAuth
from relay.web.admin.guard import Guard
from relay.web.portal import events, messages
from relay.web.portal.app import Portal
from tests.integration.growth.cases import Case, GrowthLimit, filter_values
from tests.support.endpoints.policy import POLICY
from tests.support.web import portal
from tests.support.web.dashboard import ALL_TOKENS

BOUNDED, STEPS = GrowthLimit.BOUNDED, GrowthLimit.STEPS

#: These routes do not use the database.
NOT_RUN = {"GET /login", "POST /login", "POST /login/unsaved", "POST /logout", "GET /api/openapi.json"}
#: Query parameters that need no case of their own. Every case follows the cursor in its response, and the other
#: parameters are aliases of a filter or do not filter jobs.
NEUTRAL = {
    *("cursor", "after", "part", "entity_key", "idempotency_key", "id", "all", "now", "rate", "search"),
    *("before", "grouped", "with_later"),
    *("force", "delivered", "reset_attempts", "discard"),
}
_CHOICES = {
    "status": STATUS_FILTERS,
    "due": DUE_FILTERS,
    "sort": SORTS,
    "state": administration.CONDITIONS,
}
# Maps patterns for path parameters to example values. The patterns are applied in order.
_NAMED = {
    r"/destinations/\{name}": "/destinations/billing",
    r"/tenants/\{tenant}/jobs/\{id}": "/tenants/acme/jobs/{ep_dead}",
    r"\{tenant}": "acme",
    r"/endpoints/\{(name|endpoint)}": "/endpoints/{down}",
    r"/jobs/\{id}": "/jobs/{blocked}",
    r"/replays/\{id}": "/replays/{replay}",
    r"/events/\{event}": "/events/{ep_dead}",
}
# The query parameters that each route requires.
_NEEDED = {
    "/entity": {"key": "one"},
    "/endpoints/{endpoint}/resend/delivered": {"since": "1d"},
    "/replays/new": {"destination": "billing", "since": "1d"},
    **{
        f"/{path}": {"all": "1"} for path in ("dead/redrive", "dead/discard", "jobs/retry", "jobs/cancel", "jobs/erase")
    },
}


def _admin_query_parameters() -> dict[str, Sequence[str]]:
    """Returns the query parameters that each admin route declares to the `Guard`."""
    queries = {}

    def noting(wrap):
        def wrapped(guard, handler, role="viewer", query=(), *more, **named):
            endpoint = wrap(guard, handler, role, query, *more, **named)
            queries[endpoint] = query
            return endpoint

        return wrapped

    with mock.patch.multiple(Guard, page=noting(Guard.page), api=noting(Guard.api)):
        routes = app.mount(SimpleNamespace(replica="", has_endpoints=True), ALL_TOKENS, ProxyAuth()).app.routes
    [api] = [each for each in routes if each.path == "/api"]
    return {
        f"{method} {prefix}{route.path}": queries.get(route.endpoint, ())
        for prefix, below in (("", routes), ("/api", api.routes))
        for route in below
        for method in getattr(route, "methods", set()) - {"HEAD"}
    }


#: The query parameters of each route, keyed by method and path.
ADMIN = _admin_query_parameters()
_PORTAL_FILTERS = {"/events": events._FILTERS, "/endpoints/{endpoint}/resend/delivered": ("since", "until", "topic")}
PORTAL = {
    f"{page.method} {page.path}": _PORTAL_FILTERS.get(page.path, ()) if page.method == "GET" else ()
    for page in Portal(None, portal.policy(), POLICY).pages
}


def _example(route: str) -> str:
    for pattern, example in _NAMED.items():
        route = re.sub(pattern, example, route)
    return route


def _choices(kind: str, route: str, name: str) -> Sequence[str]:
    if name == "status" and kind == "portal":
        return tuple(messages.STATUSES)
    return history.STATUSES if name == "status" and "/tenants/" in route else _CHOICES.get(name, ())


def _queries(kind: str, route: str, names: Sequence[str]) -> Iterator[dict[str, str]]:
    yield {}
    if route == "GET /entity":
        names = [name for name in names if name != "search"]  # `search` is a pagination cursor here
    for name in names:
        for value in filter_values(name, _choices(kind, route, name)):
            yield {name: value, **({"since": "1d"} if name == "payload" else {})}
    if "status" in names and route.endswith(("/jobs", "/events")) and not route.startswith("GET /api/v1/jobs"):
        for status in _choices(kind, route, "status"):
            yield from ({"status": status, name: filter_values(name)[0]} for name in ("entity", "topic"))
            yield from ({"status": status, "sort": sort} for sort in _CHOICES["sort"] if "sort" in names)


def _gets(kind: str, routes: dict[str, Sequence[str]]) -> Iterator[Case]:
    for route, names in routes.items():
        if not route.startswith("GET ") or route in NOT_RUN or "/replays/{id}" in route:
            continue
        tried = set()
        for query in _queries(kind, route, names):
            # Previews of bulk actions use the same search as the job lists, so short mode tries only one value per
            # filter.
            is_long = "all" in _NEEDED.get(route[4:], ()) and tuple(query) in tried
            is_long |= "status" in query and ("topic" in query or query.get("sort") == "oldest")
            tried.add(tuple(query))
            given = "&".join(f"{name}={value}" for name, value in (_NEEDED.get(route[4:], {}) | query).items())
            # The API returns complete results and exact counts, so its total cost may grow with the dataset.
            whole = STEPS if route.startswith("GET /api/") and "{id}" not in route else BOUNDED
            if route == "GET /replays/new" and "{down}" in given:  # an endpoint cannot be replayed
                continue
            yield Case(kind, f"{_example(route)}?{given}".removesuffix("?"), whole, is_long=is_long)


def _sent(kind: str, story: str, requests: dict[str, dict[str, object]], whole: GrowthLimit = BOUNDED) -> list[Case]:
    return [Case(kind, line, whole, story, fields) for line, fields in requests.items()]


# This job is too old for the entity page's first search to find it.
_NEAR = Case("admin", "GET /entity?key=one&job={done}")
READS = list(dict.fromkeys([*_gets("admin", ADMIN), _NEAR, *_gets("portal", PORTAL)]))

_ACME, _DOWN = "/api/v1/tenants/acme", "/api/v1/tenants/acme/endpoints/{down}"
_REPLAY = {"destination": "search", "since": "1d"}
_NOWHERE = "http://127.0.0.1:9/"

CHANGES = [
    *_sent(
        "admin",
        "forms",
        {
            "POST /dead/redrive": {"ids": "{dead}"},
            "POST /dead/discard": {"ids": "{dead}"},
            "POST /jobs/retry": {"ids": "{retrying}"},
            "POST /jobs/cancel": {"ids": "{due}"},
            "POST /jobs/erase": {"ids": "{done}", "why": "asked"},
            "POST /jobs/{blocked}/cancel": {},
            "POST /destinations/billing/ping": {},
            "POST /destinations/billing/send?topic=order.paid": {"topic": "order.paid", "ids": "{retrying}"},
            "POST /destinations/billing/pause": {},
            "POST /destinations/billing/resume?now=1": {},
            "POST /replays": _REPLAY,
            "GET /replays/{replay}/stop": {},
            "POST /replays/{replay}/stop": {},
            "POST /endpoints/{down}/disable": {},
            "POST /endpoints/{down}/enable": {},
            "POST /endpoints/{down}/portal": {},
            "POST /route": {},
        },
    ),
    *_sent(
        "portal",
        "forms",
        {
            "POST /events/{ep_dead}/resend": {},
            "POST /events/{ep_retrying}/retry": {},
            "POST /events/{ep_dead}/skip": {},
            "POST /endpoints/new": {"url": _NOWHERE, "topics": "order.paid"},
            "POST /endpoints/{down}/retry": {},
            "POST /endpoints/{down}/resend": {"since": "2020-01-01"},
            "POST /endpoints/{down}/resend/delivered?since=2020-01-01": {},
            "POST /endpoints/{down}/resend/stop": {},
            "POST /endpoints/{down}/secret": {},
            "POST /endpoints/{down}/settings": {"url": _NOWHERE, "topics": "order.paid"},
            "POST /endpoints/{down}/test": {},
            "POST /endpoints/{down}/pause": {},
            "POST /endpoints/{down}/enable": {},
            "POST /endpoints/{down}/delete": {},
        },
    ),
    *_sent(
        "admin",
        "API",
        {
            "POST /api/v1/jobs/{blocked}/cancel": {},
            "POST /api/v1/jobs/erase": {"ids": ["{done}"], "why": "asked"},
            "POST /api/v1/destinations/billing/ping": {},
            f"POST {_ACME}/endpoints": {"url": _NOWHERE},
            f"PATCH {_DOWN}": {"description": "changed"},
            f"PATCH {_ACME}/endpoints/{{quiet}}": {"filter": {"path": "$.absent", "exists": False}},
            **{f"POST {_DOWN}/{verb}": {} for verb in ("pause", "resume", "rotate", "test", "retry")},
            f"POST {_DOWN}/resend": {"since": "1d"},
            f"POST {_DOWN}/resend/stop": {},
            f"POST {_ACME}/jobs/{{ep_dead}}/resend": {},
            f"POST {_ACME}/jobs/{{ep_retrying}}/retry": {},
            f"POST {_ACME}/jobs/{{ep_dead}}/skip": {},
            f"POST {_ACME}/portal/link": {},
            f"POST {_ACME}/portal/revoke": {},
            "POST /api/v1/endpoints/{down}/disable": {},
            "POST /api/v1/endpoints/{down}/enable": {},
            f"DELETE {_DOWN}": {},
        },
    ),
    *_sent(
        "admin",
        "API",
        {
            **{f"POST /api/v1/{path}": {"destination": "billing"} for path in ("jobs/retry", "dead/redrive")},
            **{f"POST /api/v1/{path}": {"destination": "billing"} for path in ("dead/discard", "jobs/cancel")},
            "POST /api/v1/route": {},
            "POST /api/v1/destinations/billing/pause": {},
            "POST /api/v1/destinations/billing/resume": {"now": True},
            "POST /api/v1/replays": _REPLAY,
            "GET /api/v1/replays/{replay}": {},
            "POST /api/v1/replays/{replay}/stop": {},
            f"POST {_ACME}/erase": {},
        },
        STEPS,
    ),
]
