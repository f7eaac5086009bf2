"""The path of the dashboard as browsers see it, `web.admin_path`.

A reverse proxy either passes that path on or replaces it with /admin, so requests are accepted below both.
"""

import re
from urllib.parse import urlsplit

from starlette.datastructures import MutableHeaders
from starlette.requests import Request
from starlette.responses import RedirectResponse, Response
from starlette.routing import BaseRoute, Match, Mount, Route
from starlette.types import ASGIApp, Message, Receive, Scope, Send

ADMIN_PATH = "/admin"
_OF_TENANT = re.compile(r"/api/v1(/databases/[^/]+)?/tenants/")


def mount_at_both_paths(application: ASGIApp, base: str) -> list[BaseRoute]:
    """Returns the routes that serve `application` below the public path `base`, and below /admin."""

    async def add_slash(request: Request) -> Response:
        return RedirectResponse(f"{base}/?{request.url.query}".removesuffix("?"))

    # `base` comes first, since it may be below /admin.
    paths = dict.fromkeys((base, ADMIN_PATH))
    return [route for path in paths for route in (Route(path, add_slash), _Mount(path, application))]


class _Mount(Mount):
    """Leaves a path that names a tenant percent-encoded, since a tenant may contain a slash or a line break."""

    def matches(self, scope: Scope) -> tuple[Match, Scope]:
        """Implements the interface of starlette."""
        if not _OF_TENANT.match(scope["path"], len(self.path)):
            return super().matches(scope)
        encoded = {"path": scope["raw_path"].decode("latin-1")}
        match, below = super().matches({**scope, **encoded})
        return match, {**below, **encoded}


class PublicPath:
    """Shows a mounted application every request as if it had arrived below `base`, and keeps redirects on the site."""

    def __init__(self, app: ASGIApp, base: str) -> None:
        self._app = app
        self._base = base

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Implements the ASGI interface."""

        async def sent(message: Message) -> None:
            if message["type"] == "http.response.start" and "location" in (headers := MutableHeaders(scope=message)):
                # starlette redirects /dead/ to /dead with the scheme and the host of the proxy's request.
                headers["location"] = urlsplit(headers["location"])._replace(scheme="", netloc="").geturl()
            await send(message)

        path = self._base + scope["path"].removeprefix(scope["root_path"])
        await self._app({**scope, "root_path": self._base, "path": path}, receive, sent)
