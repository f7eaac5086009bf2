"""The relay does not run on Windows, but a test suite that loads its plugin must still run there.

These tests simulate Windows by removing the POSIX-only modules and attributes.
"""

import subprocess
import sys
from pathlib import Path

from tests.support.program import environment_with

WITHOUT_POSIX = """
import os, signal, socket, sys
import asyncio, pathlib, shutil, subprocess, tempfile, pytest  # these ask for the platform, not for a name
for name in ("SIGKILL", "SIGHUP", "SIGQUIT", "SIGPIPE", "pthread_sigmask"):
    delattr(signal, name)
del os.geteuid, os.killpg, socket.MSG_DONTWAIT
sys.modules.update(dict.fromkeys(["resource", "pwd", "grp", "fcntl", "uvloop"]))
"""
SUITE = """
import pytest

import relay.producer

pytest_plugins = ["relay.testing"]


@pytest.fixture(scope="session")
def outbox_dsn():
    return "host=127.0.0.1 port=9"


def test_of_something_else():
    pass


def test_of_the_outbox(outbox):
    pass
"""


def run(code: str, folder: Path) -> subprocess.CompletedProcess[str]:
    argv = [sys.executable, "-c", WITHOUT_POSIX + code]
    environment = environment_with(PYTEST_DISABLE_PLUGIN_AUTOLOAD="1")
    return subprocess.run(argv, cwd=folder, env=environment, capture_output=True, text=True, check=False)


def test_on_windows_only_tests_that_use_the_outbox_fixture_fail(tmp_path: Path) -> None:
    (tmp_path / "test_shop.py").write_text(SUITE)
    printed = run("pytest.main(['-q', 'test_shop.py'])", tmp_path).stdout
    assert "1 passed, 1 error" in printed
    assert "WSL 2" in printed


def test_on_windows_the_cli_exits_with_advice_to_use_wsl(tmp_path: Path) -> None:
    done = run("from relay.__main__ import main; main()", tmp_path)
    assert (done.returncode, "WSL 2" in done.stderr, "Traceback" in done.stderr) == (1, True, False)
