"""Login and logout."""

from starlette.requests import Request
from starlette.responses import RedirectResponse, Response
from starlette.routing import Route

from relay.web.admin.access import SESSION_S, readable_name
from relay.web.admin.guard import COOKIE, Guard, secure, url_parts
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
        wanted = _redirect_target(request.query_params.get("next", ""), self._guard.base)
        session = self._guard.session(request)
        if session is not None and session.role is not None:
            return RedirectResponse(wanted, 303)
        session, cookie = self._guard.access.start(None)
        page = self._templating.page(session, "login.html", wanted=wanted, fault=None)
        return self._with_cookie(page, request, cookie)

    async def enter(self, request: Request) -> Response:
        """Starts a new session for a valid token. Reusing the one before the login would allow session fixation."""
        before = self._guard.session(request)
        given = await self._guard.form(request, before)
        wanted = _redirect_target(given.get("next", ""), self._guard.base)
        role = self._guard.role(request, given.get("token", ""))
        if role in {None, "endpoints"}:
            fault = "This token is not valid." if role is None else "This token is only for the API."
            return self._templating.page(before, "login.html", 403, wanted=wanted, fault=fault)
        _, cookie = self._guard.access.start(role, readable_name(given.get("name", "")))
        return self._with_cookie(RedirectResponse(wanted, 303), request, cookie)

    async def leave(self, request: Request) -> Response:
        """Ends the session in this browser."""
        await self._guard.form(request, self._guard.session(request))
        answer = self._guard.redirect("/login")
        answer.delete_cookie(COOKIE, path=self._guard.base, httponly=True, samesite="strict", secure=secure(request))
        return answer

    def _with_cookie(self, answer: Response, request: Request, cookie: str) -> Response:
        path = self._guard.base
        answer.set_cookie(
            COOKIE, cookie, max_age=SESSION_S, path=path, httponly=True, samesite="strict", secure=secure(request)
        )
        return answer


def _redirect_target(wanted: str, base: str) -> str:
    """Returns `wanted` if it is a path below `base`, else the overview: the login must not redirect to other sites."""
    parts = url_parts(wanted)
    is_local = not parts.scheme and not parts.netloc and parts.path.startswith(f"{base}/") and "\\" not in wanted
    return wanted if is_local and wanted.isprintable() else f"{base}/"
