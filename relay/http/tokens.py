"""OAuth 2.0 access tokens by client credentials (RFC 6749, section 4.4), shared by all requests of a destination."""

import asyncio
import math
import re
from collections.abc import Mapping
from typing import Any
from urllib.parse import quote

import httpx

from relay import __version__
from relay.http.client import ClientTransport
from relay.http.dial import authority
from relay.http.transport import Transport
from relay.model.delivery import Answer, ErrorClass, Fault, Result
from relay.model.destination import OAuth2

RENEWED_AT = 0.8  # share of a token's lifetime after which the next one is fetched
RETRY_S = 5.0  # pause before another try to renew a token that is still valid
# A receiver may refuse every token; then a 401 leads to a new one only after this time.
REFUSED_S = 10.0

_EMPTY = b"\r\nAuthorization: \r\n"
_TOKEN = re.compile(r"[!-~]+")
# RFC 6749, section 5.2, and RFC 8707. Anything else in an error response may repeat the client's secret.
_ERRORS = (
    *("invalid_request", "invalid_client", "invalid_grant", "unauthorized_client", "unsupported_grant_type"),
    *("invalid_scope", "invalid_target", "access_denied", "server_error", "temporarily_unavailable"),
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
        self._fetching: asyncio.Task[str | Fault] | None = None
        self._token = ""
        self._expires_s = self._renew_s = self._refused_s = -math.inf

    async def get(self, until_s: float) -> str | Fault:
        """Return a valid token. If there is none, wait for it until the loop's clock reaches `until_s`."""
        now_s = self._loop.time()
        if now_s < min(self._renew_s, self._expires_s):
            return self._token
        fetching = self._fetching = self._fetching or self._loop.create_task(self._fetch())
        if now_s < self._expires_s:
            return self._token
        try:
            async with asyncio.timeout_at(until_s):
                return await asyncio.shield(fetching)
        except TimeoutError:
            return self._fault("no response before the deadline")

    def refuse(self, token: str) -> bool:
        """Take note that the receiver refused `token`; return whether it is worth trying another one."""
        now_s = self._loop.time()
        if token == self._token:
            if now_s < self._refused_s + REFUSED_S:
                return False
            self._token, self._expires_s, self._refused_s = "", -math.inf, now_s
        return True

    def close(self) -> None:
        """Close the connections, once a request that is open has ended."""
        self._transport.close()

    async def _fetch(self) -> str | Fault:
        began_s = self._loop.time()
        try:
            found = _read(await self._request())
        except httpx.HTTPError as error:
            found = str(error)
        finally:
            self._fetching = None
        if isinstance(found, str):
            self._renew_s = began_s + RETRY_S
            return self._fault(found)
        self._token, lifetime_s = found
        self._expires_s, self._renew_s = began_s + lifetime_s, began_s + RENEWED_AT * lifetime_s
        return self._token

    async def _request(self) -> httpx.Response:
        oauth2 = self._oauth2
        form = {"grant_type": "client_credentials", "scope": oauth2.scope, "audience": oauth2.audience}
        data = {name: value for name, value in form.items() if value}
        if oauth2.auth_style == "body":
            client = {"client_id": oauth2.client_id, "client_secret": oauth2.client_secret}
            return await self._client.post(oauth2.token_url, data={**data, **client})
        # Both are encoded first (RFC 6749, section 2.3.1).
        auth = quote(oauth2.client_id, safe=""), quote(oauth2.client_secret, safe="")
        return await self._client.post(oauth2.token_url, data=data, auth=auth)

    def _fault(self, why: str) -> Fault:
        return Fault(ErrorClass.TOKEN, f"no access token from {authority(httpx.URL(self._oauth2.token_url))}: {why}")


class AuthorizedTransport:
    """Sends like `transport`, with a token in the Authorization header that requests leave empty."""

    def __init__(self, transport: Transport, tokens: Tokens) -> None:
        self._transport = transport
        self._tokens = tokens

    async def post(self, head: bytes, body: bytes, *, connect_timeout_s: float, until_s: float) -> Result:
        """Send one request, and once more with a new token if the receiver answers 401. Raises TimeoutError."""

        async def send(token: str) -> Result:
            filled = head.replace(_EMPTY, b"\r\nAuthorization: Bearer %b\r\n" % token.encode(), 1)
            result = await self._transport.post(filled, body, connect_timeout_s=connect_timeout_s, until_s=until_s)
            return result if isinstance(result, Fault) else Answer(result.status, result.headers, result.body, token)

        token = await self._tokens.get(until_s)
        if isinstance(token, Fault):
            return token
        result = await send(token)
        if isinstance(result, Answer) and result.status == 401 and self._tokens.refuse(token):
            token = await self._tokens.get(until_s)
            return token if isinstance(token, Fault) else await send(token)
        return result


def _read(response: httpx.Response) -> tuple[str, float] | str:
    """Return the token and its lifetime in seconds, or why there is none."""
    try:
        content: Any = response.json()
    except ValueError:
        content = None
    answer: Mapping[str, Any] = content if isinstance(content, Mapping) else {}
    if response.status_code != 200:
        error = answer.get("error")
        return f"{response.status_code} {error}" if error in _ERRORS else f"status {response.status_code}"
    token, kind = answer.get("access_token"), str(answer.get("token_type", "bearer"))
    if not isinstance(token, str) or not _TOKEN.fullmatch(token) or kind.lower() != "bearer":
        return "the response has no bearer token"
    try:
        lifetime_s = float(answer.get("expires_in", math.inf))
    except (TypeError, ValueError):
        lifetime_s = math.inf  # until the receiver refuses it
    return token, max(0.0, lifetime_s)
