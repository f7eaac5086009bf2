"""Combines the portal's routes into an application that serves nothing else."""

from typing import cast

from starlette.applications import Starlette
from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Mount
from starlette.types import ASGIApp

from relay.config.portal_keys import PortalKeys
from relay.database.connection.pool import Database
from relay.model.endpoint import EndpointPolicy
from relay.model.portal import PortalPolicy
from relay.operator.portal import PortalSessions
from relay.web.portal import entrance
from relay.web.portal.browser import PublicSite
from relay.web.portal.endpoints import EndpointPages
from relay.web.portal.events import EventPages
from relay.web.portal.guard import Guard, Page
from relay.web.portal.settings import SettingsPages
from relay.web.portal.templating import Templating
from relay.web.ui.environment import static_files


class Portal:
    """`application` serves the `pages`, each of which needs one of the `sessions`."""

    def __init__(self, database: Database, policy: PortalPolicy, endpoints: EndpointPolicy) -> None:
        keys = PortalKeys(endpoints.keys)
        templating = Templating(policy, keys)
        self.sessions = PortalSessions(database, policy, keys)
        self.pages: list[Page] = [
            *SettingsPages(database, endpoints, keys, templating).pages(),
            *EndpointPages(database, endpoints, keys, templating).pages(),
            *EventPages(database, endpoints, keys, templating).pages(),
        ]
        guard = Guard(policy, self.sessions, keys, templating)

        async def refused(request: Request, refusal: Exception) -> Response:
            return guard.refuse(request, cast("HTTPException", refusal))

        routed = Starlette(
            routes=[
                Mount("/static", static_files("relay.web.portal")),
                *entrance.routes(policy, self.sessions, guard, templating),
                *map(guard.route, self.pages),
            ],
            exception_handlers={HTTPException: refused},
        )
        # Such a redirect would name the host that the proxy has asked for.
        routed.router.redirect_slashes = False
        self.application: ASGIApp = PublicSite(routed, policy)
