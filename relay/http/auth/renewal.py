"""Keeps a credential that expires: renews it ahead of time, once for all requests that use it."""

import asyncio
import math
from dataclasses import dataclass, field
from typing import Any, Generic, Protocol, TypeVar

from relay.errors import ShortageError, UnsentError
from relay.http.auth.token_backoff import TokenBackoff
from relay.http.resources.cpu_wait import CpuWait
from relay.model.delivery import ErrorClass, RequestError
from relay.rules.access import token_renewal

_T = TypeVar("_T")
_T_co = TypeVar("_T_co", covariant=True)


@dataclass(frozen=True, slots=True)
class IssuedCredential(Generic[_T_co]):
    """A credential that lasts `lifetime_s` from when it was asked for. The receiver's `refusals` call for a new one."""

    credential: _T_co = field(repr=False)
    lifetime_s: float
    renew_on_statuses: tuple[int, ...] = ()


class CredentialProvider(Protocol[_T_co]):
    """Where a credential comes from."""

    @property
    def error_prefix(self) -> str:
        """The start of a fault's detail, such as `no access token from HOST`."""

    @property
    def waited_s(self) -> float:
        """The total seconds that this provider's requests have waited for the replica's CPU."""

    async def fetch(self) -> IssuedCredential[_T_co] | str:
        """Return a new credential, or why there is none, without any secret. Raises ShortageError or UnsentError."""

    def close(self) -> None:
        """Give up its connections, once a fetch that is open has ended."""


class CredentialCache(Generic[_T]):
    """The credential of one provider. Only one fetch is open at a time. `stopping` is done when the replica stops."""

    def __init__(self, provider: CredentialProvider[_T], stopping: asyncio.Future[None]) -> None:
        self.provider = provider
        self._stopping = stopping
        self._loop = asyncio.get_running_loop()
        self._fetching: asyncio.Task[_T | RequestError | ShortageError | UnsentError] | None = None
        self._issued: IssuedCredential[_T] | None = None
        self._expires_s = self._renew_s = -math.inf
        self._pause_s = 0.0
        self._refusals = TokenBackoff(token_renewal.REJECTION_COOLDOWN_S)

    def get_valid(self) -> _T | None:
        """Return the credential if there is a valid one, and begin to fetch the next one if that is due."""
        now_s = self._loop.time()
        if now_s >= min(self._renew_s, self._expires_s):
            self._fetch_once()
        return self._issued.credential if self._issued is not None and now_s < self._expires_s else None

    async def wait_for_new(self, until_s: float, wait: CpuWait) -> _T | RequestError:
        """Wait for a new credential until the loop's clock reaches `until_s`.

        The time for which the fetch waits for the replica's CPU is added to `wait`, and so to `until_s`. Raises
        ShortageError if this process lacks a resource to ask for it, and UnsentError if the replica stops.
        """
        fetching = self._fetch_once()
        either: list[asyncio.Future[Any]] = [fetching, self._stopping]
        while not fetching.done():
            if self._stopping.done():
                raise UnsentError
            if (left_s := until_s + wait.spent_s - self._loop.time()) <= 0:
                return self._fault("no response before the deadline")
            before_s = self.provider.waited_s
            await asyncio.wait(either, timeout=left_s, return_when=asyncio.FIRST_COMPLETED)
            wait.add(self.provider.waited_s - before_s)
            wait.raise_if_exceeded()
        fetched = fetching.result()
        if isinstance(fetched, ShortageError):
            raise ShortageError(fetched.resource)
        if isinstance(fetched, UnsentError):
            raise UnsentError
        return fetched

    def should_retry(self, credential: _T, status: int, *, is_repeat: bool) -> bool:
        """Take note that the receiver answered `status` to `credential`; return whether another one is worth a try.

        With `is_repeat`, it has just refused the same request with an earlier credential.
        """
        if self._issued is None or status not in self._issued.renew_on_statuses:
            return False
        if is_repeat:
            self._refusals.record_failure()
            return False
        if credential == self._issued.credential and self._expires_s > -math.inf:
            if not self._refusals.try_replace(self._loop.time()):
                return False
            self._expires_s = -math.inf
        return True

    def _fetch_once(self) -> asyncio.Task[_T | RequestError | ShortageError | UnsentError]:
        self._fetching = self._fetching or self._loop.create_task(self._fetch())
        return self._fetching

    async def _fetch(self) -> _T | RequestError | ShortageError | UnsentError:
        began_s = self._loop.time()
        try:
            found = await self.provider.fetch()
        except (ShortageError, UnsentError) as ours:
            # It is returned, since nobody awaits the renewal of a credential that is still valid.
            self._pause()
            return ours
        finally:
            self._fetching = None
        if isinstance(found, str):
            self._pause()
            return self._fault(found)
        self._issued, self._pause_s = found, 0.0
        self._renew_s = began_s + token_renewal.renew_after_s(found.lifetime_s)
        self._expires_s = began_s + token_renewal.usable_lifetime_s(found.lifetime_s)
        return found.credential

    def _pause(self) -> None:
        """Postpone the next renewal. A request that has no valid credential does not wait for that."""
        self._pause_s = token_renewal.renewal_backoff_s(self._pause_s)
        self._renew_s = self._loop.time() + self._pause_s

    def _fault(self, why: str) -> RequestError:
        return RequestError(ErrorClass.TOKEN, f"{self.provider.error_prefix}: {why}")
