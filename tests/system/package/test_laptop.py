"""The repository works on a typical developer laptop: with Git for Windows, an old Python, or a long TMPDIR."""

import hashlib
import shutil
import subprocess
import sys
import tempfile
import zipfile

import psycopg
import pytest

from relay.local.postgres import Postgres
from relay.local.sandbox import Sandbox
from tests.support.repository import ROOT

OLD_PYTHON = """#!/bin/sh
exec {python} -c "import sys; sys.version_info = (3, 9, 6); $2"
"""
# Installing pip would take seconds.
NEW_PYTHON = """#!/bin/sh
exec {python} "$@" --without-pip
"""


def script(file, text):
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_text(text.format(python=sys.executable))
    file.chmod(0o755)


def pinned_wheel(folder, name, metadata):
    """Writes an empty wheel, and returns its line for a requirements file."""
    file, info = folder / f"{name}-1-py3-none-any.whl", f"{name}-1.dist-info"
    with zipfile.ZipFile(file, "w") as wheel:
        wheel.writestr(f"{info}/METADATA", f"Metadata-Version: 2.1\nName: {name}\nVersion: 1\n{metadata}\n")
        wheel.writestr(f"{info}/WHEEL", "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n")
        wheel.writestr(f"{info}/RECORD", "")
    return f"{name}==1 --hash=sha256:{hashlib.sha256(file.read_bytes()).hexdigest()}"


@pytest.mark.needs("git")
def test_clone_with_autocrlf_has_the_same_bytes(tmp_path):
    origin, names = tmp_path / "origin", ("schema/migrations/0001_job.sql", "Makefile", ".ci/run")
    for name in (*names, ".gitattributes"):
        (origin / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(ROOT / name, origin / name)
    author = "-c user.name=test -c user.email=test@example.com -c commit.gpgsign=false"
    for command in ("init", "add .", f"{author} commit -m first", "clone -c core.autocrlf=true . ../clone"):
        subprocess.run(["git", *command.split()], cwd=origin, check=True, capture_output=True)
    assert [name for name in names if (tmp_path / "clone" / name).read_bytes() != (ROOT / name).read_bytes()] == []


@pytest.mark.parametrize("programs", [["pip"], ["pip", "uv"]], ids=["after-the-readme", "after-make"])
@pytest.mark.parametrize(("python", "is_kept"), [(OLD_PYTHON, False), (NEW_PYTHON, True)], ids=["old", "new"])
def test_make_replaces_a_venv_only_if_its_python_is_too_old(tmp_path, programs, python, is_kept):
    shutil.copy(ROOT / "Makefile", tmp_path)
    shutil.copytree(ROOT / "requirements", tmp_path / "requirements")
    script(tmp_path / ".venv/bin/python", python)
    for name in programs:
        script(tmp_path / ".venv/bin" / name, "")
    script(tmp_path / "python3", NEW_PYTHON)
    make = ["make", ".venv/bin/uv", f"PYTHON={tmp_path}/python3", "PIP=true"]
    subprocess.run(make, cwd=tmp_path, check=True, capture_output=True)
    assert (tmp_path / ".venv/bin/pip").exists() == is_kept
    assert (tmp_path / ".venv/pyvenv.cfg").exists() != is_kept


def test_make_installs_a_dependency_with_an_extra_with_pip_if_uv_fails(tmp_path):
    """Debian 12's pip 23.0 takes `inner[extra]` for another package than the pinned `inner`."""
    pins = [
        pinned_wheel(tmp_path, "outer", "Requires-Dist: inner[extra]"),
        pinned_wheel(tmp_path, "inner", "Provides-Extra: extra"),
    ]
    (tmp_path / "requirements").mkdir()
    (tmp_path / "requirements/dev.txt").write_text("\n".join(["--no-index", f"--find-links {tmp_path}", *pins]))
    shutil.copy(ROOT / "Makefile", tmp_path)
    script(tmp_path / ".venv/bin/uv", "exit 1")
    pip = f"PIP={sys.executable} -m pip install --quiet --disable-pip-version-check --target installed"
    subprocess.run(["make", "--old-file=.venv/.demo", "venv", pip], cwd=tmp_path, check=True)
    assert sorted(each.name for each in (tmp_path / "installed").iterdir()) == [
        "inner-1.dist-info",
        "outer-1.dist-info",
    ]


def test_demo_database_starts_even_if_tmpdir_is_too_long_for_a_unix_socket(monkeypatch):
    with Sandbox() as outer:
        long = outer.path / ("t" * 100)
        long.mkdir(mode=0o755)
        monkeypatch.setattr(tempfile, "tempdir", str(long))
        with Sandbox() as sandbox, Postgres(sandbox) as postgres, psycopg.connect(postgres.dsn()) as connection:
            assert connection.execute("SELECT 1").fetchone() == (1,)
