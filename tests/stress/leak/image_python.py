"""Provides the container image's Python version, whose memory management and TLS differ from older versions."""

import hashlib
import re
import subprocess
from pathlib import Path

from tests.support.cache import CACHE, ensure_cached
from tests.support.conda import install_from_conda
from tests.support.pythons import install
from tests.support.repository import ROOT


def install_image_python() -> Path:
    """Returns the interpreter of a cached virtualenv with the image's Python version and requirements."""
    [version] = re.findall(r"^FROM python:(\d+\.\d+)", (ROOT / "Dockerfile").read_text(), re.MULTILINE)
    requirements = ROOT / "requirements.txt"

    def create(folder: Path) -> None:
        python = install_from_conda(f"python={version}") / "python"
        subprocess.run([python, "-m", "venv", "--without-pip", folder], check=True)
        install(folder / "bin/python", "--require-hashes", "-r", requirements)

    digest = hashlib.sha256(requirements.read_bytes()).hexdigest()
    return ensure_cached(CACHE / "image-python", create, version=f"{version} {digest}") / "bin/python"
