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
    """The login and logout handlers.

    The login page starts a session without a role, so that its form has a CSRF token like every other form.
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
        """Handles the login form. Starts a new session instead of reusing the old one, to prevent session fixation."""
        anonymous_session = self._guard.session(request)
        form = await self._guard.read_form(request, anonymous_session)
        next_url = _redirect_target(form.get("next", ""), self._guard.base)
        role = self._guard.authenticate(request, form.get("token", ""))
        if role in {None, "endpoints"}:
            error = "This token is not valid." if role is None else "This token is only for the API."
            return self._templating.page(anonymous_session, "login.html", 403, next_url=next_url, fault=error)
        _, cookie = self._guard.authenticator.start_session(role, sanitize_name(form.get("name", "")))
        return self._with_cookie(RedirectResponse(next_url, 303), request, cookie)

    async def leave(self, request: Request) -> Response:
        """Ends the session in this browser."""
        await self._guard.read_form(request, self._guard.session(request))
        response = self._guard.redirect("/login")
        response.delete_cookie(
            COOKIE, path=self._guard.base, httponly=True, samesite="strict", secure=is_https(request)
        )
        return response

    def _with_cookie(self, response: Response, request: Request, cookie: str) -> Response:
        path = self._guard.base
        response.set_cookie(
            COOKIE, cookie, max_age=SESSION_TTL_S, path=path, httponly=True, samesite="strict", secure=is_https(request)
        )
        return response


def _redirect_target(next_url: str, base: str) -> str:
    """Returns `next_url` if it is a path below `base`, otherwise the overview's path. This prevents open redirects."""
    parts = parse_url(next_url)
    is_local = not parts.scheme and not parts.netloc and parts.path.startswith(f"{base}/") and "\\" not in next_url
    return next_url if is_local and next_url.isprintable() else f"{base}/"
