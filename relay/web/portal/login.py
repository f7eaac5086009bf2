"""The page behind a link, which turns the link into a session, and the files that every page needs.

The link's token is in its fragment. Fetching the link therefore uses nothing up: a script has to send the token.
"""

from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import JSONResponse, Response
from starlette.routing import Route

from relay.model.portal import PortalPolicy
from relay.operator.endpoints.portal_links import SESSION_RETENTION_S
from relay.web.portal import browser
from relay.web.portal.guard import COOKIE, Guard
from relay.web.portal.templating import Templating

_PROBE = "portal_probe"
_CACHED = {"Cache-Control": "max-age=300"}


def routes(policy: PortalPolicy, guard: Guard, templating: Templating) -> list[Route]:
    """Returns the routes that need no session."""

    async def show(request: Request) -> Response:
        # A scanner or a preview that runs scripts opens the link directly. The application leads to it from a page.
        from_page = request.headers.get("sec-fetch-site", "none") != "none"
        page = templating.page(None, "open.html", auto_open=from_page, appearance=browser.appearance(request))
        browser.set_cookie(page, policy, _PROBE, "1", path=f"{policy.base}/open", max_age_s=SESSION_RETENTION_S)
        return page

    async def use(request: Request) -> Response:
        token = (await browser.read_form(request, policy)).get("token", "")
        # A browser that has dropped this cookie would drop the session's too. The link stays valid for a new window.
        if _PROBE not in request.cookies:
            return JSONResponse({"outcome": "blocked"})
        async with guard.admit(token) as found:
            if found is None:
                return JSONResponse({"outcome": "used"})
            opening = await found.sessions.open(token)
        path = f"{policy.base}/s/{browser.appearance(request).path_segment(opening.name)}/"
        if opening.token is None:
            return JSONResponse({"outcome": "used", "home": path, "return_url": opening.return_url})
        answer = JSONResponse({"outcome": "opened", "home": path})
        browser.set_cookie(
            answer, policy, COOKIE, opening.token, path=path, max_age_s=policy.session_s + SESSION_RETENTION_S
        )
        return answer

    async def root(request: Request) -> Response:
        return guard.session_ended(request)

    async def theme(_: Request) -> Response:
        rule = f":root {{ --accent: {policy.accent}; }}\n" if policy.accent else ""
        return Response(rule, media_type="text/css", headers=_CACHED)

    async def logo(_: Request) -> Response:
        if policy.logo is None:
            raise HTTPException(404)
        return Response(policy.logo.content, media_type=policy.logo.media_type, headers=_CACHED)

    pages = {"/": root, "/open": show, "/theme.css": theme, "/logo": logo}
    return [
        *(Route(path, guard.handle_errors(handler), methods=["GET"]) for path, handler in pages.items()),
        Route("/open", guard.handle_errors(use), methods=["POST"]),
    ]
