"""Installs packages into another virtual environment."""

import subprocess
import sys
from pathlib import Path


def install(python: Path, *arguments: str | Path) -> None:
    """Runs `pip install` for the given interpreter's environment, which does not need to contain pip."""
    # As in the Makefile, try uv first because it is faster. Fall back to pip, as uv ignores pip's configuration.
    uv = [sys.executable, "-m", "uv", "pip", "install", "--quiet", "--python", python, *arguments]
    if subprocess.run(uv, check=False).returncode:
        subprocess.run([sys.executable, "-m", "pip", "--python", python, "install", "--quiet", *arguments], check=True)
