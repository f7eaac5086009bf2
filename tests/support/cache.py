"""Directories that are cached across test runs, such as earlier releases and downloaded programs."""

import fcntl
import shutil
from collections.abc import Callable
from pathlib import Path

from tests.support.repository import ROOT

CACHE = ROOT / ".cache"
_READY = ".ready"


def ensure_cached(folder: Path, fill: Callable[[Path], object], *, version: str = "") -> Path:
    """Returns `folder`, first recreating it with `fill` unless it is already cached for this `version`."""
    folder.parent.mkdir(parents=True, exist_ok=True)
    with folder.with_name(f"{folder.name}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)  # several test processes may fill the cache concurrently
        if not is_cached(folder, version=version):
            shutil.rmtree(folder, ignore_errors=True)
            fill(folder)
            (folder / _READY).write_text(version)
    return folder


def is_cached(folder: Path, *, version: str = "") -> bool:
    """Whether `ensure_cached` has already filled `folder` for this `version`."""
    return (folder / _READY).exists() and (folder / _READY).read_text() == version
