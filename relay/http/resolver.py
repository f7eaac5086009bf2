"""Resolves host names with the operating system's resolver, in a bounded number of background threads."""

import asyncio
import contextlib
import ipaddress
import socket
import threading
from collections.abc import Sequence

from relay.errors import ShortageError
from relay.http.shortage import raise_if_short, require_descriptor

FRESH_S = 5.0  # how long the addresses of a name are reused for new connections
MOST_THREADS = 2_048
# Tenants can enter any number of names.
_MOST_REMEMBERED = 100_000
# The part of the threads that may be busy when a look-up begins, by whether the name's last one found it.
_PARTS = {True: 1.0, None: 7 / 8, False: 1 / 2}


class Resolver:
    """Looks up each name once for all callers that need it at the same time, and reuses the result for 5 s.

    Each look-up has its own thread, so that a name that hangs does not delay others. They are daemon threads, so that
    the process can exit while one hangs. There are at most `threads`, and never more than 2,048. A look-up cannot be
    cancelled, so some are kept for names that did not fail last time, and the last ones for names that were found.
    """

    def __init__(self, threads: int) -> None:
        self._threads = min(threads, MOST_THREADS)
        self._running = 0
        self._shared: dict[str, asyncio.Future[Sequence[str]]] = {}
        self._found: dict[str, bool] = {}

    async def resolve(self, host: str) -> Sequence[str]:
        """Return the addresses of `host` (ASCII), best first (RFC 6724). Raises OSError or ShortageError."""
        try:
            return [str(ipaddress.ip_address(host))]
        except ValueError:
            return await asyncio.shield(self._shared.get(host) or self._look_up(host))

    def _look_up(self, host: str) -> asyncio.Future[Sequence[str]]:
        if self._running >= self._threads * _PARTS[self._found.get(host)]:
            raise ShortageError("name look-ups")
        loop = asyncio.get_running_loop()
        found = loop.create_future()

        def finish(outcome: Sequence[str] | Exception) -> None:
            self._running -= 1
            if len(self._found) >= _MOST_REMEMBERED:
                self._found.clear()
            if not isinstance(outcome, ShortageError):
                self._found[host] = not isinstance(outcome, Exception)
            if isinstance(outcome, Exception):
                del self._shared[host]
                found.set_exception(outcome)
                found.exception()  # If all callers have timed out, asyncio would log an exception never retrieved.
            else:
                loop.call_later(FRESH_S, self._shared.pop, host)
                found.set_result(outcome)

        def look_up() -> None:
            outcome: Sequence[str] | Exception
            try:
                outcome = _addresses(host)
            except Exception as error:  # noqa: BLE001 - it is raised again in the callers
                outcome = error
            with contextlib.suppress(RuntimeError):  # the event loop has been closed
                loop.call_soon_threadsafe(finish, outcome)

        try:
            threading.Thread(target=look_up, name=f"dns {host}", daemon=True).start()
        except RuntimeError as error:
            raise ShortageError("threads") from error
        self._running += 1
        self._shared[host] = found
        return found


def _addresses(host: str) -> Sequence[str]:
    try:
        # Bytes bypass the idna codec, which raises UnicodeError for a label of 64 letters.
        found = socket.getaddrinfo(host.encode("ascii"), None, 0, socket.SOCK_STREAM, 0, socket.AI_ADDRCONFIG)
    except OSError as error:
        raise_if_short(error)
        require_descriptor()
        raise
    return [str(address[0]) for *_, address in found]
