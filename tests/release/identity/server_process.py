"""Runs a third-party server, and polls its port because the server does not signal when it is ready."""

import contextlib
from collections.abc import Iterator
from pathlib import Path

from relay.local.sandbox import Sandbox
from tests.support.ports import is_listening
from tests.support.waiting import eventually_sync


@contextlib.contextmanager
def run_server(sandbox: Sandbox, command: list[str], port: int, log: Path) -> Iterator[str]:
    """Runs the command, and yields the server's address as soon as it accepts connections."""
    process = sandbox.start(command, log=log)
    try:
        with contextlib.suppress(TimeoutError):
            eventually_sync(lambda: is_listening(port) or process.poll() is not None, within_s=90, every_s=0.1)
        assert is_listening(port), log.read_text()
        yield f"http://127.0.0.1:{port}"
    finally:
        process.kill()
        process.wait()
        sandbox.untrack(process)
