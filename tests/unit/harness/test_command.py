"""A forked `relay` command behaves like a normal subprocess and does not outlive the test process."""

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
from tests.support.command import ForkedProcess
process = ForkedProcess({LISTEN}, {{}}, "/", stdout=1, stderr=1)
signal.pause()
"""


async def test_a_killed_command_has_the_signal_as_its_exit_code(tmp_path: Path) -> None:
    started = await start_relay(LISTEN, {}, tmp_path)
    with pytest.raises(subprocess.TimeoutExpired):
        started.process.wait(0)
    started.process.kill()
    assert (await started.ended())[0] == -signal.SIGKILL


def test_forked_command_exits_when_the_test_process_is_killed() -> None:
    with subprocess.Popen([sys.executable, "-c", OWNER], cwd=ROOT, stdout=subprocess.PIPE) as owner:
        first_line = owner.stdout.readline()
        owner.kill()
        # The forked command keeps the pipe open, so this returns only after it has exited.
        owner.communicate(timeout=60)
    assert b"http://127.0.0.1:" in first_line


@pytest.mark.parametrize("name", ["PYTHONPATH", "LD_PRELOAD", "LC_ALL", "TZ"])
def test_cannot_fork_with_variables_that_are_read_at_process_startup(name: str) -> None:
    assert can_fork({"PYTHONPATH": str(ROOT), "RELAY_CONFIG": "other"})
    assert not can_fork({name: "other"})
