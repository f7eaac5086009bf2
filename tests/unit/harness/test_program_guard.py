"""A test can start an external program only if it declares the program with the `needs` marker."""

import os
import shlex
import subprocess
import sys

import pytest

from tests.support import external_tools
from tests.support.guard.program_guard import BLOCKED_MESSAGE, INSTALLER_MESSAGE, VARIABLE

# A program that is installed everywhere but is not in external_tools.BASE_PROGRAMS.
UNLISTED = "expr"
WAYS = {
    "name": "expr 42",
    "path": "{path} 42",
    "name in a shell": "sh -c 'expr 42'",
    "path in a shell": "sh -c '{path} 42'",
    "path in a Python": '{python} -c \'import subprocess; subprocess.run([bytes.fromhex("{hidden}"), "42"])\'',
}
each_way = pytest.mark.parametrize("way", WAYS)


@pytest.fixture(autouse=True)
def _guarded():
    if VARIABLE not in os.environ:
        pytest.skip("another PostgreSQL or a pooler turns the guard off")


def output(way, environment):
    path = external_tools.require(UNLISTED)
    command = WAYS[way].format(path=path, hidden=path.encode().hex(), python=shlex.quote(sys.executable))
    try:
        done = subprocess.run(shlex.split(command), env=environment, capture_output=True, text=True, check=False)
    except FileNotFoundError as error:
        return error.strerror
    return done.stdout + done.stderr


@each_way
@pytest.mark.needs(UNLISTED)
def test_program_declared_with_the_needs_marker_can_run(way):
    assert output(way, None) == "42\n"


@each_way
@pytest.mark.parametrize("environment", [None, {}, {"PATH": "/usr/bin:/bin"}], ids=["inherited", "empty", "own"])
def test_program_without_the_needs_marker_is_blocked(way, environment):
    assert ("not found" if way == "name in a shell" else BLOCKED_MESSAGE) in output(way, environment)


@pytest.mark.parametrize("installer", ["pip", "uv"])
def test_package_installers_are_blocked(installer):
    with pytest.raises(FileNotFoundError, match=INSTALLER_MESSAGE):
        subprocess.run([sys.executable, "-m", installer, "--version"], check=False)


@pytest.mark.linux
def test_all_base_programs_are_installed():
    assert [name for name in external_tools.BASE_PROGRAMS if not external_tools.find(name)] == []
