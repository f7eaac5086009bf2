"""The installation that a benchmark measures."""

import tempfile
from pathlib import Path

from relay.local.sandbox import Sandbox
from tests.support.installation import Installation
from tests.support.releases import installation_of


def deployed(sandbox: Sandbox, dsn: str = "", *, release: str | None = None) -> Installation:
    """This tree or the commit of a `release`, as a user runs it: with default settings, and in real interpreters."""
    folder = Path(tempfile.mkdtemp(dir=sandbox.path))
    made = installation_of(release, sandbox, folder, dsn) if release else Installation(sandbox, folder, dsn, fresh=True)
    made.usual = {}
    return made
