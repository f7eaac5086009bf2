"""Fetches AWS, Google and Azure credentials by calling the cloud SDKs in dedicated threads."""

import asyncio
import contextlib
from collections.abc import Callable, Iterable
from typing import Any

from relay.errors import ShortageError
from relay.http.auth.renewal import IssuedCredential
from relay.http.resources.threads import DaemonThreadPool
from relay.identity.aws import Aws, Signer
from relay.identity.azure import Azure
from relay.identity.errors import IdentityError
from relay.identity.google import Google
from relay.model.destination import AwsIdentity, AzureIdentity, Cloud, GoogleIdentity, Identity
from relay.rules.access import token_renewal

#: Maximum concurrent SDK calls per cloud. The limit is per cloud, so that a hanging cloud does not delay the others.
MAX_THREADS = 16

_ERROR_PREFIXES: dict[Cloud, str] = {
    "aws": "no AWS credentials",
    "google": "no Google ID token",
    "azure": "no Entra token",
}

_FetchResult = IssuedCredential[str | Signer] | str
# The cache key of an SDK client: its constructor and the constructor's arguments.
_ClientKey = tuple[Callable[..., Any], tuple[str | None, ...]]


class CloudClients:
    """Caches SDK clients and runs their calls in threads.

    Identities that differ only in service, audience or scope share a client.
    """

    def __init__(self) -> None:
        self._threads = DaemonThreadPool("identity")
        self._permits = {cloud: asyncio.Semaphore(MAX_THREADS) for cloud in _ERROR_PREFIXES}
        self._clients: dict[_ClientKey, Any] = {}

    async def start(self, identity: Identity) -> asyncio.Future[_FetchResult]:
        """Waits for a free thread, starts fetching a credential, and returns a future. Raises ShortageError."""
        loop, permits = asyncio.get_running_loop(), self._permits[identity.cloud]
        await permits.acquire()
        build, arguments = key = _client_key(identity)
        if key not in self._clients:
            self._clients[key] = build(*arguments)
        client, future = self._clients[key], loop.create_future()

        def finish(fetched: _FetchResult) -> None:
            permits.release()
            future.set_result(fetched)

        def call() -> None:
            fetched = _fetch(client, identity)
            with contextlib.suppress(RuntimeError):  # the event loop has been closed
                loop.call_soon_threadsafe(finish, fetched)

        try:
            self._threads.start(call)
        except RuntimeError as error:
            permits.release()
            raise ShortageError("threads") from error
        return future

    def forget(self, identity: Identity) -> None:
        """Drops the cached SDK client of `identity`, because a hanging call may hold its lock and block later calls."""
        self._clients.pop(_client_key(identity), None)

    def keep(self, identities: Iterable[Identity]) -> None:
        """Drops the cached clients, and their credentials, that none of `identities` uses."""
        used = set(map(_client_key, identities))
        self._clients = {key: client for key, client in self._clients.items() if key in used}


class IdentityProvider:
    """The `CredentialProvider` for a cloud identity. Issues a `Signer` for AWS, and a bearer token for other clouds."""

    waited_s = 0.0  # the SDK opens its own connections, which never wait in the relay's TLS handshake queue

    def __init__(self, identity: Identity, clients: CloudClients) -> None:
        self.error_prefix = _ERROR_PREFIXES[identity.cloud]
        self._identity = identity
        self._cloud_clients = clients
        self._abandoned: list[asyncio.Future[_FetchResult]] = []

    async def fetch(self) -> _FetchResult:
        """Returns a new credential, or an error message. Raises ShortageError."""
        self._abandoned = [call for call in self._abandoned if not call.done()]
        if (hanging := len(self._abandoned)) >= token_renewal.MAX_ABANDONED:
            return f"{hanging} credential requests are hanging; fix the identity provider, and restart the replica"
        future = await self._cloud_clients.start(self._identity)
        await asyncio.wait([future], timeout=token_renewal.ABANDON_AFTER_S)
        if future.done():
            return future.result()
        self._abandoned.append(future)
        self._cloud_clients.forget(self._identity)
        return f"no response within {token_renewal.ABANDON_AFTER_S:g} s"

    def close(self) -> None:
        """Does nothing, because the SDK manages its own connections."""


def _client_key(identity: Identity) -> _ClientKey:
    match identity:
        case AwsIdentity():
            return Aws, (identity.region, identity.role_arn)
        case GoogleIdentity():
            return Google, ()
        case AzureIdentity():
            return Azure, (identity.client_id,)


def _fetch(client: Any, identity: Identity) -> _FetchResult:
    """Makes the blocking SDK call, and returns the credential or an error message. Never raises."""
    try:
        if isinstance(identity, AwsIdentity):
            signer = client.signer(identity.service)
            # AWS credentials are never renewed because of a response status. A 403 can also mean a missing permission,
            # and botocore would return the same credentials again.
            return IssuedCredential(signer, signer.lifetime_s)
        if isinstance(identity, GoogleIdentity):
            token = client.id_token(identity.audience)
        else:
            token = client.token(identity.scope)
        return IssuedCredential(token.value, token.lifetime_s, (401,))
    except IdentityError as error:
        return str(error)
    except BaseException as error:  # noqa: BLE001 - callers need a result; the message may contain a token
        return f"{type(error).__name__} in the vendor's library"
