"""DNS resolution for database hosts.

The event loop's executor has only a few threads, and the loop waits for them when it closes. Repeated lookups of a name
that hangs would occupy them all. Here, concurrent lookups of one name share a single daemon thread.
"""

import asyncio
import socket
import threading
from concurrent.futures import Future

_PENDING_LOOKUPS: dict[str, Future[list[str]]] = {}


async def resolve_host(name: str) -> list[str]:
    """Returns the IP addresses of a host name, in order of preference. Raises OSError."""
    if (future := _PENDING_LOOKUPS.get(name)) is None:
        future = _PENDING_LOOKUPS[name] = Future()
        # Mark the future as running, so that one canceled caller cannot cancel the lookup that other callers share.
        future.set_running_or_notify_cancel()
        try:
            threading.Thread(target=_look_up, args=(name, future), name="dns", daemon=True).start()
        except RuntimeError as error:
            del _PENDING_LOOKUPS[name]
            raise OSError(str(error)) from None
    return await asyncio.wrap_future(future)


def _look_up(name: str, future: Future[list[str]]) -> None:
    try:
        entries = socket.getaddrinfo(name, None, type=socket.SOCK_STREAM, proto=socket.IPPROTO_TCP)
    except Exception as error:  # noqa: BLE001 - must reach the callers; an overlong DNS label raises UnicodeError
        del _PENDING_LOOKUPS[name]
        future.set_exception(OSError(str(error)))
    else:
        del _PENDING_LOOKUPS[name]
        future.set_result([str(address[0]) for *_, address in entries])
