"""Login and logout."""

from starlette.requests import Request
from starlette.responses import RedirectResponse, Response
from starlette.routing import Route

from relay.web.admin.access import SESSION_TTL_S, sanitize_name
from relay.web.admin.guard import COOKIE, Guard, is_https, parse_url
from relay.web.admin.templating import Templating


def routes(guard: Guard, templating: Templating) -> list[Route]:
    """Returns the routes that need no login."""
    login = Login(guard, templating)
    return [
        Route("/login", guard.public_page(login.show), methods=["GET"]),
        Route("/login", guard.public_page(login.enter), methods=["POST"]),
        Route("/logout", guard.public_page(login.leave), methods=["POST"]),
    ]


class Login:
    """The handlers of the login and the logout.

    The login form has a session without a role, so that it carries a CSRF token like every other form.
    """

    def __init__(self, guard: Guard, templating: Templating) -> None:
        self._guard = guard
        self._templating = templating

    async def show(self, request: Request) -> Response:
        """Shows the login form."""
        next_url = _redirect_target(request.query_params.get("next", ""), self._guard.base)
        session = self._guard.session(request)
        if session is not None and session.role is not None:
            return RedirectResponse(next_url, 303)
        session, cookie = self._guard.authenticator.start_session(None)
        page = self._templating.page(session, "login.html", next_url=next_url, fault=None)
        return self._with_cookie(page, request, cookie)

    async def enter(self, request: Request) -> Response:
        """Starts a new session for a valid token. Reusing the one before the login would allow session fixation."""
        before = self._guard.session(request)
        given = await self._guard.read_form(request, before)
        next_url = _redirect_target(given.get("next", ""), self._guard.base)
        role = self._guard.authenticate(request, given.get("token", ""))
        if role in {None, "endpoints"}:
            fault = "This token is not valid." if role is None else "This token is only for the API."
            return self._templating.page(before, "login.html", 403, next_url=next_url, fault=fault)
        _, cookie = self._guard.authenticator.start_session(role, sanitize_name(given.get("name", "")))
        return self._with_cookie(RedirectResponse(next_url, 303), request, cookie)

    async def leave(self, request: Request) -> Response:
        """Ends the session in this browser."""
        await self._guard.read_form(request, self._guard.session(request))
        answer = self._guard.redirect("/login")
        answer.delete_cookie(COOKIE, path=self._guard.base, httponly=True, samesite="strict", secure=is_https(request))
        return answer

    def _with_cookie(self, answer: Response, request: Request, cookie: str) -> Response:
        path = self._guard.base
        answer.set_cookie(
            COOKIE, cookie, max_age=SESSION_TTL_S, path=path, httponly=True, samesite="strict", secure=is_https(request)
        )
        return answer


def _redirect_target(next_url: str, base: str) -> str:
    """Returns `next_url` if it is a path below `base`, else the overview: the login must not redirect to other sites."""
    parts = parse_url(next_url)
    is_local = not parts.scheme and not parts.netloc and parts.path.startswith(f"{base}/") and "\\" not in next_url
    return next_url if is_local and next_url.isprintable() else f"{base}/"
