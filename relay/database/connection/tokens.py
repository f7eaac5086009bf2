"""Keeps the tokens of one identity fresh, for all connections of the process, whichever thread opens them."""

import asyncio
import contextlib
import math
import threading
import time
from collections.abc import Callable, Hashable
from dataclasses import dataclass, field
from typing import Generic, TypeVar

from relay.identity.errors import IdentityError
from relay.identity.token import Token
from relay.rules.access import token_renewal

K = TypeVar("K", bound=Hashable)

# Even a token that seems to have expired is used for this long, since this machine's clock may be wrong.
_SHORTEST_LIFETIME_S = 2.0


@dataclass(slots=True)
class _Entry:
    value: str = field(default="", repr=False)
    fetched_s: float = -math.inf
    renew_s: float = -math.inf
    expires_s: float = -math.inf
    used_s: float = -math.inf
    waiters: set[Callable[[], None]] = field(default_factory=set)


class TokenCache(Generic[K]):
    """A token for each key, renewed by the rule `token_renewal` until nobody has asked for it for `unused_s`.

    `fetcher` makes the function that asks the provider. Daemon threads call that, one at a time, so a provider that
    hangs holds up nothing else, not even the exit. After a failure, the provider is left alone for some seconds,
    whatever the key. `on_error` gets the first failure in a row, in another thread.
    """

    def __init__(
        self,
        provider: str,
        fetcher: Callable[[], Callable[[K], Token]],
        on_error: Callable[[str], None],
        *,
        unused_s: float = 7_200.0,
        recheck_after_s: float = token_renewal.REJECTION_COOLDOWN_S,
    ) -> None:
        self._provider, self._fetcher, self._on_fault = provider, fetcher, on_error
        self._fetch = fetcher()
        self._abandoned: list[threading.Thread] = []
        self._unused_s, self._recheck_after_s = unused_s, recheck_after_s
        self._changed = threading.Condition()
        self._entries: dict[K, _Entry] = {}
        self._has_thread = False
        self._calling_since_s = math.inf
        self._fault: str | None = None
        self._pause_s, self._paused_until_s = 0.0, -math.inf

    async def get(self, key: K, wait_s: float) -> str:
        """Returns a valid token, at once if there is one. Raises IdentityError."""
        loop, ended = asyncio.get_running_loop(), asyncio.Event()

        def wake() -> None:
            with contextlib.suppress(RuntimeError):  # the loop is closed
                loop.call_soon_threadsafe(ended.set)

        with self._changed:
            now_s, entry = time.monotonic(), self._wanted(key)
            if now_s < entry.expires_s:
                return entry.value
            if self._fault and now_s < self._paused_until_s:
                raise IdentityError(self._fault)
            # Otherwise each of a thousand databases would wait anew for a call that hangs.
            left_s = min(now_s, self._calling_since_s) + wait_s - now_s
            entry.waiters.add(wake)
        try:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(left_s):
                    await ended.wait()
        finally:
            with self._changed:
                entry.waiters.discard(wake)
        with self._changed:
            if time.monotonic() < entry.expires_s:
                return entry.value
            if ended.is_set() and self._fault:
                raise IdentityError(self._fault)
        raise IdentityError(f"{self._no_answer(wait_s)}, or raise database.connect_timeout_s")

    def has(self, key: K) -> bool:
        """Whether `get` would return at once. If not, a token is fetched."""
        with self._changed:
            try:
                return time.monotonic() < self._wanted(key).expires_s
            except IdentityError:
                return False

    def renew_rejected(self, key: K) -> None:
        """Renews a token that a server has refused, unless it is new. It stays in use, since others may accept it."""
        with self._changed:
            if entry := self._entries.get(key):
                entry.renew_s = min(entry.renew_s, max(time.monotonic(), entry.fetched_s + self._recheck_after_s))
                self._changed.notify()

    def _wanted(self, key: K) -> _Entry:
        if key not in self._entries:
            self._entries[key] = _Entry()
            self._changed.notify()
        entry = self._entries[key]
        entry.used_s = time.monotonic()
        if not self._has_thread:
            try:
                threading.Thread(target=self._work, name="database tokens", daemon=True).start()
            except RuntimeError:
                raise IdentityError(self._no_thread()) from None
            self._has_thread = True
        return entry

    def _work(self) -> None:
        while due := self._next_due():
            key, entry = due
            if isinstance(found := self._ask(key), Token):
                self._fetched(entry, found)
            else:
                self._failed(entry, found)

    def _ask(self, key: K) -> Token | str:
        """Returns a token, or why there is none. A call that hangs is abandoned in its thread."""
        self._abandoned = [each for each in self._abandoned if each.is_alive()]
        if (hanging := len(self._abandoned)) >= token_renewal.MAX_ABANDONED:
            return f"{hanging} requests to {self._provider} are hanging; fix the token service, and restart the relay"
        fetch, found = self._fetch, list[Token | str]()

        def call() -> None:
            try:
                found.append(fetch(key))
            except IdentityError as error:
                found.append(str(error))
            except BaseException as error:  # noqa: BLE001 - its text may have a secret
                found.append(f"the {self._provider} client library failed with {type(error).__name__}; upgrade it")

        thread = threading.Thread(target=call, name="database token call", daemon=True)
        try:
            thread.start()
        except RuntimeError:
            return self._no_thread()
        thread.join(token_renewal.ABANDON_AFTER_S)
        if found:
            return found[0]
        self._abandoned.append(thread)
        # The call that hangs holds the lock of the vendor's object.
        self._fetch = self._fetcher()
        return self._no_answer(token_renewal.ABANDON_AFTER_S)

    def _no_answer(self, within_s: float) -> str:
        return (
            f"{self._provider} has not responded within {within_s:.15g} s; check that this process can reach the token "
            "service"
        )

    def _no_thread(self) -> str:
        return f"cannot start a thread to request a token from {self._provider}; raise the process limit"

    def _next_due(self) -> tuple[K, _Entry] | None:
        """Waits until a token must be fetched. Returns None if none is in use any more."""
        with self._changed:
            while self._entries:
                key, entry = min(self._entries.items(), key=lambda item: item[1].renew_s)
                now_s = time.monotonic()
                if (left_s := max(entry.renew_s, self._paused_until_s) - now_s) > 0:
                    self._changed.wait(min(left_s, self._unused_s))
                elif now_s - entry.used_s > self._unused_s and not entry.waiters:
                    del self._entries[key]
                else:
                    self._calling_since_s = now_s
                    return key, entry
            self._has_thread = False
            return None

    def _fetched(self, entry: _Entry, token: Token) -> None:
        life_s = max(token.lifetime_s, _SHORTEST_LIFETIME_S)
        with self._changed:
            entry.value, entry.fetched_s = token.value, time.monotonic()
            entry.renew_s = entry.fetched_s + token_renewal.renew_after_s(life_s)
            entry.expires_s = entry.fetched_s + token_renewal.usable_lifetime_s(life_s)
            self._calling_since_s, self._fault, self._pause_s = math.inf, None, 0.0
            for wake in entry.waiters:
                wake()

    def _failed(self, entry: _Entry, fault: str) -> None:
        with self._changed:
            is_first = self._fault is None
            self._calling_since_s, self._fault = math.inf, fault
            self._pause_s = token_renewal.renewal_backoff_s(self._pause_s)
            # The other keys come first next time.
            entry.renew_s = self._paused_until_s = time.monotonic() + self._pause_s
            for each in self._entries.values():
                for wake in each.waiters:
                    wake()
        if is_first:
            self._on_fault(fault)
