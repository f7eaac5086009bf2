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

_Ending = Literal["found", "failed", "refused"]

CACHE_TTL_S = 5.0  # how long the addresses of a name are reused for new connections
MAX_THREADS = 2_048
# Tenants can enter any number of names.
_MOST_REMEMBERED = 100_000
# A look-up may begin only while less than this fraction of the threads is busy. The key is how the name's last look-up
# ended, and None for a new name.
_PARTS: dict[_Ending | None, float] = {"found": 1.0, "refused": 7 / 8, None: 7 / 8, "failed": 1 / 2}
# Beyond their fraction, new names get a few spare threads, at a limited rate. So a burst of names that hang cannot take
# all spare threads: most of the burst is refused, and the threads remain for names that come later.
_PART_FOR_LATE_NAMES = 15 / 16
_LATE_NAMES_PER_S, _LATE_NAMES_AT_ONCE = 2.0, 8


class Resolver:
    """Looks up each name once for all callers that need it at the same time, and reuses the result for 5 s.

    Each look-up has its own thread, so that a name that hangs does not delay others. At most `threads` run at a time,
    and never more than 2,048. A look-up cannot be cancelled, so some threads are reserved for names that did not fail
    last time, and the last threads for names that were found. With `all_families`, it also finds the addresses of a
    family that this machine lacks, for a proxy to connect to.
    """

    def __init__(self, threads: int, *, all_families: bool = False) -> None:
        self._flags = 0 if all_families else socket.AI_ADDRCONFIG
        self._threads = min(threads, MAX_THREADS)
        self._workers = DaemonThreadPool("dns")
        self._running = 0
        self._lookups: dict[str, asyncio.Future[Sequence[str]]] = {}
        self._ended: dict[str, _Ending] = {}
        self._late_names = TokenBucket(_LATE_NAMES_PER_S, _LATE_NAMES_AT_ONCE)

    async def resolve(self, host: str) -> Sequence[str]:
        """Return the addresses of `host` (ASCII), best first (RFC 6724). Raises OSError or ShortageError."""
        try:
            return [str(ipaddress.ip_address(host))]
        except ValueError:
            return await asyncio.shield(self._lookups.get(host) or self._look_up(host))

    def _look_up(self, host: str) -> asyncio.Future[Sequence[str]]:
        if not self._has_thread(host):
            raise ShortageError("name look-ups")
        loop = asyncio.get_running_loop()
        found = loop.create_future()

        def finish(outcome: Sequence[str] | Exception) -> None:
            self._running -= 1
            if not isinstance(outcome, ShortageError):
                self._remember(host, "failed" if isinstance(outcome, Exception) else "found")
            if isinstance(outcome, Exception):
                del self._lookups[host]
                found.set_exception(outcome)
                found.exception()  # If all callers have timed out, asyncio would log an exception never retrieved.
            else:
                loop.call_later(CACHE_TTL_S, self._lookups.pop, host)
                found.set_result(outcome)

        def look_up() -> None:
            outcome: Sequence[str] | Exception
            try:
                outcome = _addresses(host, self._flags)
            except Exception as error:  # noqa: BLE001 - it is raised again in the callers
                outcome = error
            with contextlib.suppress(RuntimeError):  # the event loop has been closed
                loop.call_soon_threadsafe(finish, outcome)

        try:
            self._workers.start(look_up)
        except RuntimeError as error:
            raise ShortageError("threads") from error
        self._running += 1
        self._lookups[host] = found
        return found

    def _has_thread(self, host: str) -> bool:
        ended = self._ended.get(host)
        if self._running < self._threads * _PARTS[ended]:
            return True
        if ended is not None:
            return False
        now_s = time.monotonic()
        if self._running + 1 <= self._threads * _PART_FOR_LATE_NAMES and self._late_names.available(now_s) > 0:
            self._late_names.take(now_s)
            return True
        self._remember(host, "refused")
        return False

    def _remember(self, host: str, ending: _Ending) -> None:
        if len(self._ended) >= _MOST_REMEMBERED:
            self._ended.clear()
        self._ended[host] = ending


def _addresses(host: str, flags: int) -> Sequence[str]:
    try:
        # Bytes bypass the idna codec, which raises UnicodeError for a label of 64 letters.
        found = socket.getaddrinfo(host.encode("ascii"), None, 0, socket.SOCK_STREAM, 0, flags)
    except OSError as error:
        raise_if_exhausted(error)
        require_descriptor()
        raise
    return [str(address[0]) for *_, address in found]
