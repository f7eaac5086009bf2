"""Inspects other processes through /proc (Linux only)."""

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
