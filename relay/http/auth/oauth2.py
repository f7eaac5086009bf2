"""Fetches OAuth 2.0 access tokens by client credentials (RFC 6749, section 4.4)."""

import math
import re
import time
from collections.abc import Mapping
from typing import Any
from urllib.parse import parse_qsl, quote

import httpx

from relay import __version__
from relay.http.auth.renewal import IssuedCredential
from relay.http.connections.dial import authority
from relay.http.httpx_transport import ClientTransport
from relay.model.delivery import Response
from relay.model.destination import OAuth2
from relay.rules.outcomes.classify import requested_wait_s

# A longer lifetime may be in milliseconds, or a date.
MAX_PLAUSIBLE_LIFETIME_S = 86_400.0
# Only a restart ends the wait that a provider has asked for, so a wrong Retry-After must not last for days.
MAX_RETRY_AFTER_S = 3_600.0

_TOKEN = re.compile(r"[!-~]+")
# Providers have many names for a bearer token, so only the types that need a proof of possession are refused.
_NOT_BEARER = {"mac", "pop", "dpop"}
# The codes of RFC 6749, 6750, 8707, 9396 and 9449, and one of Entra. Anything else in an error response may repeat
# the client's secret.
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
    "invalid_token",
    "insufficient_scope",
    "invalid_authorization_details",
    "invalid_dpop_proof",
    "use_dpop_nonce",
    "invalid_resource",
)


class OAuth2Provider:
    """The token endpoint of one client; a `Provider`."""

    def __init__(self, oauth2: OAuth2, transport: ClientTransport) -> None:
        self._oauth2 = oauth2
        self._transport = transport
        headers = {"User-Agent": f"outbox-relay/{__version__}", "Accept": "application/json"}
        # The transport has the time limit.
        self._client = httpx.AsyncClient(transport=transport, headers=headers, timeout=None, trust_env=False)  # noqa: S113
        # The end of the wait that the provider's Retry-After has asked for, and what to report until then.
        self._quiet_until_s, self._quiet_why = -math.inf, ""

    @property
    def error_prefix(self) -> str:
        """The start of a fault's detail."""
        return f"no access token from {authority(httpx.URL(self._oauth2.token_url))}"

    @property
    def waited_s(self) -> float:
        """The total seconds that this provider's requests have waited for the replica's CPU."""
        return self._transport.waited_s

    async def fetch(self) -> IssuedCredential[str] | str:
        """Return a new token, or why there is none. Raises ShortageError or UnsentError."""
        if time.monotonic() < self._quiet_until_s:
            return self._quiet_why
        try:
            response = await self._request()
        except httpx.HTTPError as error:
            return str(error)
        found = _read(response)
        if isinstance(found, str):
            if wait_s := _wait_s(response):
                found += f"; it is asked again after {wait_s:.0f} s"
                self._quiet_until_s, self._quiet_why = time.monotonic() + wait_s, found
            return found
        token, lifetime_s = found
        # Some receivers answer 403 to an expired token. If the token cannot have expired, a 403 has another cause, and
        # new tokens would only use up the provider's quota.
        return IssuedCredential(token, lifetime_s, (401,) if lifetime_s <= MAX_PLAUSIBLE_LIFETIME_S else (401, 403))

    def close(self) -> None:
        """Close the connections, once a request that is open has ended."""
        self._transport.close()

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


def _read(response: httpx.Response) -> tuple[str, float] | str:
    """Return the token and its lifetime in seconds, or why there is none."""
    fields = _fields(response)
    token, kind = fields.get("access_token"), str(fields.get("token_type")).lower()
    if response.is_success and isinstance(token, str) and _TOKEN.fullmatch(token) and kind not in _NOT_BEARER:
        return token, _lifetime_s(fields.get("expires_in"))
    if (error := fields.get("error")) in _ERRORS:
        remedy = "; turn off DPoP for this client" if "dpop" in str(error) else ""
        return f"{response.status_code} {error}{remedy}"
    return "the response has no bearer token" if response.is_success else f"status {response.status_code}"


def _wait_s(response: httpx.Response) -> float:
    asked_s = requested_wait_s(Response(response.status_code, response.headers, b""), time.time())
    return min(asked_s or 0.0, MAX_RETRY_AFTER_S)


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
