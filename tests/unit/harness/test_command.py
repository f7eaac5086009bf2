"""A forked `relay` is a process like any other, and does not outlive the tests."""

import signal
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.command import ROOT, can_fork, start_relay

pytestmark = pytest.mark.slow

LISTEN = ["listen", "--port=0"]
OWNER = f"""
import signal
from tests.support.command import Forked
process = Forked({LISTEN}, {{}}, "/", stdout=1, stderr=1)
signal.pause()
"""


async def test_a_killed_command_has_the_signal_as_its_exit_code(tmp_path: Path) -> None:
    started = await start_relay(LISTEN, {}, tmp_path)
    with pytest.raises(subprocess.TimeoutExpired):
        started.process.wait(0)
    started.process.kill()
    assert (await started.ended())[0] == -signal.SIGKILL


def test_a_command_ends_when_its_owner_is_killed() -> None:
    with subprocess.Popen([sys.executable, "-c", OWNER], cwd=ROOT, stdout=subprocess.PIPE) as owner:
        first_line = owner.stdout.readline()
        owner.kill()
        # The command holds the pipe open while it lives.
        owner.communicate(timeout=60)
    assert b"http://127.0.0.1:" in first_line


@pytest.mark.parametrize("name", ["PYTHONPATH", "LD_PRELOAD", "LC_ALL", "TZ"])
def test_a_variable_that_is_read_at_start_needs_a_fresh_process(name: str) -> None:
    assert can_fork({"PYTHONPATH": str(ROOT), "RELAY_CONFIG": "other"})
    assert not can_fork({name: "other"})
