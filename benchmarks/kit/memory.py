"""Reads a process's memory usage from /proc."""

import re
from contextlib import suppress
from pathlib import Path


def status_kib(pid: int, field: str) -> int:
    """Returns a memory field of /proc/PID/status in KiB, or 0 if the process has exited."""
    with suppress(OSError):
        if found := re.search(rf"{field}:\s*(\d+)", Path(f"/proc/{pid}/status").read_text()):
            return int(found[1])
    return 0
