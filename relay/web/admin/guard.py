"""Wraps request handlers with authentication, authorization, CSRF checks and error handling."""

import contextlib
import copy
import logging
from collections.abc import AsyncIterator, Awaitable, Callable, Collection
from dataclasses import replace
from typing import Self
from urllib.parse import SplitResult, parse_qs, quote, unquote, urlencode, urlsplit

from starlette.exceptions import HTTPException
from starlette.requests import ClientDisconnect, Request
from starlette.responses import HTMLResponse, RedirectResponse, Response
from starlette.routing import Route

from relay.database.connection.errors import DATABASE_ERRORS
from relay.database.connection.invalid_text import InputFields, translate_text_errors
from relay.errors import DatabaseUnavailableError, InvalidFieldError, NotFoundError, ProxyDownError, RelayError
from relay.model.destination import Role
from relay.telemetry import event
from relay.text.commands import scope_to_database
from relay.web.admin import current
from relay.web.admin.access import Authenticator, AuthLimiter, ProxyAuth, Session, has_role
from relay.web.admin.service import AdminService
from relay.web.admin.unknown_params import reject_misspelled
from relay.web.multidb.paths import database_path
from relay.web.ui.rejected_form import REJECTION_STATUSES, showing_again
from relay.web.ui.submission import CURRENT_SUBMISSION, FORM_TOKEN, SUBMITTED_COOKIE, Submission, submission_scope

COOKIE = "relay_session"
_SUBMITTED_COOKIE_TTL_S = 30 * 86_400
_MAX_BODY_BYTES = 65_536
_MAX_FORM_FIELDS = 100
_ERROR_STATUSES: dict[type[RelayError], int] = {
    InvalidFieldError: 400,
    NotFoundError: 404,
    ProxyDownError: 503,
    DatabaseUnavailableError: 503,
}
_FORBIDDEN_MESSAGES = {
    "viewer": "the viewer token is read-only",
    "endpoints": "the token for endpoints opens only /v1/tenants and /v1/topics",
}

# Browsers omit the SameSite=Strict session cookie when following a link from another site, such as a chat. This page
# reloads itself, and the reload includes the cookie.
_RELOAD_PAGE = (
    '<!doctype html><html lang="en"><meta http-equiv="refresh" content="0"><title>Relay</title><p>One moment…'
)

Endpoint = Callable[[Request], Awaitable[Response]]
PageHandler = Callable[[Request, Session], Awaitable[Response]]
ApiHandler = Callable[[Request, Role], Awaitable[Response]]
ErrorRenderer = Callable[[Request, int, str], Response]
ServiceGetter = Callable[[Request], Awaitable[AdminService]]
Wake = Callable[[str], object]


class Guard:
    """Wraps handlers with access checks and error handling.

    `render_error` turns a status and a message into an HTML or JSON response. `base` is the dashboard's path as
    browsers see it.
    """

    def __init__(
        self,
        authenticator: Authenticator,
        render_error: ErrorRenderer,
        auth_limiter: AuthLimiter,
        proxy_auth: ProxyAuth,
        base: str,
    ) -> None:
        self.base = base
        self._proxy_auth = proxy_auth
        self.authenticator = authenticator
        self._auth_limiter = auth_limiter
        self._render_error = render_error
        self._get_service: ServiceGetter | None = None
        self._wake: Wake | None = None

    def with_database(self, get_service: ServiceGetter, wake: Wake | None = None) -> Self:
        """Returns a copy of this guard for handlers that need a database.

        `get_service` runs only after authentication, so that anonymous clients cannot discover database names. `wake`
        is called with the database name after each request that may have written to the database.
        """
        guard = copy.copy(self)
        guard._get_service, guard._wake = get_service, wake  # noqa: SLF001 - an instance of the same class
        return guard

    def page(self, handler: PageHandler, role: Role = "viewer", query: Collection[str] = ()) -> Endpoint:
        """Wraps a page handler that requires a session with `role`. `query` lists the known query parameters."""

        async def guarded(request: Request) -> Response:
            session = self.session(request)
            submission = await _read_submission(request) if request.method == "POST" else None
            if submission and submission.is_repeat:
                raise HTTPException(409, "")
            if session is None and request.method == "GET" and request.headers.get("sec-fetch-site") == "cross-site":
                return HTMLResponse(_RELOAD_PAGE)
            if session is None or session.role is None:
                query_string = urlencode({"next": _current_url(request)})
                # After a 307, the browser posts the form to the login page, which keeps its fields.
                path, status = ("/login/unsaved", 307) if submission else ("/login", 303)
                return RedirectResponse(f"{self.base}{path}?{query_string}", status)
            if not has_role(session.role, role):
                raise HTTPException(403, "the viewer token is read-only")
            reject_misspelled(request.query_params, query)
            session = replace(session, user=self._proxy_user(request))
            request.state.user, request.state.name = session.user, session.name
            if submission:
                self.check_form_token(session, request.state.fields)
            async with self._use_database(request):
                if submission:
                    await self._start(submission)
                response = await handler(request, session)
            if submission:
                submission.handler_returned(response.status_code)
            return response

        return self._handle_errors(guarded)

    async def _start(self, submission: Submission) -> None:
        """Checks that the database responds, because a failure at this point is known to have changed nothing."""
        if service := current.get_service():
            await service.database.fetch("now", {})
        submission.stage = "started"

    def get(
        self,
        path: str,
        handler: PageHandler,
        role: Role = "viewer",
        query: Collection[str] = (),
        *,
        form: PageHandler | None = None,
    ) -> Route:
        """Returns a GET route for a page that requires a login. See `page` and `post` for the arguments."""
        return Route(path, self.page(_with_form(handler, form), role, query), methods=["GET"])

    def post(
        self, path: str, handler: PageHandler, query: Collection[str] = (), *, form: PageHandler | None = None
    ) -> Route:
        """Returns a POST route for a form submission, which requires the admin role.

        `form` renders the page that contains the form. It is shown again if `handler` rejects the input.
        """
        return Route(path, self.page(_with_form(handler, form), "admin", query), methods=["POST"])

    def public_page(self, handler: Endpoint) -> Endpoint:
        """Wraps a page that needs no login."""
        return self._handle_errors(handler)

    def api(
        self, handler: ApiHandler, role: Role, query: Collection[str] = (), extra_role: Role | None = None
    ) -> Endpoint:
        """Wraps an API handler that requires a bearer token with `role` or `extra_role`.

        `query` lists the known query parameters.
        """

        async def guarded(request: Request) -> Response:
            scheme, _, token = request.headers.get("authorization", "").partition(" ")
            if scheme.lower() != "bearer":
                raise HTTPException(401, "send Authorization: Bearer TOKEN", {"WWW-Authenticate": "Bearer"})
            token_role = self.authenticate(request, token.strip())
            if token_role is None:
                raise HTTPException(401, "this token is not valid", {"WWW-Authenticate": "Bearer"})
            if not has_role(token_role, role) and token_role != extra_role:
                raise HTTPException(403, _FORBIDDEN_MESSAGES[token_role])
            reject_misspelled(request.query_params, query)
            request.state.user = self._proxy_user(request)
            async with self._use_database(request):
                return await handler(request, token_role)

        return self._handle_errors(guarded)

    @contextlib.asynccontextmanager
    async def _use_database(self, request: Request) -> AsyncIterator[None]:
        if self._get_service is not None:
            current.set_service(await self._get_service(request))
        try:
            yield
        finally:
            # Wake the database even if the request failed, because some of its changes may have been committed.
            if self._wake and request.method not in {"GET", "HEAD"}:
                self._wake(current.database_name())

    def redirect(self, path: str) -> Response:
        """Returns a redirect to a page of the dashboard, in the request's database."""
        return RedirectResponse(self.base + database_path(path, current.database_name()), 303)

    def authenticate(self, request: Request, token: str) -> Role | None:
        """Returns the token's role, or None if the token is invalid.

        Raises HTTPException 429, without checking the token, if the client address has sent too many invalid tokens.
        """
        address = request.client.host if request.client else ""
        if wait_s := self._auth_limiter.wait_s(address):
            raise HTTPException(
                429, "too many wrong tokens from this address; wait a minute", {"Retry-After": f"{wait_s + 1:.0f}"}
            )
        role = self.authenticator.token_role(token)
        if role is None:
            self._auth_limiter.record_failure(address)
            event(logging.WARNING, "wrong_token", address=address)
        return role

    def session(self, request: Request) -> Session | None:
        """Returns the browser's session, which may have no role yet."""
        return self.authenticator.read_session(read_cookie(request, COOKIE))

    def _proxy_user(self, request: Request) -> str | None:
        """Returns the user name from a trusted single sign-on proxy's header, or None."""
        if self._proxy_auth.header is None or request.client is None:
            return None
        try:
            return self._proxy_auth.user(request.client.host, request.headers.getlist(self._proxy_auth.header))
        except ValueError as error:
            raise HTTPException(400, str(error)) from error

    def check_form_token(self, session: Session | None, fields: dict[str, str]) -> None:
        """Removes the CSRF token from `fields`. Raises HTTPException 403 unless it belongs to the session."""
        if session is None or not self.authenticator.is_valid_form_token(session, fields.pop(FORM_TOKEN, "")):
            raise HTTPException(403, "this form has expired, because it was opened in an earlier session")

    def set_cookie(self, request: Request, response: Response, name: str, value: str, max_age_s: int) -> None:
        """Sets a cookie that only the dashboard can read."""
        response.set_cookie(
            name, value, max_age=max_age_s, path=self.base, httponly=True, samesite="strict", secure=is_https(request)
        )

    def _handle_errors(self, handler: Endpoint) -> Endpoint:
        async def endpoint(request: Request) -> Response:
            with current.request_scope(), submission_scope():
                response = await call_handler(request)
                if (submission := CURRENT_SUBMISSION.get()) and (
                    cookie := submission.updated_cookie(response.status_code)
                ):
                    self.set_cookie(request, response, SUBMITTED_COOKIE, cookie, _SUBMITTED_COOKIE_TTL_S)
            return response

        async def call_handler(request: Request) -> Response:
            try:
                with translate_text_errors(lambda: request_inputs(request)):
                    return await handler(request)
            except HTTPException as error:
                return self.error_response(request, error)
            except RelayError as error:
                return self.error_response(request, _to_http_error(error))
            except DATABASE_ERRORS as error:
                text, subject = " ".join(str(error).split()), f"the database {current.database_name()}".rstrip()
                return self._render_error(request, 503, f"{subject} cannot be used: {text}")
            except Exception as bug:  # noqa: BLE001 - a bug must fail only this request, not the replica
                event(logging.ERROR, "page_crashed", path=request.url.path, exc_info=bug)
                return self._render_error(
                    request, 500, f"{type(bug).__name__} in the relay; see its log for the traceback"
                )

        return endpoint

    def error_response(self, request: Request, error: HTTPException) -> Response:
        """Returns the response for an HTTPException."""
        response = self._render_error(request, error.status_code, error.detail)
        response.headers.update(error.headers or {})
        return response


def _current_url(request: Request) -> str:
    query = request.scope["query_string"].decode("latin-1")
    return quote(request.scope["path"]) + (f"?{query}" if query else "")


async def _read_submission(request: Request) -> Submission:
    request.state.fields = fields = await read_fields(request)
    submission = Submission(_current_url(request), list(fields.items()), read_cookie(request, SUBMITTED_COOKIE))
    CURRENT_SUBMISSION.set(submission)
    return submission


def _to_http_error(error: RelayError | HTTPException) -> HTTPException:
    if isinstance(error, HTTPException):
        return error
    return HTTPException(_ERROR_STATUSES.get(type(error), 409), scope_to_database(str(error), current.database_name()))


def _with_form(handler: PageHandler, form: PageHandler | None) -> PageHandler:
    """Wraps `handler` so that rejected input shows the page `form` again, instead of an error page."""
    if form is None:
        return handler

    async def handle(request: Request, session: Session) -> Response:
        try:
            with translate_text_errors(lambda: request_inputs(request)):
                return await handler(request, session)
        except (HTTPException, RelayError) as rejection:
            error = _to_http_error(rejection)
        if error.status_code in REJECTION_STATUSES:
            fields = getattr(request.state, "fields", request.query_params)
            # If the form cannot be shown either, report the original error.
            with showing_again(error.detail, fields), contextlib.suppress(HTTPException, RelayError):
                response = await form(request, session)
                response.status_code = error.status_code
                return response
        raise error

    return handle


def submitted_fields(request: Request) -> dict[str, str]:
    """Returns the fields of the form that was submitted to a `Guard.post` route."""
    fields: dict[str, str] = request.state.fields
    return fields


def request_inputs(request: Request) -> InputFields:
    """Yields every text input of a request with its name, to find the field with a character that PostgreSQL rejected.

    Code that reads the request body must store the parsed fields in `request.state.fields`.
    """
    yield from getattr(request.state, "fields", {}).items()
    # Tenant paths are still percent-encoded here, so yield the decoded value too.
    yield from ((name, [text, unquote(text)]) for name, text in request.path_params.items())
    yield from request.query_params.multi_items()
    yield "the user whom the proxy names", getattr(request.state, "user", None)
    yield "the name given at the login", getattr(request.state, "name", None)


def parse_url(text: str) -> SplitResult:
    """Splits a URL sent by a client. All parts are empty if the URL is malformed."""
    try:
        return urlsplit(text)
    except ValueError:
        return urlsplit("")


async def read_fields(request: Request) -> dict[str, str]:
    """Returns a submitted form's fields, after checking its origin. The caller must check the CSRF token."""
    if not _is_same_origin(request):
        raise HTTPException(403, "this form was sent from another site, or a proxy has changed the Host header")
    body = (await read_body(request)).decode("utf-8", "replace")
    try:
        fields = parse_qs(body, keep_blank_values=True, max_num_fields=_MAX_FORM_FIELDS)
    except ValueError:
        raise HTTPException(400, f"more than {_MAX_FORM_FIELDS} fields") from None
    return {name: values[-1].replace("\0", "").strip() for name, values in fields.items()}


async def read_body(request: Request) -> bytes:
    """Returns the request body. Raises HTTPException 413 beyond 64 KiB."""
    data = b""
    try:
        async for chunk in request.stream():
            data += chunk
            if len(data) > _MAX_BODY_BYTES:
                raise HTTPException(413, f"body: more than {_MAX_BODY_BYTES} bytes")
    except ClientDisconnect:
        raise HTTPException(400, "the connection closed before the end of the body") from None
    return data


def read_cookie(request: Request, cookie_name: str) -> str:
    """Returns the value of one of this dashboard's cookies, or "".

    If another dashboard is mounted at a parent path, the browser sends both cookies under the same name. Ours comes
    first, but Starlette's `request.cookies` keeps the last.
    """
    pairs = (pair.partition("=") for header in request.headers.getlist("cookie") for pair in header.split(";"))
    return next((value.strip(' "') for name, _, value in pairs if name.strip() == cookie_name), "")


def _is_same_origin(request: Request) -> bool:
    """Whether the request came from a page on this origin (a CSRF check).

    Comparing Origin with Host is not enough, because proxies often rewrite Host. Sec-Fetch-Site cannot be forged by a
    page, but browsers send it only over HTTPS or to localhost.
    """
    origin = parse_url(request.headers.get("origin", "")).netloc
    if not origin:
        return False
    return origin == request.headers.get("host") or request.headers.get("sec-fetch-site") == "same-origin"


def is_https(request: Request) -> bool:
    """Whether the browser uses HTTPS, to this server or to a proxy in front of it."""
    schemes = (
        request.url.scheme,
        request.headers.get("x-forwarded-proto", ""),
        parse_url(request.headers.get("origin", "")).scheme,
    )
    return "https" in schemes
