"""Runs a program as PID 1, like a container does. The kernel discards any signal for which PID 1 has no handler."""

import os
import signal
import subprocess
from pathlib import Path

import pytest

_UNSHARE = ["unshare", "--user", "--map-root-user", "--pid", "--fork", "--kill-child"]


def pid_1_prefix() -> list[str]:
    """Returns the prefix that runs a command in a new PID namespace. Skips the test if the system forbids that."""
    probe = subprocess.run([*_UNSHARE, "true"], capture_output=True, text=True, check=False)
    if probe.returncode:
        pytest.skip(f"cannot create a PID namespace: {probe.stderr.strip()}")
    return _UNSHARE


def child_pids(pid: int) -> list[int]:
    """Returns the ids of a process's children, oldest first."""
    return [int(each) for each in Path(f"/proc/{pid}/task/{pid}/children").read_text().split()]


def terminate_pid_1(unshare_pid: int) -> None:
    """Sends SIGTERM to the command that was started with `pid_1_prefix`. `unshare` does not forward signals."""
    [pid] = child_pids(unshare_pid)
    os.kill(pid, signal.SIGTERM)
