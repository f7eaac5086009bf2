"""Checks out released versions of the relay from the git history, and installs them with their own dependencies."""

import hashlib
import subprocess
import sys
from pathlib import Path

from relay.database.schema.migration import load_migrations
from relay.local.sandbox import Sandbox
from tests.support.cache import CACHE, ensure_cached
from tests.support.command import run_relay_sync
from tests.support.git import git
from tests.support.installation import Installation
from tests.support.pip_install import install
from tests.support.repository import ROOT

#: Maps each release's commit to the number of its last migration.
RELEASES = {
    "c051702": 9,
    "1bb7ded": 32,
    "09d82df": 42,
    "b1d131e": 44,
    "33e3bd7": 47,
    "28c35d39": 50,
    "a4dd9a32": 51,
    "c0f955fa": 52,
    "43172ece": 56,
    "7672e10a": 59,
    "319db942": 61,
    "7211e256": 62,
    "5cd8b9bd": 63,
    "5c52a90e": 64,
    "c568c6e9": 67,
    "2c56cdf8": 68,
    "fe3902e5": 70,
    "b00b9494": 72,
    "81e1e7b0": 75,
    "559fca45": 76,
    "da09622d": 79,
    "67ce5f06": 89,
    "5483e03a": 91,
}
#: The only release whose replicas can keep running during an upgrade.
PREVIOUS = list(RELEASES)[-1]
#: The releases whose schema is older than the current one.
OLDER = {commit: schema for commit, schema in RELEASES.items() if schema < len(load_migrations())}


def install_release(commit: str) -> Path:
    """Returns a cached directory that contains a release's files and its `.venv`."""
    return ensure_cached(CACHE / "releases" / commit, _install)


def _install(folder: Path) -> None:
    archive = git(ROOT, "archive", folder.name)
    folder.mkdir()
    subprocess.run(["tar", "-x"], input=archive, cwd=folder, check=True)
    [requirements] = [*folder.glob("requirements.txt"), *folder.glob("requirements/runtime.txt")]
    (folder / ".venv").symlink_to(Path("..", _environment(requirements).name))


def _environment(requirements: Path) -> Path:
    """Returns a cached virtualenv. Releases with identical requirements share one, to save installation time."""

    def create(folder: Path) -> None:
        subprocess.run([sys.executable, "-m", "venv", "--without-pip", folder], check=True)
        install(folder / "bin/python", "--no-deps", "--require-hashes", "-r", requirements)

    digest = hashlib.sha256(requirements.read_bytes()).hexdigest()
    return ensure_cached(CACHE / "releases" / f"venv-{digest[:12]}", create)


def release_installation(commit: str, sandbox: Sandbox, folder: Path, dsn: str, *, fresh: bool = True) -> Installation:
    """Returns an installation that runs an earlier release. With `fresh=False`, its processes use the fork server."""
    release = install_release(commit)
    old = Installation(sandbox, folder, dsn, python=str(release / ".venv" / "bin" / "python"), fresh=fresh)
    old.release = release
    old.environment |= {"PYTHONPATH": str(release), "PYTHONSAFEPATH": "1", "PYTHONDONTWRITEBYTECODE": ""}
    if not fresh:
        # Warm up the fork server, so that its imports do not count against the timeout of the test's first command.
        done = run_relay_sync(["--help"], old.environment, release)
        assert done.returncode == 0, done.stderr
    return old
