"""Runs a real gunicorn server (Debian: apt-get install gunicorn)."""

import asyncio
import contextlib
import signal
from collections.abc import AsyncIterator
from pathlib import Path

from relay.local.sandbox import Sandbox
from tests.support import external_tools
from tests.support.ports import free_port, wait_for_port


@contextlib.asynccontextmanager
async def run_gunicorn(folder: Path, application: str, port: int = 0) -> AsyncIterator[int]:
    """Serves a WSGI application from `folder`, and yields the port. Excess requests wait in the listen backlog."""
    port = port or free_port()
    options = ("--workers=4", f"--bind=127.0.0.1:{port}", "--backlog=2048", f"--chdir={folder}", "--graceful-timeout=1")
    argv = [external_tools.require("gunicorn"), *options, application]
    with Sandbox() as sandbox:
        process = sandbox.start(argv, log=folder / "gunicorn.log", stop_signal=signal.SIGTERM)
        await wait_for_port(port)
        try:
            yield port
        finally:
            await asyncio.to_thread(sandbox.stop, process, signal.SIGTERM, fallback=signal.SIGKILL)
