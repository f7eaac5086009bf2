"""Wraps every portal page with session lookup, rate limits, CSRF checks and error handling.

Each session has its own path, /s/NAME, and a cookie scoped to that path. One browser can therefore have several tenants
open, and a form always applies to the tenant whose page displayed it. The database is determined only by the token,
never by the URL.
"""

import contextlib
import hmac
import logging
import math
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from typing import NamedTuple
from urllib.parse import quote

from starlette.datastructures import QueryParams
from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import RedirectResponse, Response
from starlette.routing import Route

from relay.config.portal_keys import PortalKeys
from relay.database.connection.errors import DATABASE_ERRORS
from relay.database.connection.invalid_text import translate_text_errors
from relay.database.connection.pool import Database
from relay.errors import (
    InvalidFieldError,
    NotFoundError,
    OrderAtRiskError,
    ProxyDownError,
    QuotaExceededError,
    RelayError,
)
from relay.model.portal import PortalPolicy
from relay.operator.endpoints.portal_links import SESSION_RETENTION_S, PortalSessions
from relay.telemetry import event
from relay.telemetry.log import CURRENT_DATABASE
from relay.text.times import format_duration
from relay.web.portal import browser
from relay.web.portal.connection_limit import ConnectionLimiter
from relay.web.portal.rate_limit import RateLimiter
from relay.web.portal.request import PortalRequest
from relay.web.portal.templating import Templating
from relay.web.ui.rejected_form import REJECTION_STATUSES, showing_again
from relay.web.ui.submission import CURRENT_SUBMISSION, FORM_TOKEN, SUBMITTED_COOKIE, Submission, submission_scope

COOKIE = "portal_session"
_ORDER_AT_RISK = "An event was queued, but may arrive after a newer event. After its delivery, resend the newer event."

Handler = Callable[[Request], Awaitable[Response]]
#: Returns the connection pool of the named database. Raises NotFoundError if the name is unknown.
PoolGetter = Callable[[str], Awaitable[Database]]
#: Wakes the named database after a change, in case the replica has put it to sleep.
Wake = Callable[[str], object]


class TokenDatabase(NamedTuple):
    """The database that a token belongs to, with its connection pool and session store."""

    database: str
    pool: Database
    sessions: PortalSessions


class PageRoute(NamedTuple):
    """A route under a session's path. Read-only sessions are denied all POST and `requires_write` routes.

    `form` renders the page that contains the route's form. It is shown again if `handler` rejects the input.
    """

    method: str
    path: str
    handler: Callable[[PortalRequest], Awaitable[Response]]
    requires_write: bool = False
    form: Callable[[PortalRequest], Awaitable[Response]] | None = None


def derive_form_token(token: str) -> str:
    """Derives the CSRF token from a session token. Another site can neither read nor compute it."""
    return hmac.digest(token.encode(), b"form", "sha256").hex()


def _to_http_error(error: HTTPException | InvalidFieldError | QuotaExceededError) -> HTTPException:
    if isinstance(error, QuotaExceededError):
        message = f"You have reached the hourly limit. Try again in {format_duration(error.retry_after_s)}."
        return HTTPException(429, message, {"Retry-After": str(math.ceil(error.retry_after_s))})
    return error if isinstance(error, HTTPException) else HTTPException(400, str(error))


async def _call_handler(page: PageRoute, request: PortalRequest) -> Response:
    """Returns the route's response, or its form again if the handler rejects the input."""
    try:
        with translate_text_errors(request.inputs):
            return await page.handler(request)
    except (HTTPException, InvalidFieldError, QuotaExceededError) as rejection:
        error = _to_http_error(rejection)
    if page.form is None or error.status_code not in REJECTION_STATUSES:
        raise error
    with showing_again(error.detail, request.fields), translate_text_errors(request.inputs):
        response = await page.form(request)
    response.status_code = error.status_code
    response.headers.update(error.headers or {})
    return response


class Guard:
    """Authenticates and rate-limits portal requests. A missing or forged token is rejected without a database query."""

    def __init__(
        self,
        policy: PortalPolicy,
        get_pool: PoolGetter,
        connection_limiter: ConnectionLimiter,
        keys: PortalKeys,
        templating: Templating,
        wake: Wake | None,
    ) -> None:
        self._wake = wake
        self._policy = policy
        self._get_pool = get_pool
        self._connection_limiter = connection_limiter
        self._keys = keys
        self._templating = templating
        self._token_limiter = RateLimiter(policy.requests_per_minute)
        self._tenant_limiter = RateLimiter(policy.requests_per_minute)

    @contextlib.asynccontextmanager
    async def admit(self, token: str) -> AsyncIterator[TokenDatabase | None]:
        """Yields the database in which to look up `token`, or None if the token is forged or its database is unknown.

        Raises HTTPException 429 if the token exceeds its rate limit, and 503 if its database has too many open
        requests.
        """
        name, pool = self._keys.token_database(token), None
        if name is not None:
            with contextlib.suppress(NotFoundError):
                pool = await self._get_pool(name)
        if name is None or pool is None:
            yield None
            return
        CURRENT_DATABASE.set(name)
        self._token_limiter.take(token, time.monotonic())
        with self._connection_limiter.acquire(name):
            yield TokenDatabase(name, pool, PortalSessions(pool, self._policy, self._keys, name))

    def route(self, page: PageRoute) -> Route:
        """Returns the route of a page that needs a session."""

        async def respond(request: Request) -> Response:
            token = request.cookies.get(COOKIE, "")
            if page.method == "POST" and (await self._read_submission(request)).is_repeat:
                raise HTTPException(409, "")
            async with self.admit(token) as target:
                return (
                    self.session_ended(request)
                    if target is None
                    else await self._serve_page(page, request, token, target)
                )

        return Route("/s/{session}" + page.path, self.handle_errors(respond), methods=[page.method])

    async def _read_submission(self, request: Request) -> Submission:
        fields = await browser.read_form(request, self._policy)
        action = self._policy.base + quote(request.scope["path"])
        submission = Submission(action, fields.multi_items(), request.cookies.get(SUBMITTED_COOKIE, ""))
        CURRENT_SUBMISSION.set(submission)
        return submission

    def _home(self, request: Request) -> str:
        """Returns the path of the session's first page, which is also the path of its cookies."""
        return f"{self._policy.base}/s/{quote(request.path_params.get('session', ''))}/"

    async def _serve_page(self, page: PageRoute, request: Request, token: str, target: TokenDatabase) -> Response:
        session, appearance = await target.sessions.find(token), browser.appearance(request)
        if session is None or appearance.path_segment(session.name) != request.path_params["session"]:
            return self.session_ended(request)
        if session.expired:
            return self.session_ended(request, session.return_url)
        form_token = derive_form_token(token)
        fields = QueryParams([(k, v.replace("\0", "").strip()) for k, v in request.query_params.multi_items()])
        portal_request = PortalRequest(
            target.database,
            target.pool,
            session,
            request.path_params,
            fields,
            form_token,
            self._policy.base,
            appearance,
        )
        self._tenant_limiter.take(portal_request.tenant_key, time.monotonic())
        request.state.portal_request = portal_request
        if session.read_only and (page.requires_write or page.method == "POST"):
            raise HTTPException(403, "Your access is read-only. You cannot make changes or view secrets.")
        if submission := CURRENT_SUBMISSION.get():
            portal_request = portal_request._replace(fields=QueryParams(list(submission.fields)))
            if not hmac.compare_digest(portal_request.field(FORM_TOKEN).encode(), form_token.encode()):
                raise HTTPException(403, "This form is out of date. Reload the page, then try again.")
            submission.stage = "started"
        try:
            response = await _call_handler(page, portal_request)
        finally:
            # Wake the database even after an error, because part of the change may have been committed.
            if self._wake and page.method == "POST":
                self._wake(target.database)
        if submission:
            submission.handler_returned(response.status_code)
        return response

    def session_ended(self, request: Request, return_url: str | None = None) -> Response:
        """Responds to a request without a valid session, by redirecting or linking back to the application.

        The page displays a submitted form's input, so that the customer can copy it. It cannot offer to submit the form
        again, because the next session has a different path, and may belong to a different tenant.
        """
        return_url = return_url or self._policy.return_url
        # Redirect only top-level GET requests. In an iframe, a redirect would nest the application inside itself, and
        # after a form submission, the CSP's `form-action` would block it.
        if return_url and request.method == "GET" and request.headers.get("sec-fetch-dest") == "document":
            return RedirectResponse(return_url, 303)
        appearance, submission = browser.appearance(request), CURRENT_SUBMISSION.get()
        return self._templating.page(
            None, "ended.html", 403, return_url=return_url, appearance=appearance, submission=submission
        )

    def handle_errors(self, handler: Handler) -> Handler:
        """Turns a handler's exceptions into error pages, which hide tracebacks and messages meant for operators."""

        async def wrapper(request: Request) -> Response:
            with submission_scope():
                response = await call_handler(request)
                if (submission := CURRENT_SUBMISSION.get()) and (
                    cookie := submission.updated_cookie(response.status_code)
                ):
                    path, max_age_s = self._home(request), self._policy.session_s + SESSION_RETENTION_S
                    browser.set_cookie(response, self._policy, SUBMITTED_COOKIE, cookie, path=path, max_age_s=max_age_s)
            return response

        async def call_handler(request: Request) -> Response:
            CURRENT_DATABASE.set("")  # clear a value inherited from an earlier request on the same connection
            try:
                return await handler(request)
            except (HTTPException, InvalidFieldError, QuotaExceededError) as error:
                return self.error_response(request, _to_http_error(error))
            except NotFoundError:
                return self.error_response(request, HTTPException(404))
            except OrderAtRiskError:
                return self.error_response(request, HTTPException(409, _ORDER_AT_RISK))
            except (RelayError, *DATABASE_ERRORS) as error:
                reason = (
                    f"endpoints.proxy does not work: {error.why}" if isinstance(error, ProxyDownError) else str(error)
                )
                event(logging.WARNING, "portal_unavailable", why=reason.partition("\n")[0])
                return self.error_response(request, HTTPException(503, "Try again in a minute."))
            except Exception as bug:  # noqa: BLE001 - log any unexpected error and show a generic error page
                event(logging.ERROR, "page_crashed", path=request.url.path, exc_info=bug)
                return self.error_response(request, HTTPException(500, "An internal error occurred. Try again later."))

        return wrapper

    def error_response(self, request: Request, http_error: HTTPException) -> Response:
        """Returns the page for an HTTPException."""
        portal_request = getattr(request.state, "portal_request", None)
        response = self._templating.error(
            portal_request, http_error.status_code, http_error.detail, browser.appearance(request), self._home(request)
        )
        response.headers.update(http_error.headers or {})
        return response
