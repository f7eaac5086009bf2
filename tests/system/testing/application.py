"""Runs pytest on an example application that uses the `relay.testing` plugin."""

import os
import subprocess
import sys
from pathlib import Path

from tests.support.markdown import ROOT


def run_pytest(folder: Path, *arguments: str, **variables: str) -> str:
    """Runs an application's tests in `folder`, and returns pytest's complete output."""
    folders = (ROOT, ROOT / "producers/python", ROOT / "receivers/python", folder)
    argv = [sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider", *arguments]
    environment = {"PATH": os.environ["PATH"], "PYTHONPATH": ":".join(map(str, folders)), **variables}
    done = subprocess.run(argv, cwd=folder, capture_output=True, text=True, check=False, env=environment)
    return done.stderr + done.stdout
