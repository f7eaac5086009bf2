"""Folders that are filled once and kept for later runs, such as those of earlier releases and of other programs."""

import fcntl
import shutil
from collections.abc import Callable
from pathlib import Path

from tests.support.repository import ROOT

CACHE = ROOT / ".cache"
_READY = ".ready"


def ensure_cached(folder: Path, fill: Callable[[Path], object], *, version: str = "") -> Path:
    """Returns `folder`, which `fill` creates anew unless it has completed it for this `version` before."""
    folder.parent.mkdir(parents=True, exist_ok=True)
    with folder.with_name(f"{folder.name}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)  # several test processes may want it at once
        if not is_cached(folder, version=version):
            shutil.rmtree(folder, ignore_errors=True)
            fill(folder)
            (folder / _READY).write_text(version)
    return folder


def is_cached(folder: Path, *, version: str = "") -> bool:
    """Whether `filled` would return at once."""
    return (folder / _READY).exists() and (folder / _READY).read_text() == version
