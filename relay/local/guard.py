"""A watchdog that stops a sandbox's child processes and removes its folder when the parent exits, even by SIGKILL.

Runs as a script. Each line on standard input replaces the list of children, as space-separated `pid:signal` pairs. EOF
on standard input means that the parent has exited.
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
    for line in sys.stdin:  # noqa: B007 - only the last line is used
        pass
    children = {int(pid): int(signum) for pid, signum in (child.split(":") for child in line.split())}
    for pid, signum in children.items():
        _signal(pid, signum)
    deadline_s = time.monotonic() + TIMEOUT_S
    while any(_alive(pid) for pid in children) and time.monotonic() < deadline_s:
        time.sleep(POLL_S)
    for pid in filter(_alive, children):
        _signal(pid, 9)
    _remove(Path(sys.argv[1]), deadline_s=time.monotonic() + TIMEOUT_S)


def _signal(pid: int, signum: int) -> None:
    with contextlib.suppress(ProcessLookupError):
        os.kill(pid, signum)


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


def _remove(folder: Path, *, deadline_s: float) -> None:
    """Removes the folder, retrying because a grandchild process that is still exiting may create more files."""
    while folder.exists() and time.monotonic() < deadline_s:
        shutil.rmtree(folder, ignore_errors=True)
        time.sleep(POLL_S)


if __name__ == "__main__":
    main()
