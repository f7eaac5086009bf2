"""OAuth 2.0 access tokens by client credentials (RFC 6749, section 4.4), shared by all requests of a destination."""

import asyncio
import math
import re
from collections.abc import Mapping
from typing import Any
from urllib.parse import parse_qsl, quote

import httpx

from relay import __version__
from relay.errors import ShortageError, UnsentError
from relay.http.client import ClientTransport
from relay.http.dial import authority
from relay.http.transport import Transport
from relay.http.wait import Wait
from relay.model.delivery import Answer, ErrorClass, Fault, Result
from relay.model.destination import OAuth2

RENEWED_AT = 0.8  # share of a token's lifetime after which the next one is fetched
RETRY_S = 5.0  # pause before another try to renew a token that is still valid
# A receiver may refuse every token; then a refusal leads to a new one only after this time.
REFUSED_S = 10.0
# A token without a lifetime is renewed at this age, since a receiver may refuse an expired one with any status.
UNKNOWN_RENEWED_S = 3_600.0
# A longer lifetime may be in milliseconds, or a date.
CREDIBLE_LIFETIME_S = 86_400.0

_EMPTY = b"\r\nAuthorization: \r\n"
_TOKEN = re.compile(r"[!-~]+")
# Providers have many names for a bearer token, so only the types that need a proof of possession are refused.
_NOT_BEARER = {"mac", "pop", "dpop"}
# RFC 6749, section 5.2, and RFC 8707. Anything else in an error response may repeat the client's secret.
_ERRORS = (
    "invalid_request",
    "invalid_client",
    "invalid_grant",
    "unauthorized_client",
    "unsupported_grant_type",
    "invalid_scope",
    "invalid_target",
    "access_denied",
    "server_error",
    "temporarily_unavailable",
)


class Tokens:
    """The access token of one client. Only one request for a new one is open at a time."""

    def __init__(self, oauth2: OAuth2, transport: ClientTransport) -> None:
        self._oauth2 = oauth2
        self._transport = transport
        headers = {"User-Agent": f"outbox-relay/{__version__}", "Accept": "application/json"}
        # The transport has the time limit.
        self._client = httpx.AsyncClient(transport=transport, headers=headers, timeout=None, trust_env=False)  # noqa: S113
        self._loop = asyncio.get_running_loop()
        self._fetching: asyncio.Task[str | Fault | ShortageError | UnsentError] | None = None
        self._token = ""
        self._lifetime_s = math.inf
        self._expires_s = self._renew_s = self._refused_s = -math.inf

    async def get(self, until_s: float, wait: Wait) -> str | Fault:
        """Return a valid token. If there is none, wait for it until the loop's clock reaches `until_s`.

        The time for which the request for it waits for the replica's CPU is added to `wait`, and so to `until_s`.
        Raises ShortageError if this process lacks a resource to ask for it, and UnsentError if the replica stops.
        """
        now_s = self._loop.time()
        if now_s < min(self._renew_s, self._expires_s):
            return self._token
        fetching = self._fetching = self._fetching or self._loop.create_task(self._fetch())
        if now_s < self._expires_s:
            return self._token
        while not fetching.done():
            if (left_s := until_s + wait.spent_s - self._loop.time()) <= 0:
                return self._fault("no response before the deadline")
            before_s = self._transport.waited_s
            await asyncio.wait([fetching], timeout=left_s)
            wait.add(self._transport.waited_s - before_s)
            wait.raise_if_over()
        fetched = fetching.result()
        if isinstance(fetched, ShortageError):
            raise ShortageError(fetched.resource)
        if isinstance(fetched, UnsentError):
            raise UnsentError
        return fetched

    def refuse(self, token: str, status: int) -> bool:
        """Take note that the receiver answered `status` to `token`; return whether it is worth trying another one.

        Some receivers answer 403 to an expired token. If the token cannot have expired, a 403 has another cause, and
        new tokens would only use up the provider's quota.
        """
        if status != 401 and (status != 403 or self._lifetime_s <= CREDIBLE_LIFETIME_S):
            return False
        now_s = self._loop.time()
        if token == self._token:
            if now_s < self._refused_s + REFUSED_S:
                return False
            self._token, self._expires_s, self._refused_s = "", -math.inf, now_s
        return True

    def close(self) -> None:
        """Close the connections, once a request that is open has ended."""
        self._transport.close()

    async def _fetch(self) -> str | Fault | ShortageError | UnsentError:
        began_s = self._loop.time()
        try:
            found = _read(await self._request())
        except httpx.HTTPError as error:
            found = str(error)
        except (ShortageError, UnsentError) as ours:
            # It is returned, since nobody awaits the renewal of a token that is still valid.
            self._renew_s = began_s + RETRY_S
            return ours
        finally:
            self._fetching = None
        if isinstance(found, str):
            self._renew_s = began_s + RETRY_S
            return self._fault(found)
        self._token, self._lifetime_s = found
        self._expires_s = began_s + self._lifetime_s
        self._renew_s = began_s + (RENEWED_AT * self._lifetime_s if self._lifetime_s < math.inf else UNKNOWN_RENEWED_S)
        return self._token

    async def _request(self) -> httpx.Response:
        oauth2 = self._oauth2
        optional = {"scope": oauth2.scope, "audience": oauth2.audience, "resource": oauth2.resource}
        data = {"grant_type": "client_credentials"} | {name: value for name, value in optional.items() if value}
        data.update(oauth2.parameters)
        if oauth2.auth_style == "body":
            client = {"client_id": oauth2.client_id, "client_secret": oauth2.client_secret}
            return await self._client.post(oauth2.token_url, data={**data, **client})
        auth = oauth2.client_id, oauth2.client_secret
        if oauth2.auth_style == "header":  # RFC 6749, section 2.3.1
            auth = quote(oauth2.client_id, safe=""), quote(oauth2.client_secret, safe="")
        return await self._client.post(oauth2.token_url, data=data, auth=auth)

    def _fault(self, why: str) -> Fault:
        return Fault(ErrorClass.TOKEN, f"no access token from {authority(httpx.URL(self._oauth2.token_url))}: {why}")


class AuthorizedTransport:
    """Sends like `transport`, with a token in the Authorization header that requests leave empty."""

    def __init__(self, transport: Transport, tokens: Tokens) -> None:
        self._transport = transport
        self._tokens = tokens

    async def post(
        self, head: bytes, body: bytes, *, connect_timeout_s: float, until_s: float, wait: Wait, expires_s: float
    ) -> Result:
        """Send one request, and once more with a new token if the receiver refuses the first. Raises TimeoutError."""

        async def send(token: str) -> Result:
            filled = head.replace(_EMPTY, b"\r\nAuthorization: Bearer %b\r\n" % token.encode(), 1)
            result = await self._transport.post(
                filled, body, connect_timeout_s=connect_timeout_s, until_s=until_s, wait=wait, expires_s=expires_s
            )
            return result if isinstance(result, Fault) else Answer(result.status, result.headers, result.body, token)

        token = await self._tokens.get(until_s, wait)
        if isinstance(token, Fault):
            return token
        result = await send(token)
        if isinstance(result, Answer) and self._tokens.refuse(token, result.status):
            token = await self._tokens.get(until_s, wait)
            return token if isinstance(token, Fault) else await send(token)
        return result


def _read(response: httpx.Response) -> tuple[str, float] | str:
    """Return the token and its lifetime in seconds, or why there is none."""
    fields = _fields(response)
    token, kind = fields.get("access_token"), str(fields.get("token_type")).lower()
    if response.is_success and isinstance(token, str) and _TOKEN.fullmatch(token) and kind not in _NOT_BEARER:
        return token, _lifetime_s(fields.get("expires_in"))
    if (error := fields.get("error")) in _ERRORS:
        return f"{response.status_code} {error}"
    return "the response has no bearer token" if response.is_success else f"status {response.status_code}"


def _fields(response: httpx.Response) -> Mapping[str, Any]:
    """Return the fields of a response in JSON or as a form, whatever its Content-Type says."""
    try:
        content = response.json()
    except (ValueError, RecursionError):
        return dict(parse_qsl(response.content.decode(errors="replace").strip()))
    return content if isinstance(content, Mapping) else {}


def _lifetime_s(expires_in: Any) -> float:
    """Return infinity if the lifetime is unknown. Providers also write 0 or -1 for a token that does not expire."""
    try:
        lifetime_s = float(expires_in)
    except (TypeError, ValueError, OverflowError):
        return math.inf
    return lifetime_s if lifetime_s > 0 else math.inf
