"""The one place where a request gets what the setting `auth` asks for, before it is serialised.

| `auth`        | the credential comes from | the request gets                             |
|---------------|---------------------------|----------------------------------------------|
| bearer, basic | the configuration         | Authorization                                |
| oauth2        | `oauth2.py`               | Authorization with a bearer token            |
| google, azure | `cloud_identities.py`     | Authorization with a bearer token            |
| aws           | `cloud_identities.py`     | a signature of method, URL, headers and body |

The setting `httpx` takes the place of `auth`; see `httpx_flow.py`.
"""

import asyncio
import functools
from collections.abc import Awaitable, Callable, Iterable

from relay.errors import ConfigError
from relay.http.auth.authenticator import AUTHORIZATION_PLACEHOLDER, Authenticator, Headers, Post, Request
from relay.http.auth.cloud_identities import CloudClients, IdentityProvider
from relay.http.auth.httpx_flow import HttpxAuthenticator
from relay.http.auth.oauth2 import OAuth2Provider
from relay.http.auth.renewal import CredentialCache, CredentialProvider
from relay.http.httpx_transport import ClientTransport
from relay.http.resources.cpu_wait import CpuWait
from relay.identity.aws import Signer
from relay.model.delivery import RequestError, RequestResult, Response
from relay.model.destination import AwsIdentity, Destination, HttpxAuth, Identity, OAuth2, StaticAuth
from relay.rules.outcomes.redact import MIN_CREDENTIAL_LENGTH
from relay.rules.requests.aws_signing import canonical_target, signed_headers


class Authenticators:
    """The credentials of one sender. `transport` returns the connections on which a destination fetches its tokens."""

    def __init__(self, transport: Callable[[Destination], ClientTransport]) -> None:
        self._transport = transport
        self._vendors = CloudClients()
        self._renewals: dict[object, CredentialCache[str | Signer]] = {}
        self._flows: dict[object, HttpxAuthenticator] = {}

    @functools.cached_property
    def _stopping(self) -> asyncio.Future[None]:
        return asyncio.get_running_loop().create_future()

    def for_destination(self, destination: Destination) -> Authenticator | None:
        """Return None if the destination has no `auth`.

        Raises OSError if its TLS files cannot be used, and ConfigError if the code of its `httpx.auth` cannot.
        """
        auth = destination.auth
        if auth is None:
            return None
        if isinstance(auth, StaticAuth):
            return _Fixed(auth)
        if isinstance(auth, HttpxAuth):
            return self._flow(destination, auth)
        return _Renewed(self._renewal(destination, auth), auth)

    def load(self, destination: Destination, loop: asyncio.AbstractEventLoop | None = None) -> str | None:
        """Make the destination's `httpx.Auth` unless it exists; return why that fails.

        A caller in another thread must pass the sender's event loop.
        """
        try:
            if isinstance(destination.auth, HttpxAuth):
                self._flow(destination, destination.auth, loop)
        except ConfigError as error:
            return str(error)
        return None

    async def check_identity(self, destination: Destination, identity: Identity) -> RequestError | None:
        """Ask for the credential of the destination's identity, as a delivery would; return why there is none."""
        until_s = asyncio.get_running_loop().time() + destination.deadline_s
        found = await self._renewal(destination, identity).wait_for_new(until_s, CpuWait(destination))
        return found if isinstance(found, RequestError) else None

    def configure(self, destinations: Iterable[Destination]) -> None:
        """Keep the credentials of these destinations, and forget all others."""
        used = set(map(_client, destinations))
        for client in self._renewals.keys() - used:
            self._renewals.pop(client).provider.close()
        for client in set(self._flows) - used:
            self._flows.pop(client).close()
        self._vendors.keep(each for each in used if isinstance(each, Identity))

    def stop(self) -> None:
        """End the requests that wait for a credential, now or later, with UnsentError."""
        if not self._stopping.done():
            self._stopping.set_result(None)

    def _flow(
        self, destination: Destination, auth: HttpxAuth, loop: asyncio.AbstractEventLoop | None = None
    ) -> HttpxAuthenticator:
        client = _client(destination)
        if (found := self._flows.get(client)) is None:
            made = HttpxAuthenticator(auth, functools.partial(self._transport, destination), loop)
            found = self._flows.setdefault(client, made)
        return found

    def _renewal(self, destination: Destination, auth: OAuth2 | Identity) -> CredentialCache[str | Signer]:
        client = _client(destination)
        if client not in self._renewals:
            provider: CredentialProvider[str | Signer]
            if isinstance(auth, OAuth2):
                provider = OAuth2Provider(auth, self._transport(destination))
            else:
                provider = IdentityProvider(auth, self._vendors)
            self._renewals[client] = CredentialCache(provider, self._stopping)
        return self._renewals[client]


class _Fixed:
    def __init__(self, auth: StaticAuth) -> None:
        self._added = {"Authorization": f"{auth.scheme} {auth.credential}"}

    def send(self, request: Request, post: Post, until_s: float, wait: CpuWait) -> Awaitable[RequestResult]:
        del until_s, wait
        return post(request.target, _with(request.headers, self._added))


class _Renewed:
    """Sends once, and once more with a new credential if the receiver refuses the first.

    With OAuth 2.0, provider and receiver share the deadline. After a wait for a cloud's credential, the receiver still
    gets its whole deadline, as far as the job's lease allows, since fetching the first credential also imports a
    library.
    """

    def __init__(self, renewal: CredentialCache[str | Signer], auth: OAuth2 | Identity) -> None:
        self._renewal = renewal
        self._shares_deadline = isinstance(auth, OAuth2)
        self._service = auth.service if isinstance(auth, AwsIdentity) else ""

    async def send(self, request: Request, post: Post, until_s: float, wait: CpuWait) -> RequestResult:
        withheld: tuple[str, ...] = ()
        is_repeat = False
        while True:
            credential = self._renewal.get_valid() or await self._next(until_s, wait)
            if isinstance(credential, RequestError):
                return credential
            target, added = self._proof(credential, request)
            result = await post(target, _with(request.headers, added))
            if isinstance(result, RequestError):
                return result
            withheld += _secrets(added)
            if not self._renewal.should_retry(credential, result.status, is_repeat=is_repeat):
                return Response(result.status, result.headers, result.body, withheld, full_body=result.full_body)
            is_repeat = True

    async def _next(self, until_s: float, wait: CpuWait) -> str | Signer | RequestError:
        loop = asyncio.get_running_loop()
        began_s = loop.time()
        found = await self._renewal.wait_for_new(until_s, wait)
        if not self._shares_deadline and not isinstance(found, RequestError):
            # At most half of the allowed waiting time is used here. The rest is left for the TLS handshake's queue.
            wait.add(max(0.0, min(loop.time() - began_s, wait.remaining_s / 2)))
        return found

    def _proof(self, credential: str | Signer, request: Request) -> tuple[str, dict[str, str]]:
        """Return the target to send, and the headers that prove that the sender has the credential."""
        if isinstance(credential, str):
            return request.target, {"Authorization": f"Bearer {credential}"}
        target = canonical_target(request.target, self._service)
        signed = signed_headers(request.headers)
        return target, credential.sign(request.method, request.origin + target, signed, request.body)


def _with(headers: Headers, added: dict[str, str]) -> Headers:
    """Returns the headers with `added`. Drops the empty Authorization, which only kept out a job's own one."""
    return [*(each for each in headers if each != AUTHORIZATION_PLACEHOLDER), *added.items()]


def _secrets(added: dict[str, str]) -> tuple[str, ...]:
    """Return what no stored response may contain. AWS itself repeats the session token when it refuses a signature."""
    scheme, _, rest = added["Authorization"].partition(" ")
    if scheme != "Bearer":
        return rest.rpartition("Signature=")[2], added.get("X-Amz-Security-Token", "")
    # A receiver may show a JWT in its parts, of which the signature is the secret one.
    last = rest.rpartition(".")[2]
    return (rest, last) if len(last) >= MIN_CREDENTIAL_LENGTH else (rest,)


def _client(destination: Destination) -> object:
    """Return what destinations that share a credential have in common."""
    if not isinstance(destination.auth, OAuth2 | HttpxAuth):
        return destination.auth
    timeouts_s = destination.deadline_s, destination.connect_timeout_s
    client = destination.auth, destination.tls, destination.proxy, destination.egress, timeouts_s
    # An httpx.Auth may remember a challenge or a session, which another receiver must not get.
    return (*client, destination.name, destination.url) if isinstance(destination.auth, HttpxAuth) else client
