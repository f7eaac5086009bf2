"""Combines the portal's routes into an application that serves nothing else."""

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
from relay.web.portal import login
from relay.web.portal.browser import PortalMiddleware
from relay.web.portal.connection_limit import ConnectionLimiter
from relay.web.portal.endpoints import EndpointPages
from relay.web.portal.events import EventPages
from relay.web.portal.guard import Guard, PageRoute, PoolGetter, Wake
from relay.web.portal.settings import SettingsPages
from relay.web.portal.templating import Templating
from relay.web.ui.environment import static_files

#: How many connections the portal's server keeps open. In a replica, the portal's clients must not take the file
#: descriptors of deliveries.
MAX_CONNECTIONS = 256


class Portal:
    """The portal as an ASGI `application`. `pages` are its routes that need a session."""

    def __init__(
        self, pool_of: PoolGetter, policy: PortalPolicy, endpoints: EndpointPolicy, wake: Wake | None = None
    ) -> None:
        keys = PortalKeys(endpoints.keys)
        templating = Templating(policy, keys)
        self.pages: list[PageRoute] = [
            *SettingsPages(endpoints, keys, templating).pages(),
            *EndpointPages(endpoints, keys, templating).pages(),
            *EventPages(endpoints, keys, templating).pages(),
        ]
        guard = Guard(policy, pool_of, ConnectionLimiter(MAX_CONNECTIONS), keys, templating, wake)

        async def refused(request: Request, refusal: Exception) -> Response:
            return guard.error_response(request, cast("HTTPException", refusal))

        routed = Starlette(
            routes=[
                Mount("/static", static_files("relay.web.portal")),
                *login.routes(policy, guard, templating),
                *map(guard.route, self.pages),
            ],
            exception_handlers={HTTPException: refused},
        )
        # Such a redirect would name the host that the proxy has asked for.
        routed.router.redirect_slashes = False
        self.application: ASGIApp = PortalMiddleware(routed, policy)
