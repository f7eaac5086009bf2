"""The wake request examples in docs/produce/waking.md, in each language other than Python."""

import asyncio
import os
import subprocess
from pathlib import Path

import pytest

from tests.release.languages.go import GO_CACHE
from tests.support.markdown import blocks
from tests.support.receiver import Receiver, status

TOKEN = "the-token-that-only-wakes"
# Each entry is (file name, code appended to the example, command). A program that sends in the background stays alive
# until the test writes to its standard input.
PROGRAMS = {
    "js": ("main.mjs", 'wake("north"); process.stdin.resume();', "node main.mjs"),
    "java": (
        "Main.java",
        'class Main { public static void main(String[] a) throws Exception { Waker.wake("north"); System.in.read(); }}',
        "javac Main.java && java -XX:TieredStopAtLevel=1 Main",
    ),
    "go": ("main.go", 'func main() { wake("north"); os.Stdin.Read(make([]byte, 1)) }', "go run main.go"),
    "ruby": ("main.rb", 'wake("north").join', "ruby main.rb"),
    "php": ("main.php", "wake('north');", "php main.php"),
}


@pytest.mark.parametrize("code", [202, 307, 401])
@pytest.mark.parametrize("language", PROGRAMS)
async def test_wake_example_sends_one_request_and_does_not_fail_on_a_redirect_or_401(
    language: str, code: int, tmp_path: Path
) -> None:
    file, call, command = PROGRAMS[language]
    [example] = blocks("docs/produce/waking.md", language)
    (tmp_path / file).write_text(f"{example}\n{call}\n")
    async with Receiver() as relay:
        relay.responder = status(code, Location=relay.url("/elsewhere"))
        environment = {"PATH": os.environ["PATH"], "HOME": str(tmp_path), "GOCACHE": str(GO_CACHE)}
        process = await asyncio.create_subprocess_shell(
            command,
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
