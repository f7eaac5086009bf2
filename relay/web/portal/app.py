"""Builds the portal's standalone ASGI application from its routes."""

from collections.abc import Mapping
from typing import cast

from starlette.applications import Starlette
from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Mount
from starlette.types import ASGIApp

from relay.config.portal_keys import PortalKeys
from relay.model.endpoints import EndpointPolicy
from relay.model.portal import PortalPolicy
from relay.rules.schemas.bundle import TopicSchema
from relay.web.portal import login
from relay.web.portal.browser import PortalMiddleware
from relay.web.portal.connection_limit import ConnectionLimiter
from relay.web.portal.endpoints import EndpointPages
from relay.web.portal.events import EventPages
from relay.web.portal.guard import Guard, PageRoute, PoolGetter, Wake
from relay.web.portal.resend_delivered import ResendDeliveredPages
from relay.web.portal.resend_stop import StopResendPages
from relay.web.portal.settings import SettingsPages
from relay.web.portal.templating import Templating
from relay.web.portal.topics import TopicPages
from relay.web.ui.environment import static_files

#: The maximum number of open connections to the portal's server. Inside a replica, this stops portal clients from
#: exhausting the file descriptors that deliveries need.
MAX_CONNECTIONS = 256


class Portal:
    """The customer portal. `application` is its ASGI application, and `pages` lists the routes that need a session."""

    def __init__(
        self,
        get_pool: PoolGetter,
        policy: PortalPolicy,
        endpoints: EndpointPolicy,
        wake: Wake | None = None,
        schemas: Mapping[str, TopicSchema] | None = None,
    ) -> None:
        keys = PortalKeys(endpoints.keys)
        templating = Templating(policy, keys)
        self.pages: list[PageRoute] = [
            *SettingsPages(endpoints, keys, templating).pages(),
            *EndpointPages(endpoints, keys, templating).pages(),
            *TopicPages(policy.name, endpoints, schemas or {}, templating).pages(),
            *EventPages(endpoints, keys, templating).pages(),
            *ResendDeliveredPages(endpoints, keys, templating).pages(),
            *StopResendPages(endpoints, keys, templating).pages(),
            PageRoute("GET", "/result", templating.show_result, requires_write=True),
        ]
        guard = Guard(policy, get_pool, ConnectionLimiter(MAX_CONNECTIONS), keys, templating, wake)

        async def handle_http_error(request: Request, error: Exception) -> Response:
            return guard.error_response(request, cast("HTTPException", error))

        app = Starlette(
            routes=[
                Mount("/static", static_files("relay.web.portal")),
                *login.routes(policy, guard, templating),
                *map(guard.route, self.pages),
            ],
            exception_handlers={HTTPException: handle_http_error},
        )
        # Behind a proxy, a trailing-slash redirect would point to the internal host name.
        app.router.redirect_slashes = False
        self.application: ASGIApp = PortalMiddleware(app, policy)
