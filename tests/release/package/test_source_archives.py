"""The source archives of the relay, producer and receiver packages."""

import subprocess
import sys
import tarfile
from pathlib import Path

import pytest

from tests.support.build import ROOT, build


@pytest.fixture(scope="module", params=["relay", "producer", "receiver"])
def package(request):
    return request.param


@pytest.fixture(scope="module")
def sdist(package, request, tmp_path_factory):
    if package == "relay":
        return request.getfixturevalue("built").sdist
    return build(ROOT / f"{package}s/python", tmp_path_factory.mktemp("dist")).sdist


def test_archive_contains_no_links(sdist):
    """Installers reject a link that leaves the archive, and Windows may be unable to create any link."""
    with tarfile.open(sdist) as archive:
        assert [member.name for member in archive if not (member.isfile() or member.isdir())] == []


def test_uv_installs_the_archive_with_the_license(package, sdist, tmp_path):
    install = [Path(sys.executable).with_name("uv"), "pip", "install", "--python", sys.executable]
    options = ["--offline", "--no-cache", "--no-deps", "--no-build-isolation", "--target", tmp_path]
    done = subprocess.run([*install, *options, sdist], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    [installed] = tmp_path.glob(f"outbox_{package}-*.dist-info/licenses/LICENSE")
    assert installed.read_bytes() == (ROOT / "LICENSE").read_bytes()
