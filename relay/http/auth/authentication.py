"""Adds the credentials of a destination's `auth` setting to a request, before the request is serialized.

| `auth`        | Credential source         | Added to the request                         |
|---------------|---------------------------|----------------------------------------------|
| bearer, basic | the configuration         | Authorization                                |
| oauth2        | `oauth2.py`               | Authorization with a bearer token            |
| google, azure | `cloud_identities.py`     | Authorization with a bearer token            |
| aws           | `cloud_identities.py`     | a signature of method, URL, headers and body |

A destination can use the `httpx` setting instead of `auth`; see `httpx_flow.py`.
"""

import asyncio
import functools
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import replace

from relay.errors import ConfigError
from relay.http.auth.authenticator import AUTHORIZATION_PLACEHOLDER, Authenticator, Headers, Post, Request
from relay.http.auth.cloud_identities import CloudClients, IdentityProvider
from relay.http.auth.httpx_flow import HttpxAuthenticator
from relay.http.auth.oauth2 import OAuth2Provider
from relay.http.auth.renewal import CredentialCache, CredentialProvider
from relay.http.httpx_transport import ClientTransport
from relay.http.resources.body import read_body
from relay.http.resources.cpu_wait import CpuWait
from relay.identity.aws import Signer
from relay.model.delivery import RequestError, RequestResult
from relay.model.destination import AwsIdentity, Destination, HttpxAuth, Identity, OAuth2, StaticAuth
from relay.rules.outcomes.redact import MIN_CREDENTIAL_LENGTH
from relay.rules.requests.aws_signing import canonical_target, signed_headers


class Authenticators:
    """Creates the authenticators of one sender and caches their credentials.

    `transport` returns the HTTP transport that a destination uses for its token requests.
    """

    def __init__(self, transport: Callable[[Destination], ClientTransport]) -> None:
        self._transport = transport
        self._cloud_clients = CloudClients()
        self._caches: dict[object, CredentialCache[str | Signer]] = {}
        self._httpx_authenticators: dict[object, HttpxAuthenticator] = {}

    @functools.cached_property
    def _stopping(self) -> asyncio.Future[None]:
        return asyncio.get_running_loop().create_future()

    def for_destination(self, destination: Destination) -> Authenticator | None:
        """Returns the destination's authenticator, or None if the destination has no `auth` setting.

        Raises OSError if the TLS files are unusable, and ConfigError if the `httpx.auth` callable cannot be loaded.
        """
        auth = destination.auth
        if auth is None:
            return None
        if isinstance(auth, StaticAuth):
            return _StaticAuthenticator(auth)
        if isinstance(auth, HttpxAuth):
            return self._httpx_authenticator(destination, auth)
        return _RenewingAuthenticator(self._credential_cache(destination, auth), auth)

    def load(self, destination: Destination, loop: asyncio.AbstractEventLoop | None = None) -> str | None:
        """Creates the destination's `httpx.Auth` if it does not exist yet. Returns an error message on failure.

        A caller in another thread must pass the sender's event loop.
        """
        try:
            if isinstance(destination.auth, HttpxAuth):
                self._httpx_authenticator(destination, destination.auth, loop)
        except ConfigError as error:
            return str(error)
        return None

    async def check_identity(self, destination: Destination, identity: Identity) -> RequestError | None:
        """Fetches a credential for the cloud identity, as a delivery would. Returns the error, or None on success."""
        until_s = asyncio.get_running_loop().time() + destination.deadline_s
        result = await self._credential_cache(destination, identity).wait_for_new(until_s, CpuWait(destination))
        return result if isinstance(result, RequestError) else None

    def configure(self, destinations: Iterable[Destination]) -> None:
        """Discards the cached credentials that none of `destinations` uses."""
        used_keys = set(map(_credential_key, destinations))
        for key in self._caches.keys() - used_keys:
            self._caches.pop(key).provider.close()
        for key in set(self._httpx_authenticators) - used_keys:
            self._httpx_authenticators.pop(key).close()
        self._cloud_clients.keep(key for key in used_keys if isinstance(key, Identity))

    def stop(self) -> None:
        """Begins shutdown: current and future waits for a credential raise UnsentError."""
        if not self._stopping.done():
            self._stopping.set_result(None)

    def _httpx_authenticator(
        self, destination: Destination, auth: HttpxAuth, loop: asyncio.AbstractEventLoop | None = None
    ) -> HttpxAuthenticator:
        key = _credential_key(destination)
        if (authenticator := self._httpx_authenticators.get(key)) is None:
            created = HttpxAuthenticator(auth, functools.partial(self._transport, destination), loop)
            authenticator = self._httpx_authenticators.setdefault(key, created)
        return authenticator

    def _credential_cache(self, destination: Destination, auth: OAuth2 | Identity) -> CredentialCache[str | Signer]:
        key = _credential_key(destination)
        if key not in self._caches:
            provider: CredentialProvider[str | Signer]
            if isinstance(auth, OAuth2):
                provider = OAuth2Provider(auth, self._transport(destination))
            else:
                provider = IdentityProvider(auth, self._cloud_clients)
            self._caches[key] = CredentialCache(provider, self._stopping)
        return self._caches[key]


class _StaticAuthenticator:
    def __init__(self, auth: StaticAuth) -> None:
        self._auth_headers = {"Authorization": f"{auth.scheme} {auth.credential}"}

    def send(self, request: Request, post: Post, until_s: float, wait: CpuWait) -> Awaitable[RequestResult]:
        del until_s, wait
        return post(request.target, _with_headers(request.headers, self._auth_headers))


class _RenewingAuthenticator:
    """Authenticates with an expiring credential, and retries once with a new one if the receiver rejects it.

    With OAuth 2.0, the token request counts toward the delivery's deadline. Waiting for a cloud credential extends the
    deadline instead, as far as the job's lease allows, because the first fetch also has to import the cloud's SDK.
    """

    def __init__(self, cache: CredentialCache[str | Signer], auth: OAuth2 | Identity) -> None:
        self._cache = cache
        self._shares_deadline = isinstance(auth, OAuth2)
        self._service = auth.service if isinstance(auth, AwsIdentity) else ""

    async def send(self, request: Request, post: Post, until_s: float, wait: CpuWait) -> RequestResult:
        redactions: tuple[str, ...] = ()
        is_repeat = False
        while True:
            credential = self._cache.get_valid() or await self._wait_for_credential(until_s, wait)
            if isinstance(credential, RequestError):
                return credential
            target, added = await self._authenticate(credential, request)
            result = await post(target, _with_headers(request.headers, added))
            if isinstance(result, RequestError):
                return result
            redactions += _secrets_to_redact(added)
            if not self._cache.should_retry(credential, result.status, is_repeat=is_repeat):
                return replace(result, redactions=redactions)
            is_repeat = True

    async def _wait_for_credential(self, until_s: float, wait: CpuWait) -> str | Signer | RequestError:
        loop = asyncio.get_running_loop()
        began_s = loop.time()
        credential = await self._cache.wait_for_new(until_s, wait)
        if not self._shares_deadline and not isinstance(credential, RequestError):
            # Extend the deadline by the time that the credential took. The total extension is limited, so use at most
            # half of what remains, and keep the rest for waiting in the TLS handshake queue.
            wait.add(max(0.0, min(loop.time() - began_s, wait.remaining_s / 2)))
        return credential

    async def _authenticate(self, credential: str | Signer, request: Request) -> tuple[str, dict[str, str]]:
        """Returns the request target (path and query) and the authentication headers for `credential`."""
        if isinstance(credential, str):
            return request.target, {"Authorization": f"Bearer {credential}"}
        target = canonical_target(request.target, self._service)
        signed = signed_headers(request.headers)
        return target, credential.sign(request.method, request.origin + target, signed, await read_body(request.body))


def _with_headers(headers: Headers, added: dict[str, str]) -> Headers:
    """Appends `added` to `headers`, and drops the empty Authorization header that stops a job from setting one."""
    return [*(header for header in headers if header != AUTHORIZATION_PLACEHOLDER), *added.items()]


def _secrets_to_redact(added: dict[str, str]) -> tuple[str, ...]:
    """Returns the secrets to redact from a stored response. AWS echoes the session token in signature errors."""
    scheme, _, value = added["Authorization"].partition(" ")
    if scheme != "Bearer":
        return value.rpartition("Signature=")[2], added.get("X-Amz-Security-Token", "")
    # A receiver may echo the segments of a JWT separately, so the last segment, the signature, is also redacted.
    signature = value.rpartition(".")[2]
    return (value, signature) if len(signature) >= MIN_CREDENTIAL_LENGTH else (value,)


def _credential_key(destination: Destination) -> object:
    """Returns the cache key of a destination's credential. Destinations with equal keys share a credential."""
    if not isinstance(destination.auth, OAuth2 | HttpxAuth):
        return destination.auth
    timeouts_s = destination.deadline_s, destination.connect_timeout_s
    key = destination.auth, destination.tls, destination.proxy, destination.egress, timeouts_s
    # An httpx.Auth may store a challenge or a session, which must not be sent to another receiver.
    return (*key, destination.name, destination.url) if isinstance(destination.auth, HttpxAuth) else key
