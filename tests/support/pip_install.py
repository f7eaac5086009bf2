"""Installs packages into another virtual environment."""

import subprocess
import sys
from pathlib import Path


def install(python: Path, *arguments: str | Path) -> None:
    """Runs `pip install` for the given interpreter's environment, which does not need to contain pip."""
    # As in the Makefile, try uv first because it is faster. Fall back to pip, as uv ignores pip's configuration.
    uv = [sys.executable, "-m", "uv", "pip", "install", "--quiet", "--python", python, *arguments]
    # Inside the repository, uv would apply the overrides in pyproject.toml, and then reject another version's hashes.
    if subprocess.run(uv, check=False, cwd="/").returncode:
        subprocess.run([sys.executable, "-m", "pip", "--python", python, "install", "--quiet", *arguments], check=True)
