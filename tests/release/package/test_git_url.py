"""The documented commands that install the relay, producer and receiver packages from a Git URL."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.build import Distributions, unpack
from tests.support.markdown import snippet

COMMIT = """
git init --quiet && git add . && git -c user.name=test -c user.email=test@example.com commit --quiet --message test
git tag v1
"""
# Skip the dependencies, because test_installed.py already tests their installation.
WITHOUT_DEPENDENCIES = 'pip() { command pip "$@" --no-deps; }\n'
INSTALLED = """
python -c 'import outbox_producer, outbox_receiver'
ls environment/bin/relay environment/lib/*/site-packages/relay/_schema/migrations/0001_job.sql
"""


@pytest.mark.timeout(400)
@pytest.mark.long
def test_pip_installs_each_package_from_a_git_url(built: Distributions, tmp_path: Path) -> None:
    (tmp_path / "sources").mkdir()
    repository = unpack(built, tmp_path / "sources")
    subprocess.run(["bash", "-ec", COMMIT], cwd=repository, check=True)
    subprocess.run([sys.executable, "-m", "venv", str(tmp_path / "environment")], check=True)
    environment = {
        **{name: value for name, value in os.environ.items() if not name.startswith(("PYTHON", "VIRTUAL"))},
        "PATH": f"{tmp_path}/environment/bin:{os.environ['PATH']}",
        "REPOSITORY": f"file://localhost{repository}",
        "REVISION": "v1",
    }
    done = subprocess.run(
        ["bash", "-ec", WITHOUT_DEPENDENCIES + snippet("docs/deploy/installing.md", "git") + INSTALLED],
        cwd=tmp_path, env=environment, capture_output=True, text=True, check=False,
    )  # fmt: skip
    assert done.returncode == 0, done.stdout + done.stderr
    assert done.stdout.endswith("0001_job.sql\n")
