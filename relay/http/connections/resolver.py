"""Resolves host names with the operating system's resolver, in a bounded number of background threads."""

import asyncio
import contextlib
import ipaddress
import socket
import time
from collections.abc import Sequence
from typing import Literal

from relay.errors import ShortageError
from relay.http.resources.exhaustion import raise_if_exhausted, require_descriptor
from relay.http.resources.threads import DaemonThreadPool
from relay.rules.token_bucket import TokenBucket

_LookupOutcome = Literal["found", "failed", "refused"]

CACHE_TTL_S = 5.0  # how long a successful DNS lookup is cached
MAX_THREADS = 2_048
# Caps the number of host names whose last lookup outcome is stored, because tenants can add any number of names.
_MAX_STORED_OUTCOMES = 100_000
# A DNS lookup may start only while the fraction of busy threads is below the value given here. The key is the outcome
# of the host name's last lookup: "refused" if no thread was available, and None if the name is new.
_THREAD_FRACTIONS: dict[_LookupOutcome | None, float] = {"found": 1.0, "refused": 7 / 8, None: 7 / 8, "failed": 1 / 2}
# Beyond the limit in `_THREAD_FRACTIONS`, a new host name may still start a lookup until this fraction of the threads
# is busy. Such lookups are rate limited, so that a burst of hanging lookups leaves threads for later new names.
_OVERFLOW_FRACTION = 15 / 16
_OVERFLOW_PER_S, _OVERFLOW_BURST = 2.0, 8


class Resolver:
    """A caching DNS resolver. Concurrent callers share one lookup per name, and results are cached for `CACHE_TTL_S`.

    Each lookup has its own thread, so a hanging lookup does not delay other names. At most `threads` lookups run
    concurrently, capped at `MAX_THREADS`. Lookups cannot be cancelled, so names whose last lookup failed may use only
    half of the threads, and the last few threads are reserved for names whose last lookup succeeded.

    If `all_families` is true, results include IPv4 and IPv6 addresses even if this machine can use only one of the two.
    This is for connections that a proxy makes.
    """

    def __init__(self, threads: int, *, all_families: bool = False) -> None:
        self._flags = 0 if all_families else socket.AI_ADDRCONFIG
        self._max_threads = min(threads, MAX_THREADS)
        self._workers = DaemonThreadPool("dns")
        self._running = 0
        self._lookups: dict[str, asyncio.Future[Sequence[str]]] = {}
        self._last_outcomes: dict[str, _LookupOutcome] = {}
        self._overflow_tokens = TokenBucket(_OVERFLOW_PER_S, _OVERFLOW_BURST)

    async def resolve(self, host: str) -> Sequence[str]:
        """Returns the addresses of `host` (ASCII), best first (RFC 6724). Raises OSError or ShortageError."""
        try:
            return [str(ipaddress.ip_address(host))]
        except ValueError:
            return await asyncio.shield(self._lookups.get(host) or self._start_lookup(host))

    def _start_lookup(self, host: str) -> asyncio.Future[Sequence[str]]:
        if not self._admit_lookup(host):
            raise ShortageError("name look-ups")
        loop = asyncio.get_running_loop()
        future = loop.create_future()

        def finish(result: Sequence[str] | Exception) -> None:
            self._running -= 1
            if not isinstance(result, ShortageError):
                self._record_outcome(host, "failed" if isinstance(result, Exception) else "found")
            if isinstance(result, Exception):
                del self._lookups[host]
                future.set_exception(result)
                future.exception()  # avoids asyncio's "never retrieved" log message if all callers timed out
            else:
                loop.call_later(CACHE_TTL_S, self._lookups.pop, host)
                future.set_result(result)

        def look_up() -> None:
            result: Sequence[str] | Exception
            try:
                result = _get_addresses(host, self._flags)
            except Exception as error:  # noqa: BLE001 - re-raised in the callers of `resolve`
                result = error
            with contextlib.suppress(RuntimeError):  # the event loop has been closed
                loop.call_soon_threadsafe(finish, result)

        try:
            self._workers.start(look_up)
        except RuntimeError as error:
            raise ShortageError("threads") from error
        self._running += 1
        self._lookups[host] = future
        return future

    def _admit_lookup(self, host: str) -> bool:
        last_outcome = self._last_outcomes.get(host)
        if self._running < self._max_threads * _THREAD_FRACTIONS[last_outcome]:
            return True
        if last_outcome is not None:
            return False
        now_s = time.monotonic()
        if self._running + 1 <= self._max_threads * _OVERFLOW_FRACTION and self._overflow_tokens.available(now_s) > 0:
            self._overflow_tokens.take(now_s)
            return True
        self._record_outcome(host, "refused")
        return False

    def _record_outcome(self, host: str, outcome: _LookupOutcome) -> None:
        if len(self._last_outcomes) >= _MAX_STORED_OUTCOMES:
            self._last_outcomes.clear()
        self._last_outcomes[host] = outcome


def _get_addresses(host: str, flags: int) -> Sequence[str]:
    try:
        # Passing bytes bypasses the idna codec, which raises UnicodeError for a label longer than 63 characters.
        infos = socket.getaddrinfo(host.encode("ascii"), None, 0, socket.SOCK_STREAM, 0, flags)
    except OSError as error:
        raise_if_exhausted(error)
        require_descriptor()
        raise
    return [str(address[0]) for *_, address in infos]
