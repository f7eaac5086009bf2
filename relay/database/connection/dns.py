"""Looks up the names of database servers.

The event loop has only a few threads for look-ups, and waits for them when it closes. A name that hangs would take
them all, so here each name has one daemon thread, which all attempts to connect share.
"""

import asyncio
import socket
import threading
from concurrent.futures import Future

_RUNNING: dict[str, Future[list[str]]] = {}


async def resolve_host(name: str) -> list[str]:
    """Returns the addresses of a name, best first. Raises OSError."""
    if (found := _RUNNING.get(name)) is None:
        found = _RUNNING[name] = Future()
        # A caller that gives up can then no longer cancel it for the others.
        found.set_running_or_notify_cancel()
        try:
            threading.Thread(target=_look_up, args=(name, found), name="dns", daemon=True).start()
        except RuntimeError as error:
            del _RUNNING[name]
            raise OSError(str(error)) from None
    return await asyncio.wrap_future(found)


def _look_up(name: str, found: Future[list[str]]) -> None:
    try:
        entries = socket.getaddrinfo(name, None, type=socket.SOCK_STREAM, proto=socket.IPPROTO_TCP)
    except Exception as error:  # noqa: BLE001 - the callers wait for it; a label of 64 letters raises UnicodeError
        del _RUNNING[name]
        found.set_exception(OSError(str(error)))
    else:
        del _RUNNING[name]
        found.set_result([str(address[0]) for *_, address in entries])
