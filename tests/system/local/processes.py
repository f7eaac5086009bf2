"""Looks at other processes through /proc (Linux)."""

import time
from collections.abc import Callable
from pathlib import Path


def processes_in(folder: Path) -> list[str]:
    """Returns the command lines of the processes that run in `folder`, as all children of the demo do."""
    found = []
    for process in Path("/proc").glob("[0-9]*"):
        try:
            if process.joinpath("cwd").readlink().is_relative_to(folder):
                found.append(process.joinpath("cmdline").read_text().replace("\0", " "))
        except OSError:
            continue
    return found


def wait_until(true: Callable[[], bool], timeout_s: float = 90.0) -> None:
    """Polls until `true` returns true: the end of another process's child sends no signal."""
    give_up = time.monotonic() + timeout_s
    while not true():
        assert time.monotonic() < give_up, f"still false after {timeout_s:g} s"
        time.sleep(0.01)
