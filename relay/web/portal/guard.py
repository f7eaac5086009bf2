"""Stands before every page: finds the session, limits rates, checks forms, and turns errors into pages.

Each session has a path of its own, /s/NAME, and a cookie for that path. So two tenants can be open in one browser, and
a form never acts for another tenant than the one whose page showed it. Only a token says which database is meant.
"""

import contextlib
import hmac
import logging
import math
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from typing import NamedTuple

from starlette.datastructures import QueryParams
from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import RedirectResponse, Response
from starlette.routing import Route

from relay.config.portal_keys import PortalKeys
from relay.database.connection.errors import DATABASE_ERRORS
from relay.database.connection.invalid_text import translate_text_errors
from relay.database.connection.pool import Database
from relay.errors import InvalidFieldError, NotFoundError, ProxyDownError, QuotaExceededError, RelayError
from relay.model.portal import PortalPolicy
from relay.operator.endpoints.portal_links import PortalSessions
from relay.telemetry import event
from relay.telemetry.log import CURRENT_DATABASE
from relay.text.times import format_duration
from relay.web.portal import browser
from relay.web.portal.connection_limit import ConnectionLimiter
from relay.web.portal.rate_limit import RateLimiter
from relay.web.portal.request import FORM_TOKEN, PortalRequest
from relay.web.portal.templating import Templating

COOKIE = "portal_session"
_TYPED = {"url": "URL", "description": "Description", "filter": "Filter"}

Handler = Callable[[Request], Awaitable[Response]]
#: Returns the pool of the database with a name. Raises NotFoundError.
PoolGetter = Callable[[str], Awaitable[Database]]
#: Tells the replica that the database with a name, which may sleep, has changed.
Wake = Callable[[str], object]


class TokenDatabase(NamedTuple):
    """The database that a token names."""

    database: str
    pool: Database
    sessions: PortalSessions


class PageRoute(NamedTuple):
    """A route below a session's path. A read-only session gets no POST, and no page that is `requires_write`."""

    method: str
    path: str
    handler: Callable[[PortalRequest], Awaitable[Response]]
    requires_write: bool = False


def derive_form_token(token: str) -> str:
    """Returns what the forms of a session must send. Another site can neither read nor compute it."""
    return hmac.digest(token.encode(), b"form", "sha256").hex()


class Guard:
    """Wraps handlers. A request without a token that the relay has issued costs no query."""

    def __init__(
        self,
        policy: PortalPolicy,
        pool_of: PoolGetter,
        shares: ConnectionLimiter,
        keys: PortalKeys,
        templating: Templating,
        wake: Wake | None,
    ) -> None:
        self._wake = wake
        self._policy = policy
        self._pool_of = pool_of
        self._shares = shares
        self._keys = keys
        self._templating = templating
        self._tokens = RateLimiter(policy.requests_per_minute)
        self._tenants = RateLimiter(policy.requests_per_minute)

    @contextlib.asynccontextmanager
    async def admit(self, token: str) -> AsyncIterator[TokenDatabase | None]:
        """Yields the database to ask about a token; None for an invented token, and for a database that is not known.

        Raises HTTPException 429 if the token is offered too often, and 503 if too many requests wait for its database.
        """
        name, pool = self._keys.token_database(token), None
        if name is not None:
            with contextlib.suppress(NotFoundError):
                pool = await self._pool_of(name)
        if name is None or pool is None:
            yield None
            return
        CURRENT_DATABASE.set(name)
        self._tokens.take(token, time.monotonic())
        with self._shares.acquire(name):
            yield TokenDatabase(name, pool, PortalSessions(pool, self._policy, self._keys, name))

    def route(self, page: PageRoute) -> Route:
        """Returns the route of a page that needs a session."""

        async def answer(request: Request) -> Response:
            token = request.cookies.get(COOKIE, "")
            async with self.admit(token) as found:
                return self.session_ended(request) if found is None else await self._answer(page, request, token, found)

        return Route("/s/{session}" + page.path, self.handle_errors(answer), methods=[page.method])

    async def _answer(self, page: PageRoute, request: Request, token: str, found: TokenDatabase) -> Response:
        session, appearance = await found.sessions.find(token), browser.appearance(request)
        if session is None or appearance.path_segment(session.name) != request.path_params["session"]:
            return self.session_ended(request)
        if session.expired:
            return self.session_ended(request, session.return_url, await self._typed(request, token))
        form_token = derive_form_token(token)
        fields = QueryParams([(k, v.replace("\0", "").strip()) for k, v in request.query_params.multi_items()])
        portal_request = PortalRequest(
            found.database, found.pool, session, request.path_params, fields, form_token, self._policy.base, appearance
        )
        self._tenants.take(portal_request.tenant_key, time.monotonic())
        request.state.portal_request = portal_request
        if session.read_only and (page.requires_write or page.method == "POST"):
            raise HTTPException(403, "Your access is read-only. You cannot make changes or view secrets.")
        if page.method == "POST":
            portal_request = portal_request._replace(fields=await browser.read_form(request, self._policy))
            if not hmac.compare_digest(portal_request.field(FORM_TOKEN).encode(), form_token.encode()):
                raise HTTPException(403, "This form is out of date. Reload the page, then try again.")
        try:
            with translate_text_errors(portal_request.inputs):
                return await page.handler(portal_request)
        finally:
            # A change that fails may have committed a part.
            if self._wake and page.method == "POST":
                self._wake(found.database)

    async def _typed(self, request: Request, token: str) -> dict[str, str]:
        """Returns by label what was typed into a form of an expired session. Headers are never shown again."""
        fields = await browser.read_form(request, self._policy) if request.method == "POST" else QueryParams()
        if not hmac.compare_digest(fields.get(FORM_TOKEN, "").encode(), derive_form_token(token).encode()):
            return {}
        return {label: fields[name] for name, label in _TYPED.items() if fields.get(name)}

    def session_ended(
        self, request: Request, return_url: str | None = None, typed: dict[str, str] | None = None
    ) -> Response:
        """Leads a browser without a session back to the application. It shows `typed`, so that nothing is lost."""
        return_url = return_url or self._policy.return_url
        # A redirect would load the application into its own frame, and `form-action` forbids it after a form.
        if return_url and request.method == "GET" and request.headers.get("sec-fetch-dest") == "document":
            return RedirectResponse(return_url, 303)
        appearance, unsaved = browser.appearance(request), request.method == "POST"
        return self._templating.page(
            None, "ended.html", 403, return_url=return_url, appearance=appearance, unsaved=unsaved, typed=typed
        )

    def handle_errors(self, handler: Handler) -> Handler:
        """Wraps a handler, so that a customer sees neither a traceback nor the text of an operator's error."""

        async def answer(request: Request) -> Response:
            CURRENT_DATABASE.set("")  # a request can inherit the context of an earlier one on its connection
            try:
                return await handler(request)
            except HTTPException as refusal:
                return self.error_response(request, refusal)
            except (NotFoundError, InvalidFieldError) as error:
                is_invalid = isinstance(error, InvalidFieldError)
                return self.error_response(
                    request, HTTPException(400, str(error)) if is_invalid else HTTPException(404)
                )
            except QuotaExceededError as error:
                sentence = f"You have reached the hourly limit. Try again in {format_duration(error.retry_after_s)}."
                wait = {"Retry-After": str(math.ceil(error.retry_after_s))}
                return self.error_response(request, HTTPException(429, sentence, wait))
            except (RelayError, *DATABASE_ERRORS) as error:
                why = f"endpoints.proxy does not work: {error.why}" if isinstance(error, ProxyDownError) else str(error)
                event(logging.WARNING, "portal_unavailable", why=why.partition("\n")[0])
                return self.error_response(request, HTTPException(503, "Try again in a minute."))
            except Exception as bug:  # noqa: BLE001 - a bug fails one response, not the process
                event(logging.ERROR, "page_crashed", path=request.url.path, exc_info=bug)
                return self.error_response(request, HTTPException(500, "An internal error occurred. Try again later."))

        return answer

    def error_response(self, request: Request, refusal: HTTPException) -> Response:
        """Returns the page for an HTTPException."""
        portal_request = getattr(request.state, "portal_request", None)
        answer = self._templating.error(
            portal_request, refusal.status_code, refusal.detail, browser.appearance(request)
        )
        answer.headers.update(refusal.headers or {})
        return answer
