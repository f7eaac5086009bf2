"""Released versions of the relay, taken from the repository's history and installed with their own dependencies."""

import subprocess
import sys
from pathlib import Path

from relay.database.schema.migration import migrations
from relay.local.sandbox import Sandbox
from tests.support.cache import CACHE, filled
from tests.support.git import git
from tests.support.installation import Installation
from tests.support.pythons import install
from tests.support.repository import ROOT

#: The commit of each release, and the number of its last migration.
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
}
#: The releases whose database needs a migration.
OLDER = {commit: schema for commit, schema in RELEASES.items() if schema < len(migrations())}


def installed(commit: str) -> Path:
    """Returns a folder with the files of a release, and its `.venv`. Both are kept for the next run."""
    return filled(CACHE / "releases" / commit, _install)


def _install(folder: Path) -> None:
    archive = git(ROOT, "archive", folder.name)
    folder.mkdir()
    subprocess.run(["tar", "-x"], input=archive, cwd=folder, check=True)
    subprocess.run([sys.executable, "-m", "venv", "--without-pip", ".venv"], cwd=folder, check=True)
    install(folder / ".venv/bin/python", "--require-hashes", "-r", folder / "requirements.txt")


def installation_of(commit: str, sandbox: Sandbox, folder: Path, dsn: str) -> Installation:
    """Returns an installation whose commands and replicas are those of a release."""
    release = installed(commit)
    old = Installation(sandbox, folder, dsn, python=str(release / ".venv" / "bin" / "python"))
    old.environment |= {"PYTHONPATH": str(release), "PYTHONSAFEPATH": "1", "PYTHONDONTWRITEBYTECODE": ""}
    return old
