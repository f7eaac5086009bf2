"""The event loop of a command: uvloop where it is installed, since a delivery takes an eighth less CPU time on it."""

import asyncio
import contextlib
import socket
from collections.abc import Coroutine
from typing import Any, TypeVar

_T = TypeVar("_T")


def run(coroutine: Coroutine[Any, Any, _T]) -> _T:
    """Runs a coroutine in a new event loop, and returns its result."""
    runner = asyncio.Runner(loop_factory=_new_loop)
    try:
        return runner.run(coroutine)
    finally:
        # Closing takes a thread and two file descriptors. A lack of them must not replace the command's exit code.
        with contextlib.suppress(OSError, RuntimeError):
            runner.close()


def _new_loop() -> asyncio.AbstractEventLoop:
    try:
        import uvloop  # noqa: PLC0415 - not available on every platform
    except ImportError:
        return asyncio.new_event_loop()

    class Loop(uvloop.Loop):
        """Connects to an IP address without a thread, as asyncio's own loop does.

        uvloop's `sock_connect` looks its address up without a socket type, and such a look-up always goes to the
        threads of libuv. If these cannot be started, libuv aborts the process.
        """

        async def getaddrinfo(self, host: Any, port: Any, **hints: int) -> Any:
            return await super().getaddrinfo(host, port, **{"type": socket.SOCK_STREAM, **hints})

    return Loop()
