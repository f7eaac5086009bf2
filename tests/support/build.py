"""Builds the wheel and the sdist like `make wheel`, but into a directory that the test chooses."""

import shutil
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

import pytest

from tests.support.cache import ensure_cached
from tests.support.repository import ROOT


@dataclass(frozen=True)
class Distributions:
    """A wheel and an sdist built from the same sources."""

    wheel: Path
    sdist: Path


def build(sources: Path, folder: Path) -> Distributions:
    """Builds a wheel and an sdist from `sources` into `folder`, using the installed build backend and no network."""
    argv = [sys.executable, "-m", "hatchling", "build", "-d", str(folder)]
    done = subprocess.run(argv, cwd=sources, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return _found_in(folder)


def _found_in(folder: Path) -> Distributions:
    return Distributions(next(folder.glob("*.whl")), next(folder.glob("*.tar.gz")))


def unpack(built: Distributions, folder: Path) -> Path:
    """Unpacks the sdist into an empty folder, and returns the root of its sources."""
    shutil.unpack_archive(built.sdist, folder)
    return next(folder.iterdir())


@pytest.fixture(scope="session")
def built(tmp_path_factory: pytest.TempPathFactory, worker_id: str) -> Distributions:
    """The working tree's distributions, which the workers of a test run build once and share."""
    own = tmp_path_factory.getbasetemp()
    of_run = own if worker_id == "master" else own.parent
    return _found_in(ensure_cached(of_run / "dist", lambda folder: build(ROOT, folder)))
