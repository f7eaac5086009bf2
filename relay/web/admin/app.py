"""Combines the dashboard and the API into routes for the replica's HTTP server."""

from collections.abc import Mapping
from typing import cast

from starlette.applications import Starlette
from starlette.exceptions import HTTPException
from starlette.middleware import Middleware
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import BaseRoute, Mount, Route

from relay.model.destination import Role
from relay.web.admin import api, bulk_actions, destinations, entity, login, openapi, pages, replay, send_now
from relay.web.admin.access import Authenticator, AuthLimiter, ProxyAuth
from relay.web.admin.api_router import ApiRouter, render_error
from relay.web.admin.endpoints import api as endpoints_api
from relay.web.admin.endpoints import pages as endpoint_pages
from relay.web.admin.guard import Guard
from relay.web.admin.headers import SecurityHeaders
from relay.web.admin.multidb import pages as databases
from relay.web.admin.multidb.api import DatabasesApi
from relay.web.admin.multidb.services import DatabaseServices
from relay.web.admin.public_path import ADMIN_PATH, PublicPath, mount_at_both_paths
from relay.web.admin.service import AdminService
from relay.web.admin.templating import Templating
from relay.web.multidb.paths import per_database_routes
from relay.web.ui.environment import static_files


def routes(
    served: AdminService | DatabaseServices,
    tokens: Mapping[Role, str],
    proxy_auth: ProxyAuth,
    base: str,
    trace_url: str | None = None,
) -> list[BaseRoute]:
    """Returns routes that serve the dashboard and the API both at /admin and at `base`, the path that browsers see."""
    return mount_at_both_paths(mount(served, tokens, proxy_auth, base, trace_url).app, base)


def mount(
    served: AdminService | DatabaseServices,
    tokens: Mapping[Role, str],
    proxy_auth: ProxyAuth,
    base: str = ADMIN_PATH,
    trace_url: str | None = None,
) -> Mount:
    """Builds the dashboard and API application, mounted at `base`. `tokens` must not be empty."""
    authenticator = Authenticator(tokens)
    multidb, sleep_view = (served.multidb, served.sleep_view) if isinstance(served, DatabaseServices) else (False, None)
    templating = Templating(
        authenticator,
        served.replica,
        base,
        has_endpoints=served.has_endpoints,
        multidb=multidb,
        sleep_view=sleep_view,
        trace_url=trace_url,
    )
    auth_limiter = AuthLimiter()
    guard = Guard(authenticator, templating.render_error, auth_limiter, proxy_auth, base)
    api_guard = Guard(authenticator, render_error, auth_limiter, proxy_auth, base)

    async def get_service(request: Request) -> AdminService:
        return await served.for_request(base, request) if isinstance(served, DatabaseServices) else served

    async def on_http_error(request: Request, error: Exception) -> Response:
        responder = api_guard if request.url.path.startswith(f"{base}/api/") else guard
        return responder.error_response(request, cast("HTTPException", error))

    wake = sleep_view.wake if sleep_view else None
    api_routes = _api_routes(api_guard.with_database(get_service, wake))
    page_routes = _page_routes(guard.with_database(get_service, wake), templating)
    if isinstance(served, DatabaseServices) and multidb:
        # Keep the routes without a database name too: they return a 400 error that shows the correct path.
        api_routes = [*ApiRouter(DatabasesApi(served)).routes(api_guard), *per_database_routes(api_routes), *api_routes]
        page_routes = [
            *databases.page_routes(served, guard, templating),
            guard.get("/result", templating.show_result, "admin"),
            *per_database_routes(page_routes),
            *page_routes,
        ]
    application = Starlette(
        routes=[
            Mount("/static", static_files("relay.web.admin")),
            Mount("/api", routes=[openapi.route(api_guard, multidb=multidb), *api_routes]),
            *login.routes(guard, templating),
            *page_routes,
        ],
        middleware=[Middleware(SecurityHeaders), Middleware(PublicPath, base)],
        exception_handlers={HTTPException: on_http_error},
    )
    return Mount(base, application)


def _api_routes(guard: Guard) -> list[Route]:
    return [
        *ApiRouter(api.Api()).routes(guard),
        *ApiRouter(destinations.DestinationApi()).routes(guard),
        *ApiRouter(replay.ReplayApi()).routes(guard),
        *endpoints_api.routes(guard),
    ]


def _page_routes(guard: Guard, templating: Templating) -> list[Route]:
    return [
        # These must precede `pages.routes`, because "/jobs/{id}" also matches "/jobs/retry".
        *bulk_actions.page_routes(guard, templating),
        *pages.routes(guard, templating),
        *entity.page_routes(guard, templating),
        *destinations.page_routes(guard, templating),
        *send_now.page_routes(guard, templating),
        *replay.page_routes(guard, templating),
        *endpoint_pages.routes(guard, templating),
        guard.get("/result", templating.show_result, "admin"),
    ]
