"""The routes that need no session: the landing page that exchanges a link for a session, the theme and the logo.

A link's single-use token is in the URL fragment, so merely fetching the link does not consume it. A script on the
landing page has to submit the token.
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

_TEST_COOKIE = "portal_probe"
_CACHE_HEADERS = {"Cache-Control": "max-age=300"}


def routes(policy: PortalPolicy, guard: Guard, templating: Templating) -> list[Route]:
    """Returns the routes that need no session."""

    async def landing_page(request: Request) -> Response:
        # Submit the token automatically only if the user came from another page, such as the application. Link scanners
        # and previews open the link directly, and would consume it if they run scripts.
        from_page = request.headers.get("sec-fetch-site", "none") != "none"
        page = templating.page(None, "open.html", auto_open=from_page, appearance=browser.appearance(request))
        browser.set_cookie(page, policy, _TEST_COOKIE, "1", path=f"{policy.base}/open", max_age_s=SESSION_RETENTION_S)
        return page

    async def redeem_link(request: Request) -> Response:
        token = (await browser.read_form(request, policy)).get("token", "")
        # A browser that blocked the test cookie would block the session cookie too. Leave the link unused, so that it
        # can still be opened in a new window.
        if _TEST_COOKIE not in request.cookies:
            return JSONResponse({"outcome": "blocked"})
        async with guard.admit(token) as target:
            if target is None:
                return JSONResponse({"outcome": "used"})
            opening = await target.sessions.open(token)
        path = f"{policy.base}/s/{browser.appearance(request).path_segment(opening.name)}/"
        if opening.token is None:
            return JSONResponse({"outcome": "used", "home": path, "return_url": opening.return_url})
        response = JSONResponse({"outcome": "opened", "home": path})
        browser.set_cookie(
            response, policy, COOKIE, opening.token, path=path, max_age_s=policy.session_s + SESSION_RETENTION_S
        )
        return response

    async def root(request: Request) -> Response:
        return guard.session_ended(request)

    async def theme(_: Request) -> Response:
        rule = f":root {{ --accent: {policy.accent}; }}\n" if policy.accent else ""
        return Response(rule, media_type="text/css", headers=_CACHE_HEADERS)

    async def logo(_: Request) -> Response:
        if policy.logo is None:
            raise HTTPException(404)
        return Response(policy.logo.content, media_type=policy.logo.media_type, headers=_CACHE_HEADERS)

    pages = {"/": root, "/open": landing_page, "/theme.css": theme, "/logo": logo}
    return [
        *(Route(path, guard.handle_errors(handler), methods=["GET"]) for path, handler in pages.items()),
        Route("/open", guard.handle_errors(redeem_link), methods=["POST"]),
    ]
