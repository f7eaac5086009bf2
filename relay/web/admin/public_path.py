"""Serves the dashboard at its public path, `web.admin_path`, which is the path that browsers see.

A reverse proxy may forward that path unchanged or rewrite it to /admin, so requests are accepted at both.
"""

import re
from urllib.parse import urlsplit

from starlette.datastructures import MutableHeaders
from starlette.requests import Request
from starlette.responses import RedirectResponse, Response
from starlette.routing import BaseRoute, Match, Mount, Route
from starlette.types import ASGIApp, Message, Receive, Scope, Send

ADMIN_PATH = "/admin"
_TENANT_PATH = re.compile(r"/api/v1(/databases/[^/]+)?/tenants/")


def mount_at_both_paths(application: ASGIApp, base: str) -> list[BaseRoute]:
    """Returns the routes that serve `application` below the public path `base`, and below /admin."""

    async def add_slash(request: Request) -> Response:
        return RedirectResponse(f"{base}/?{request.url.query}".removesuffix("?"))

    # Match `base` first, because it may itself be a subpath of /admin.
    paths = dict.fromkeys((base, ADMIN_PATH))
    return [route for path in paths for route in (Route(path, add_slash), _Mount(path, application))]


class _Mount(Mount):
    """A mount that keeps tenant paths percent-encoded, because a tenant name may contain a slash or a line break."""

    def matches(self, scope: Scope) -> tuple[Match, Scope]:
        """Overrides Starlette's matching to use the raw path for tenant routes."""
        if not _TENANT_PATH.match(scope["path"], len(self.path)):
            return super().matches(scope)
        encoded = {"path": scope["raw_path"].decode("latin-1")}
        match, child_scope = super().matches({**scope, **encoded})
        return match, {**child_scope, **encoded}


class PublicPath:
    """Middleware that rewrites each request's path to start with `base`, and makes redirects host-relative."""

    def __init__(self, app: ASGIApp, base: str) -> None:
        self._app = app
        self._base = base

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Implements the ASGI interface."""

        async def send_relative_redirect(message: Message) -> None:
            if message["type"] == "http.response.start" and "location" in (headers := MutableHeaders(scope=message)):
                # Starlette's trailing-slash redirect (/dead/ to /dead) uses the request's scheme and host, which behind
                # a proxy are not the public ones.
                headers["location"] = urlsplit(headers["location"])._replace(scheme="", netloc="").geturl()
            await send(message)

        path = self._base + scope["path"].removeprefix(scope["root_path"])
        await self._app({**scope, "root_path": self._base, "path": path}, receive, send_relative_redirect)
