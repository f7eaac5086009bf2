"""Pinned programs from conda-forge, which micromamba installs once."""

import fcntl
import hashlib
import shutil
import subprocess
from collections.abc import Sequence
from pathlib import Path

from relay.local.sandbox import is_root, nobody_can_reach
from tests.support import outside
from tests.support.repository import ROOT

# Root runs PostgreSQL as `nobody`, and even a copy of it reads its time zones from where it was installed.
_IS_HIDDEN = is_root() and not nobody_can_reach(ROOT)
CACHE = Path("/var/cache/outbox-relay-tests") if _IS_HIDDEN else ROOT / ".cache/conda"


def is_available(*packages: str) -> bool:
    """Whether these packages are installed, or can be."""
    return (_prefix(packages) / ".ready").exists() or outside.find("micromamba") is not None


def from_conda_forge(*packages: str) -> Path:
    """Returns the folder with the programs of these packages, which are installed the first time."""
    if not is_available(*packages):
        raise FileNotFoundError(f"micromamba is not on PATH; it installs {' and '.join(packages)} from conda-forge")
    prefix = _prefix(packages)
    CACHE.mkdir(parents=True, exist_ok=True)
    with prefix.with_suffix(".lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)  # several test processes may want them at once
        if not (prefix / ".ready").exists():
            shutil.rmtree(prefix, ignore_errors=True)
            places = ["--root-prefix", str(CACHE / "micromamba"), "--prefix", str(prefix)]
            channel = ["--override-channels", "--channel", "conda-forge"]
            subprocess.run(["micromamba", "create", "--quiet", "--yes", *places, *channel, *packages], check=True)
            (prefix / ".ready").touch()
    return prefix / "bin"


def _prefix(packages: Sequence[str]) -> Path:
    return CACHE / hashlib.sha256(" ".join(packages).encode()).hexdigest()[:16]
