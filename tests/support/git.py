"""Runs git for the tests that need the repository or its history."""

import subprocess
from pathlib import Path

from tests.support import external_tools


def git(folder: Path, *arguments: str) -> bytes:
    """Returns git's output. If git fails, skips the test, or fails it in CI, where a skip would go unnoticed."""
    done = subprocess.run(["git", *arguments], cwd=folder, capture_output=True, check=False)
    if done.returncode:
        external_tools.skip_or_fail(
            f"needs a checkout with its whole history (`git fetch --unshallow`), and `git {' '.join(arguments)}` "
            f"says: {done.stderr.decode(errors='replace').strip()}"
        )
    return done.stdout
