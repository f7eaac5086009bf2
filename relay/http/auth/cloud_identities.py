"""Asks the vendors' libraries for the credentials of cloud identities, in threads that nothing else uses."""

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

#: How many calls to one cloud run at a time. Each cloud has its own threads, so a cloud that hangs delays no other.
MAX_THREADS = 16

_LACKING: dict[Cloud, str] = {"aws": "no AWS credentials", "google": "no Google ID token", "azure": "no Entra token"}

_Fetched = IssuedCredential[str | Signer] | str
# What builds a vendor's object, and its arguments.
_Principal = tuple[Callable[..., Any], tuple[str | None, ...]]


class CloudClients:
    """The vendors' objects and threads. Identities that differ only in service or scope share an object."""

    def __init__(self) -> None:
        self._threads = DaemonThreadPool("identity")
        self._permits = {cloud: asyncio.Semaphore(MAX_THREADS) for cloud in _LACKING}
        self._objects: dict[_Principal, Any] = {}

    async def start(self, identity: Identity) -> asyncio.Future[_Fetched]:
        """Start a call as soon as the cloud has a free thread; return its outcome to come. Raises ShortageError."""
        loop, permits = asyncio.get_running_loop(), self._permits[identity.cloud]
        await permits.acquire()
        build, arguments = principal = _principal(identity)
        if principal not in self._objects:
            self._objects[principal] = build(*arguments)
        vendor, outcome = self._objects[principal], loop.create_future()

        def finish(fetched: _Fetched) -> None:
            permits.release()
            outcome.set_result(fetched)

        def call() -> None:
            fetched = _fetch(vendor, identity)
            with contextlib.suppress(RuntimeError):  # the event loop has been closed
                loop.call_soon_threadsafe(finish, fetched)

        try:
            self._threads.start(call)
        except RuntimeError as error:
            permits.release()
            raise ShortageError("threads") from error
        return outcome

    def forget(self, identity: Identity) -> None:
        """Let the next call for `identity` have a new object, since a call that hangs holds the lock of this one."""
        self._objects.pop(_principal(identity), None)

    def keep(self, identities: Iterable[Identity]) -> None:
        """Forget the credentials of all other identities."""
        used = set(map(_principal, identities))
        self._objects = {principal: each for principal, each in self._objects.items() if principal in used}


class IdentityProvider:
    """The `Provider` of a cloud identity. It issues a `Signer` for AWS, and otherwise a bearer token."""

    waited_s = 0.0  # its connections are the library's, which do not queue for the replica's handshakes

    def __init__(self, identity: Identity, vendors: CloudClients) -> None:
        self.error_prefix = _LACKING[identity.cloud]
        self._identity = identity
        self._vendors = vendors
        self._abandoned: list[asyncio.Future[_Fetched]] = []

    async def fetch(self) -> _Fetched:
        """Return a new credential, or why there is none. Raises ShortageError."""
        self._abandoned = [each for each in self._abandoned if not each.done()]
        if (hanging := len(self._abandoned)) >= token_renewal.MAX_ABANDONED:
            return f"{hanging} credential requests are hanging; fix the identity provider, and restart the replica"
        outcome = await self._vendors.start(self._identity)
        await asyncio.wait([outcome], timeout=token_renewal.ABANDON_AFTER_S)
        if outcome.done():
            return outcome.result()
        self._abandoned.append(outcome)
        self._vendors.forget(self._identity)
        return f"no response within {token_renewal.ABANDON_AFTER_S:g} s"

    def close(self) -> None:
        """Does nothing: this provider holds none of the replica's connections."""


def _principal(identity: Identity) -> _Principal:
    match identity:
        case AwsIdentity():
            return Aws, (identity.region, identity.role_arn)
        case GoogleIdentity():
            return Google, ()
        case AzureIdentity():
            return Azure, (identity.client_id,)


def _fetch(vendor: Any, identity: Identity) -> _Fetched:
    """Returns the credential, or why there is none. It blocks, and does not raise."""
    try:
        if isinstance(identity, AwsIdentity):
            signer = vendor.signer(identity.service)
            # AWS answers 403 to a missing permission too, and botocore would return the same credentials.
            return IssuedCredential(signer, signer.lifetime_s)
        if isinstance(identity, GoogleIdentity):
            token = vendor.id_token(identity.audience)
        else:
            token = vendor.token(identity.scope)
        return IssuedCredential(token.value, token.lifetime_s, (401,))
    except IdentityError as error:
        return str(error)
    except BaseException as error:  # noqa: BLE001 - requests wait for an outcome; the error's text may quote a token
        return f"{type(error).__name__} in the vendor's library"
