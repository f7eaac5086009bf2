"""Installs pinned programs from conda-forge with micromamba, and caches them."""

import hashlib
import subprocess
from collections.abc import Sequence
from pathlib import Path

from relay.local.sandbox import is_root, nobody_user_can_access
from tests.support import external_tools
from tests.support.cache import ensure_cached, is_cached
from tests.support.repository import ROOT

# When the tests run as root, PostgreSQL runs as `nobody`, which must be able to read the cache: even a copy of the
# binaries loads time zone data from the original installation directory.
_IS_HIDDEN = is_root() and not nobody_user_can_access(ROOT)
CACHE = Path("/var/cache/outbox-relay-tests") if _IS_HIDDEN else ROOT / ".cache/conda"


def is_available(*packages: str) -> bool:
    """Whether the packages are already cached, or micromamba is available to install them."""
    return is_cached(_prefix(packages)) or external_tools.find("micromamba") is not None


def install_from_conda(*packages: str) -> Path:
    """Installs the packages on first use, and returns their `bin` directory."""
    if not is_available(*packages):
        raise FileNotFoundError(f"micromamba is not on PATH; it installs {' and '.join(packages)} from conda-forge")

    def install(prefix: Path) -> None:
        places = ["--root-prefix", str(CACHE / "micromamba"), "--prefix", str(prefix)]
        channel = ["--override-channels", "--channel", "conda-forge"]
        subprocess.run(["micromamba", "create", "--quiet", "--yes", *places, *channel, *packages], check=True)

    return ensure_cached(_prefix(packages), install) / "bin"


def _prefix(packages: Sequence[str]) -> Path:
    return CACHE / hashlib.sha256(" ".join(packages).encode()).hexdigest()[:16]
