"""Installs npm packages, such as actionlint and the libraries that the JavaScript examples in the docs import."""

import subprocess
from collections.abc import Sequence
from pathlib import Path

from tests.support.cache import CACHE, ensure_cached

PACKAGES = (
    "pg@8",
    "knex@3",
    "drizzle-orm@0.45",
    "sequelize@6",
    "@opentelemetry/api@1",
    "@opentelemetry/core@3",
    "actionlint@2",
)


def modules(name: str = "producers", packages: Sequence[str] = PACKAGES) -> Path:
    """Returns a `node_modules` directory with these packages, which is cached per working copy and `name`."""

    def install(folder: Path) -> None:
        folder.mkdir()
        # Install scripts may download programs from hosts other than the registry.
        npm = ["npm", "install", "--no-save", "--no-package-lock", "--no-audit", "--no-fund", "--ignore-scripts"]
        subprocess.run([*npm, "--prefix", folder, *packages], capture_output=True, check=True)

    return ensure_cached(CACHE / f"npm-{name}", install, version="\n".join(packages)) / "node_modules"
