"""Login and logout."""

from urllib.parse import parse_qsl, urlencode

from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import RedirectResponse, Response
from starlette.routing import Route

from relay.model.destination import Role
from relay.web.admin.access import SESSION_TTL_S, sanitize_name
from relay.web.admin.guard import COOKIE, Guard, is_https, parse_url, read_fields
from relay.web.admin.templating import Templating
from relay.web.ui.rejected_form import showing_again
from relay.web.ui.submission import FORM_TOKEN, Submission


def routes(guard: Guard, templating: Templating) -> list[Route]:
    """Returns the routes that need no login."""
    login = Login(guard, templating)
    return [
        Route("/login", guard.public_page(login.show), methods=["GET"]),
        Route("/login", guard.public_page(login.enter), methods=["POST"]),
        Route("/login/unsaved", guard.public_page(login.show_unsaved), methods=["POST"]),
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
        return self._form(request, next_url)

    async def show_unsaved(self, request: Request) -> Response:
        """Shows the login form instead of processing a form that was submitted after its session had ended."""
        next_url = _redirect_target(request.query_params.get("next", ""), self._guard.base)
        return self._form(request, next_url, 403, Submission(next_url, list((await read_fields(request)).items())))

    def _form(self, request: Request, next_url: str, status: int = 200, unsaved: Submission | None = None) -> Response:
        values = {"next_url": next_url, "submission": unsaved, "unsaved": unsaved and urlencode(unsaved.fields)}
        # Keep an existing session, whose CSRF token may be in the login form of another tab.
        if session := self._guard.session(request):
            return self._templating.page(session.before_login, "login.html", status, **values)
        session, cookie = self._guard.authenticator.start_session(None)
        page = self._templating.page(session, "login.html", status, **values)
        return self._with_cookie(page, request, cookie)

    async def enter(self, request: Request) -> Response:
        """Handles the login form. Starts a new session instead of reusing the old one, to prevent session fixation."""
        authenticator = self._guard.authenticator
        session, form = self._guard.session(request), await read_fields(request)
        next_url = _redirect_target(form.get("next", ""), self._guard.base)
        fields = parse_qsl(form.get("unsaved", ""), keep_blank_values=True)
        unsaved = Submission(next_url, fields) if fields else None
        try:
            if session is None or not authenticator.is_valid_form_token(session.before_login, form.get(FORM_TOKEN, "")):
                raise HTTPException(403, "This form has expired. Enter the token again.")
            role = self._authenticate(request, form.get("token", ""))
        except HTTPException as error:
            with showing_again(error.detail, form):
                page = self._form(request, next_url, error.status_code, unsaved)
            page.headers.update(error.headers or {})
            return page
        session, cookie = authenticator.start_session(role, sanitize_name(form.get("name", "")), session)
        if unsaved is None:
            return self._with_cookie(RedirectResponse(next_url, 303), request, cookie)
        page = self._templating.page(
            session, "message.html", title="You are logged in again", message="", submission=unsaved, code=200
        )
        return self._with_cookie(page, request, cookie)

    def _authenticate(self, request: Request, token: str) -> Role:
        role = self._guard.authenticate(request, token)
        if role is None or role == "endpoints":
            raise HTTPException(403, "This token is not valid." if role is None else "This token is only for the API.")
        return role

    async def leave(self, request: Request) -> Response:
        """Ends the session in this browser."""
        self._guard.check_form_token(self._guard.session(request), await read_fields(request))
        response = self._guard.redirect("/login")
        response.delete_cookie(
            COOKIE, path=self._guard.base, httponly=True, samesite="strict", secure=is_https(request)
        )
        return response

    def _with_cookie(self, response: Response, request: Request, cookie: str) -> Response:
        self._guard.set_cookie(request, response, COOKIE, cookie, SESSION_TTL_S)
        return response


def _redirect_target(next_url: str, base: str) -> str:
    """Returns `next_url` if it is a path below `base`, otherwise the overview's path. This prevents open redirects."""
    parts = parse_url(next_url)
    is_local = not parts.scheme and not parts.netloc and parts.path.startswith(f"{base}/") and "\\" not in next_url
    return next_url if is_local and next_url.isprintable() else f"{base}/"
