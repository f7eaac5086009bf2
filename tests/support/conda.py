"""Pinned programs from conda-forge, which micromamba installs once."""

import hashlib
import subprocess
from collections.abc import Sequence
from pathlib import Path

from relay.local.sandbox import is_root, nobody_user_can_access
from tests.support import outside
from tests.support.cache import filled, is_filled
from tests.support.repository import ROOT

# Root runs PostgreSQL as `nobody`, and even a copy of it reads its time zones from where it was installed.
_IS_HIDDEN = is_root() and not nobody_user_can_access(ROOT)
CACHE = Path("/var/cache/outbox-relay-tests") if _IS_HIDDEN else ROOT / ".cache/conda"


def is_available(*packages: str) -> bool:
    """Whether these packages are installed, or can be."""
    return is_filled(_prefix(packages)) or outside.find("micromamba") is not None


def from_conda_forge(*packages: str) -> Path:
    """Returns the folder with the programs of these packages, which are installed the first time."""
    if not is_available(*packages):
        raise FileNotFoundError(f"micromamba is not on PATH; it installs {' and '.join(packages)} from conda-forge")

    def install(prefix: Path) -> None:
        places = ["--root-prefix", str(CACHE / "micromamba"), "--prefix", str(prefix)]
        channel = ["--override-channels", "--channel", "conda-forge"]
        subprocess.run(["micromamba", "create", "--quiet", "--yes", *places, *channel, *packages], check=True)

    return filled(_prefix(packages), install) / "bin"


def _prefix(packages: Sequence[str]) -> Path:
    return CACHE / hashlib.sha256(" ".join(packages).encode()).hexdigest()[:16]
