"""Authentication, authorisation and CSRF checks, and the responses to errors."""

import contextlib
import copy
import logging
from collections.abc import AsyncIterator, Awaitable, Callable, Collection
from dataclasses import replace
from typing import Self
from urllib.parse import SplitResult, parse_qs, unquote, urlencode, urlsplit

from starlette.exceptions import HTTPException
from starlette.requests import ClientDisconnect, Request
from starlette.responses import HTMLResponse, RedirectResponse, Response
from starlette.routing import Route

from relay.database.connection.errors import DATABASE_ERRORS
from relay.database.connection.invalid_text import InputFields, translate_text_errors
from relay.errors import InvalidFieldError, NotFoundError, ProxyDownError, RelayError
from relay.model.destination import Role
from relay.telemetry import event
from relay.text.commands import scope_to_database
from relay.web.admin import current
from relay.web.admin.access import Authenticator, AuthLimiter, ProxyAuth, Session, has_role
from relay.web.admin.service import AdminService
from relay.web.admin.unknown_params import reject_misspelled
from relay.web.multidb.paths import database_path

COOKIE = "relay_session"
FORM_TOKEN = "form_token"  # noqa: S105 - the name of a field
_LARGEST_BODY = 65_536
_MOST_FIELDS = 100
_STATUSES: dict[type[RelayError], int] = {InvalidFieldError: 400, NotFoundError: 404, ProxyDownError: 503}
_FORBIDDEN = {
    "viewer": "the viewer token is read-only",
    "endpoints": "the token for endpoints opens only /v1/tenants and /v1/topics",
}

# A browser that follows a link from another site, such as a chat, omits the SameSite=Strict cookie. A reload sends it.
_RELOAD = '<!doctype html><html lang="en"><meta http-equiv="refresh" content="0"><title>Relay</title><p>One moment…'

Endpoint = Callable[[Request], Awaitable[Response]]
PageHandler = Callable[[Request, Session], Awaitable[Response]]
ApiHandler = Callable[[Request, Role], Awaitable[Response]]
Explain = Callable[[Request, int, str], Response]
Choose = Callable[[Request], Awaitable[AdminService]]
Wake = Callable[[str], object]


class Guard:
    """Wraps handlers with checks. `explain` turns a status and an error message into a page or JSON.

    `base` is the path of the dashboard as browsers see it.
    """

    def __init__(
        self, access: Authenticator, explain: Explain, guesses: AuthLimiter, sign_on: ProxyAuth, base: str
    ) -> None:
        self.base = base
        self._sign_on = sign_on
        self.authenticator = access
        self._guesses = guesses
        self._explain = explain
        self._choose: Choose | None = None
        self._wake: Wake | None = None

    def with_database(self, choose: Choose, wake: Wake | None = None) -> Self:
        """Returns a guard for handlers that need a database. It checks first, so strangers learn no name.

        `wake` gets the name of the database after each request that may have changed it.
        """
        guard = copy.copy(self)
        guard._choose, guard._wake = choose, wake  # noqa: SLF001 - of this class
        return guard

    def page(self, handler: PageHandler, role: Role = "viewer", query: Collection[str] = ()) -> Endpoint:
        """Wraps a page that needs a login with `role`. `query` names its query parameters."""

        async def answer(request: Request) -> Response:
            session = self.session(request)
            if session is None and request.method == "GET" and request.headers.get("sec-fetch-site") == "cross-site":
                return HTMLResponse(_RELOAD)
            if session is None or session.role is None:
                here = request.url.path + (f"?{request.url.query}" if request.url.query else "")
                wanted = {"next": here} if request.method == "GET" else {}
                return self.redirect(f"/login?{urlencode(wanted)}".rstrip("?"))
            if not has_role(session.role, role):
                raise HTTPException(403, "the viewer token is read-only")
            reject_misspelled(request.query_params, query)
            session = replace(session, user=self._user(request))
            request.state.user, request.state.name = session.user, session.name
            async with self._entered(request):
                return await handler(request, session)

        return self._answer_errors(answer)

    def get(self, path: str, handler: PageHandler, role: Role = "viewer", query: Collection[str] = ()) -> Route:
        """Returns the route of a page; see `page`."""
        return Route(path, self.page(handler, role, query), methods=["GET"])

    def post(self, path: str, handler: PageHandler, query: Collection[str] = ()) -> Route:
        """Returns the route of a form that changes something."""
        return Route(path, self.page(handler, "admin", query), methods=["POST"])

    def public_page(self, handler: Endpoint) -> Endpoint:
        """Wraps a page that needs no login."""
        return self._answer_errors(handler)

    def api(
        self, handler: ApiHandler, role: Role, query: Collection[str] = (), extra_role: Role | None = None
    ) -> Endpoint:
        """Wraps an API handler that needs a bearer token with `role`, or `also`. `query` names its query parameters."""

        async def answer(request: Request) -> Response:
            scheme, _, token = request.headers.get("authorization", "").partition(" ")
            if scheme.lower() != "bearer":
                raise HTTPException(401, "send Authorization: Bearer TOKEN", {"WWW-Authenticate": "Bearer"})
            found = self.authenticate(request, token.strip())
            if found is None:
                raise HTTPException(401, "this token is not valid", {"WWW-Authenticate": "Bearer"})
            if not has_role(found, role) and found != extra_role:
                raise HTTPException(403, _FORBIDDEN[found])
            reject_misspelled(request.query_params, query)
            request.state.user = self._user(request)
            async with self._entered(request):
                return await handler(request, found)

        return self._answer_errors(answer)

    @contextlib.asynccontextmanager
    async def _entered(self, request: Request) -> AsyncIterator[None]:
        if self._choose is not None:
            current.set_service(await self._choose(request))
        try:
            yield
        finally:
            # A change that fails may have committed a part.
            if self._wake and request.method not in {"GET", "HEAD"}:
                self._wake(current.database_name())

    def redirect(self, path: str) -> Response:
        """Returns a redirect to a page of the dashboard, in the request's database."""
        return RedirectResponse(self.base + database_path(path, current.database_name()), 303)

    def authenticate(self, request: Request, token: str) -> Role | None:
        """Returns the role of a token, or None. After too many wrong tokens, raises HTTPException 429 unchecked."""
        address = request.client.host if request.client else ""
        if wait_s := self._guesses.wait_s(address):
            raise HTTPException(
                429, "too many wrong tokens from this address; wait a minute", {"Retry-After": f"{wait_s + 1:.0f}"}
            )
        found = self.authenticator.token_role(token)
        if found is None:
            self._guesses.record_failure(address)
            event(logging.WARNING, "wrong_token", address=address)
        return found

    def session(self, request: Request) -> Session | None:
        """Returns the browser's session, which may have no role yet."""
        return self.authenticator.read_session(session_cookie(request))

    def _user(self, request: Request) -> str | None:
        """Returns the user whom a trusted proxy names."""
        if self._sign_on.header is None or request.client is None:
            return None
        try:
            return self._sign_on.user(request.client.host, request.headers.getlist(self._sign_on.header))
        except ValueError as error:
            raise HTTPException(400, str(error)) from error

    async def read_form(self, request: Request, session: Session | None) -> dict[str, str]:
        """Returns the fields of a form. Raises HTTPException 403 unless a page of this session sent it."""
        if not _same_origin(request):
            raise HTTPException(403, "this form was sent from another site, or a proxy has changed the Host header")
        sent = (await read_body(request)).decode("utf-8", "replace")
        try:
            fields = parse_qs(sent, keep_blank_values=True, max_num_fields=_MOST_FIELDS)
        except ValueError:
            raise HTTPException(400, f"more than {_MOST_FIELDS} fields") from None
        given = {name: values[-1].replace("\0", "").strip() for name, values in fields.items()}
        if session is None or not self.authenticator.is_valid_form_token(session, given.pop(FORM_TOKEN, "")):
            raise HTTPException(403, "this form has expired; go back, reload the page and try again")
        request.state.fields = given
        return given

    def _answer_errors(self, handler: Endpoint) -> Endpoint:
        async def endpoint(request: Request) -> Response:
            with current.request_scope():
                return await answered(request)

        async def answered(request: Request) -> Response:
            try:
                with translate_text_errors(lambda: request_inputs(request)):
                    return await handler(request)
            except HTTPException as refusal:
                return self.error_response(request, refusal)
            except RelayError as error:
                return self._explain(
                    request, _STATUSES.get(type(error), 409), scope_to_database(str(error), current.database_name())
                )
            except DATABASE_ERRORS as error:
                text, subject = " ".join(str(error).split()), f"the database {current.database_name()}".rstrip()
                return self._explain(request, 503, f"{subject} cannot be used: {text}")
            except Exception as bug:  # noqa: BLE001 - a bug fails one response, not the replica
                event(logging.ERROR, "page_crashed", path=request.url.path, exc_info=bug)
                return self._explain(request, 500, f"{type(bug).__name__} in the relay; see its log for the traceback")

        return endpoint

    def error_response(self, request: Request, refusal: HTTPException) -> Response:
        """Returns the response for an HTTPException."""
        answer = self._explain(request, refusal.status_code, refusal.detail)
        answer.headers.update(refusal.headers or {})
        return answer


def request_inputs(request: Request) -> InputFields:
    """Yields all text of a request. Whatever reads the body leaves its fields in `request.state.fields`."""
    yield from getattr(request.state, "fields", {}).items()
    # A path that names a tenant is still percent-encoded.
    yield from ((name, [text, unquote(text)]) for name, text in request.path_params.items())
    yield from request.query_params.multi_items()
    yield "the user whom the proxy names", getattr(request.state, "user", None)
    yield "the name given at the login", getattr(request.state, "name", None)


def parse_url(text: str) -> SplitResult:
    """Returns the parts of a URL that a client has sent. They are all empty if it is not a URL."""
    try:
        return urlsplit(text)
    except ValueError:
        return urlsplit("")


async def read_body(request: Request) -> bytes:
    """Returns the request body. Raises HTTPException 413 beyond 64 KiB."""
    data = b""
    try:
        async for piece in request.stream():
            data += piece
            if len(data) > _LARGEST_BODY:
                raise HTTPException(413, f"body: more than {_LARGEST_BODY} bytes")
    except ClientDisconnect:
        raise HTTPException(400, "the connection closed before the end of the body") from None
    return data


def session_cookie(request: Request) -> str:
    """Returns the cookie of this dashboard, or "".

    A browser also sends the cookie of a dashboard at a parent path. Ours comes first, and starlette takes the last.
    """
    pairs = (pair.partition("=") for header in request.headers.getlist("cookie") for pair in header.split(";"))
    return next((value.strip(' "') for name, _, value in pairs if name.strip() == COOKIE), "")


def _same_origin(request: Request) -> bool:
    """Whether a page of this site sent the request.

    Proxies often change Host. No page can set Sec-Fetch-Site, but browsers send it only over HTTPS or to localhost.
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
