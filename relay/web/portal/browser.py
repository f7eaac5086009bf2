"""What the portal tells a browser and believes of it: security headers, cookies, and the origin of forms."""

import re
from urllib.parse import parse_qsl

from starlette.datastructures import MutableHeaders, QueryParams
from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import Response
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from relay.model.portal import Appearance, PortalPolicy
from relay.web.admin.guard import read_body

_MOST_FIELDS = 200
_SESSION = re.compile("/s/([^/]+)")


class PortalMiddleware:
    """Adds the security headers to every response, and accepts each path with and without the portal's own."""

    def __init__(self, app: ASGIApp, policy: PortalPolicy) -> None:
        self._app = app
        self._base = policy.base
        ancestors = " ".join(policy.frame_ancestors) or "'none'"
        self._headers = {
            "Content-Security-Policy": (
                "default-src 'none'; style-src 'self'; script-src 'self'; img-src 'self'; connect-src 'self'; "
                f"form-action 'self'; base-uri 'none'; frame-ancestors {ancestors}"
            ),
            "X-Content-Type-Options": "nosniff",
            "X-Robots-Tag": "noindex",
            "Cross-Origin-Resource-Policy": "same-origin",
            # With `no-referrer` a browser sends forms with `Origin: null`.
            "Referrer-Policy": "same-origin",
            "Cache-Control": "no-store",
        }

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:

        async def sent(message: Message) -> None:
            if message["type"] == "http.response.start":
                headers = MutableHeaders(scope=message)
                if "etag" in headers:  # a static file, which may be kept until a release changes it
                    headers["Cache-Control"] = "no-cache"
                for name, value in self._headers.items():
                    headers.setdefault(name, value)
            await send(message)

        path = scope["path"]
        if f"{path}/".startswith(f"{self._base}/"):
            path = path.removeprefix(self._base) or "/"
        await self._app({**scope, "path": path}, receive, sent)


def appearance(request: Request) -> Appearance:
    """Returns the theme and header options from a session's path or a link's query, so they need no session."""
    session = _SESSION.match(request.scope["path"])
    return Appearance.parse(session[1] if session else request.query_params.get("look", ""))


def set_cookie(response: Response, policy: PortalPolicy, name: str, value: str, *, path: str, max_age_s: float) -> None:
    """Sets a cookie that scripts cannot read.

    A frame on another site gets only cookies with SameSite=None. If third-party cookies are blocked, it gets only
    partitioned ones, which the browser keeps apart for each site that embeds the portal.
    """
    if policy.frame_ancestors:
        scope = "SameSite=None; Secure; Partitioned"
    else:
        scope = "SameSite=Lax; Secure" if policy.url.startswith("https:") else "SameSite=Lax"
    # starlette writes Partitioned only from Python 3.14 on.
    response.headers.append("Set-Cookie", f"{name}={value}; Path={path}; Max-Age={max_age_s:.0f}; HttpOnly; {scope}")


async def read_form(request: Request, policy: PortalPolicy) -> QueryParams:
    """Returns the fields of a form. Raises HTTPException unless a page of the portal's origin has sent it."""
    # A proxy that sets `Referrer-Policy: no-referrer` makes Origin null. No page can set Sec-Fetch-Site.
    if request.headers.get("origin") != policy.origin and request.headers.get("sec-fetch-site") != "same-origin":
        raise HTTPException(403, "This form was sent from another site.")
    sent = (await read_body(request)).decode("utf-8", "replace")
    try:
        fields = parse_qsl(sent, keep_blank_values=True, max_num_fields=_MOST_FIELDS)
    except ValueError:
        raise HTTPException(400, f"This form has more than {_MOST_FIELDS} fields.") from None
    return QueryParams([(name, value.replace("\0", "").strip()) for name, value in fields])
