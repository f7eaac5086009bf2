"""In CI, each test failure is printed immediately instead of only in pytest's summary."""

import subprocess
import sys

import pytest

from tests.support.markdown import ROOT

TESTS = """
import os
def test_first(): assert 1 + 1 == 3
def test_second(): os._exit(9)
"""


@pytest.mark.slow
def test_a_failure_is_printed_before_the_next_test(tmp_path):
    (tmp_path / "test_two.py").write_text(TESTS)
    argv = [sys.executable, "-m", "pytest", "-p", "tests.support.failure_printer"]
    environment = {"PYTHONPATH": str(ROOT), "CI": "true"}
    done = subprocess.run(argv, cwd=tmp_path, env=environment, capture_output=True, text=True, check=False)
    assert done.returncode == 9
    assert "assert 1 + 1 == 3" in done.stdout
