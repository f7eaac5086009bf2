"""Combines the dashboard and the API into routes for the replica's HTTP server."""

from collections.abc import Mapping
from typing import cast

from starlette.applications import Starlette
from starlette.exceptions import HTTPException
from starlette.middleware import Middleware
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import BaseRoute, Mount

from relay.model.destination import Role
from relay.web.admin import api, changes, destinations, login, pages, replays
from relay.web.admin.access import Access, Guesses, SignOn
from relay.web.admin.endpoints import api as endpoints_api
from relay.web.admin.endpoints import pages as endpoint_pages
from relay.web.admin.guard import Guard
from relay.web.admin.headers import SafeHeaders
from relay.web.admin.public_path import ADMIN_PATH, PublicPath, below_both_paths
from relay.web.admin.service import AdminService
from relay.web.admin.templating import Templating
from relay.web.ui.environment import static_files


def routes(service: AdminService, tokens: Mapping[Role, str], sign_on: SignOn, base: str) -> list[BaseRoute]:
    """Returns everything below /admin and below `base`, the path that browsers see."""
    return below_both_paths(mount(service, tokens, sign_on, base).app, base)


def mount(service: AdminService, tokens: Mapping[Role, str], sign_on: SignOn, base: str = ADMIN_PATH) -> Mount:
    """Returns everything below `base`. `tokens` has at least one token, by role."""
    access = Access(tokens)
    templating = Templating(access, service.replica, base, has_endpoints=service.has_endpoints)
    guesses = Guesses()
    guard = Guard(access, templating.explain, guesses, sign_on, base)
    api_guard = Guard(access, api.explain, guesses, sign_on, base)

    async def refused(request: Request, refusal: Exception) -> Response:
        side = api_guard if request.url.path.startswith(f"{base}/api/") else guard
        return side.refuse(request, cast("HTTPException", refusal))

    application = Starlette(
        routes=[
            Mount("/static", static_files("relay.web.admin")),
            Mount(
                "/api",
                routes=[
                    *api.routes(service, api_guard),
                    *destinations.api_routes(service, api_guard),
                    *replays.api_routes(service, api_guard),
                    *endpoints_api.routes(service, api_guard),
                ],
            ),
            *login.routes(guard, templating),
            # Before the pages, since "/jobs/{id}" matches "/jobs/retry" too.
            *changes.page_routes(service, guard, templating),
            *pages.routes(service, guard, templating),
            *destinations.page_routes(service, guard, templating),
            *replays.page_routes(service, guard, templating),
            *endpoint_pages.routes(service, guard, templating),
        ],
        middleware=[Middleware(SafeHeaders), Middleware(PublicPath, base)],
        exception_handlers={HTTPException: refused},
    )
    return Mount(base, application)
