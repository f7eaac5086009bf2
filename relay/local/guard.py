"""Cleans up when its owner exits, even after SIGKILL: ends the owner's children and removes its folder.

Run as a script. Each line on standard input replaces the list of children: `pid:signal`, separated by spaces. The end
of standard input means that the owner has exited.
"""

import contextlib
import os
import shutil
import sys
import time
from pathlib import Path

TIMEOUT_S = 5.0
POLL_S = 0.01


def main() -> None:
    """Waits for the end of standard input, then signals the listed children and removes the folder `argv[1]`."""
    line = ""
    for line in sys.stdin:  # noqa: B007 - only the last list counts
        pass
    children = {int(pid): int(number) for pid, number in (child.split(":") for child in line.split())}
    for pid, number in children.items():
        _signal(pid, number)
    give_up = time.monotonic() + TIMEOUT_S
    while any(_alive(pid) for pid in children) and time.monotonic() < give_up:
        time.sleep(POLL_S)
    for pid in filter(_alive, children):
        _signal(pid, 9)
    _remove(Path(sys.argv[1]), give_up=time.monotonic() + TIMEOUT_S)


def _signal(pid: int, number: int) -> None:
    with contextlib.suppress(ProcessLookupError):
        os.kill(pid, number)


def _alive(pid: int) -> bool:
    try:
        os.kill(pid, 0)
    except ProcessLookupError:
        return False
    try:
        # In a container without an init process, an exited process stays as a zombie.
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] != "Z"
    except OSError:
        return not Path("/proc/self").exists()


def _remove(folder: Path, *, give_up: float) -> None:
    """Removes the folder; tries again because a grandchild that is still exiting may write another file."""
    while folder.exists() and time.monotonic() < give_up:
        shutil.rmtree(folder, ignore_errors=True)
        time.sleep(POLL_S)


if __name__ == "__main__":
    main()
