"""Reads this process's limits of files and memory, which determine its connection and payload budgets."""

import contextlib
import os
import resource
from collections.abc import Iterator
from pathlib import Path, PurePosixPath

from relay.rules.connection_budget import ConnectionBudget, connection_budget


def obtain_connection_budget(setting: int | None, *, pool_size: int, endpoints: bool = False) -> ConnectionBudget:
    """Raise the soft limit of open files as far as the budget needs and the system allows; return the budget."""
    memory = memory_limit_bytes()
    wanted = connection_budget(setting, files=None, memory_bytes=memory, pool_size=pool_size)
    files = _raise_files(wanted.files_wanted)
    return connection_budget(setting, files=files, memory_bytes=memory, pool_size=pool_size, endpoints=endpoints)


def _raise_files(wanted: int) -> int | None:
    """Return the soft limit afterwards; None if there is none."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if soft == resource.RLIM_INFINITY:
        return None
    files = wanted if hard == resource.RLIM_INFINITY else min(wanted, hard)
    while files > soft:
        try:
            resource.setrlimit(resource.RLIMIT_NOFILE, (files, hard))
        except (ValueError, OSError):  # the kernel may have a maximum below the hard limit
            files //= 2
        else:
            return files
    return soft


def memory_limit_bytes(root: Path = Path("/")) -> int:
    """Return the machine's memory, or the lowest limit of this process's control group and those above it."""
    limits = [os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")]
    for file in _limit_files(root):
        with contextlib.suppress(OSError, ValueError):  # there is no such file, or it says "max"
            limits.append(_read_limit(file))
    return min(limits)


def _read_limit(file: Path) -> int:
    text = file.read_text()
    if file.name == "memory.stat":
        text = text.partition("hierarchical_memory_limit ")[2].partition("\n")[0]
    return int(text)


def _limit_files(root: Path) -> Iterator[Path]:
    """Yield where a limit may stand, by cgroups(7). A container may have its own group mounted as the top one."""
    try:
        lines = (root / "proc/self/cgroup").read_text(errors="surrogateescape").splitlines()
    except OSError:
        lines = ["0::/", "1:memory:/"]  # a sandbox can hide /proc and still mount its cgroup
    for line in lines:
        controllers, _, path = line.partition(":")[2].partition(":")
        if controllers and "memory" not in controllers.split(","):
            continue
        # In cgroup v1, memory.stat also reports the limit of a parent that is not mounted in the container.
        names = ("memory.limit_in_bytes", "memory.stat") if controllers else ("memory.max",)
        group = PurePosixPath(path.lstrip("/"))
        for folder in (group, *group.parents):
            yield from (root / "sys/fs/cgroup" / controllers / folder / name for name in names)
