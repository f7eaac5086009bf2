"""Provides the container image's Python version, whose memory management and TLS differ from older versions."""

import hashlib
import re
import subprocess
from pathlib import Path

from tests.support.cache import CACHE, ensure_cached
from tests.support.conda import install_from_conda, is_available
from tests.support.pythons import install
from tests.support.repository import ROOT


def has_image_python() -> bool:
    """Whether the image's Python version is installed or can be installed."""
    return is_available(_package())


def image_python() -> Path:
    """Returns conda-forge's interpreter of the image's Python version, which comes with a current OpenSSL."""
    return install_from_conda(_package()) / "python"


def virtualenv(base: Path, requirements: str) -> Path:
    """Returns the interpreter of a cached virtualenv with one of the repository's requirements files.

    The virtualenv does not contain the relay, so put the repository on its PYTHONPATH.
    """

    def create(folder: Path) -> None:
        subprocess.run([base, "-m", "venv", "--without-pip", folder], check=True)
        install(folder / "bin/python", "--require-hashes", "-r", ROOT / requirements)

    name = hashlib.sha256(f"{base} {requirements}".encode()).hexdigest()[:16]
    digest = hashlib.sha256((ROOT / requirements).read_bytes()).hexdigest()
    return ensure_cached(CACHE / "virtualenvs" / name, create, version=digest) / "bin/python"


def _package() -> str:
    [version] = re.findall(r"^FROM python:(\d+\.\d+)", (ROOT / "Dockerfile").read_text(), re.MULTILINE)
    return f"python={version}"
