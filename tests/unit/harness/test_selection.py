"""Test selection by path and marker, tested in a small project with the real pytest configuration."""

import re
import shutil
import subprocess
import sys

import pytest

from tests.support.guard.program_guard import BLOCKED_MESSAGE
from tests.support.markdown import ROOT

# Each test starts a pytest subprocess.
pytestmark = pytest.mark.slow

MARKED = """
def test_plain(): pass
@pytest.mark.needs("true")
def test_needs(): pass
@pytest.mark.slow
def test_rest(): pass
@pytest.mark.long
def test_long(): pass
@pytest.mark.timed
def test_timed(): pass
"""


@pytest.fixture
def outcomes(tmp_path):
    """Returns a function that runs pytest on the given core tests plus one non-core test, and returns the outcomes."""

    def run(tests, *arguments, **variables):
        shutil.copy(ROOT / "pyproject.toml", tmp_path)
        for file, content in {"unit/test_a.py": tests, "integration/web/test_b.py": "def test_web(): pass"}.items():
            (tmp_path / "tests" / file).parent.mkdir(parents=True)
            (tmp_path / "tests" / file).write_text(f"import pytest\n{content}")
        argv = [sys.executable, "-m", "pytest", "-v", *arguments]
        environment = {"PYTHONPATH": str(ROOT), **variables}
        done = subprocess.run(argv, cwd=tmp_path, env=environment, capture_output=True, text=True, check=False)
        if done.returncode == pytest.ExitCode.INTERRUPTED:  # A collection error.
            return done.stdout
        return dict(re.findall(r"::test_(\w+) ([A-Z]+)\b", done.stdout))  # xdist workers use another format.

    return run


@pytest.mark.parametrize(
    ("arguments", "expected"),
    [
        (["-n0"], "plain"),
        (["-n0", "-m", "not linux"], "plain"),
        (["tests/unit"], "plain needs rest long timed"),
        (["tests", "-m", "not core and not long and not timed"], "needs rest web"),
    ],
    ids=["no path", "a marker", "a path", "the rest"],
)
def test_folders_and_markers_choose_the_tests(outcomes, arguments, expected):
    assert outcomes(MARKED, *arguments) == dict.fromkeys(expected.split(), "PASSED")


@pytest.mark.parametrize(("ci", "outcome"), [("true", "ERROR"), ("", "SKIPPED")])
def test_a_missing_program_fails_under_ci_and_is_skipped_elsewhere(outcomes, ci, outcome):
    assert outcomes("@pytest.mark.needs('absent')\ndef test_it(): pass", "tests/unit", CI=ci) == {"it": outcome}


@pytest.mark.linux
def test_skipped_core_test_fails_in_ci(outcomes):
    assert outcomes("def test_it(): pytest.skip('no reason')", "-n0", CI="true") == {"it": "FAILED"}


def test_linux_only_test_is_skipped_on_other_platforms(outcomes):
    tests = "import sys\nsys.platform = 'darwin'\n@pytest.mark.linux\ndef test_it(): pass"
    assert outcomes(tests, "-n0", CI="true") == {"it": "SKIPPED"}


@pytest.mark.linux
def test_skipped_core_test_module_fails_in_ci(outcomes):
    assert "may skip nothing" in outcomes("pytest.importorskip('absent')", "-n0", CI="true")


# The marker lets the inner pytest find the program.
@pytest.mark.needs("expr")
def test_undeclared_program_is_blocked_at_import_time(outcomes):
    assert BLOCKED_MESSAGE in outcomes("import subprocess\nsubprocess.run(['expr', '1'])", "-n0")
