"""The Node.js example of a wake request in docs/produce/waking.md."""

import asyncio
import os
import subprocess
from pathlib import Path

import pytest

from tests.support.markdown import blocks
from tests.support.receiver import Receiver, status

TOKEN = "the-token-that-only-wakes"
# The example sends in the background, so the program stays alive until the test closes its standard input.
CALL = 'wake("north"); process.stdin.resume();'


@pytest.mark.parametrize("code", [202, 307, 401])
async def test_wake_example_sends_one_request_and_does_not_fail_on_a_redirect_or_401(code: int, tmp_path: Path) -> None:
    [example] = blocks("docs/produce/waking.md", "js")
    (tmp_path / "main.mjs").write_text(f"{example}\n{CALL}\n")
    async with Receiver() as relay:
        relay.responder = status(code, Location=relay.url("/elsewhere"))
        environment = {"PATH": os.environ["PATH"], "HOME": str(tmp_path)}
        process = await asyncio.create_subprocess_shell(
            "node main.mjs",
            cwd=tmp_path,
            env={**environment, "OUTBOX_URL": relay.url(""), "WAKE_TOKEN": TOKEN},
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
        )
        try:
            await relay.wait_until(bool, timeout_s=100)
        finally:
            output, _ = await process.communicate(b"\n")
        assert (process.returncode, output) == (0, b"")
    assert [(each.path, each.headers["authorization"]) for each in relay.arrivals] == [
        ("/wake/north", f"Bearer {TOKEN}")
    ]
