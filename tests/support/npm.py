"""Installs npm packages, such as actionlint and those that the JavaScript on the pages imports."""

import fcntl
import subprocess
from collections.abc import Sequence
from pathlib import Path

from tests.support.repository import ROOT

CACHE = ROOT / ".cache"
PACKAGES = (
    "pg@8",
    "knex@3",
    "drizzle-orm@0.45",
    "sequelize@6",
    "@opentelemetry/api@1",
    "@opentelemetry/core@2",
    "actionlint@2",
)


def modules(name: str = "producers", packages: Sequence[str] = PACKAGES) -> Path:
    """Returns the folder of these packages, which are installed once for each working copy and `name`."""
    folder = CACHE / f"npm-{name}"
    folder.mkdir(parents=True, exist_ok=True)
    with (folder / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)  # other test processes use the same folder
        complete, wanted = folder / "complete", "\n".join(packages)
        if not complete.exists() or complete.read_text() != wanted:
            install = ["npm", "install", "--no-save", "--no-package-lock", "--no-audit", "--no-fund"]
            subprocess.run([*install, "--prefix", folder, *packages], capture_output=True, check=True)
            complete.write_text(wanted)
    return folder / "node_modules"
