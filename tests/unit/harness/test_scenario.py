"""The `--seed` and `--length` options of the stress tests, tested in a small project with the real pytest config."""

import re
import shutil
import subprocess
import sys

import pytest

from tests.support.repository import ROOT

# Each test starts a pytest subprocess.
pytestmark = pytest.mark.slow

SCENARIOS = """
import pytest

def test_sized(seed, length, report):
    report(f"drew {seed} for {length(5, 500)} jobs")

def test_failing(report):
    report("lost 3 jobs")
    assert False

@pytest.mark.long
def test_long(): pass
"""


@pytest.fixture
def output(tmp_path):
    """Returns a function that runs the sample scenarios with the given options and returns pytest's output."""
    shutil.copy(ROOT / "pyproject.toml", tmp_path)
    (tmp_path / "tests/stress").mkdir(parents=True)
    (tmp_path / "tests/stress/test_a.py").write_text(SCENARIOS)

    def run(*options):
        argv = [sys.executable, "-m", "pytest", "-v", "--tb=no", "tests/stress", *options]
        environment = {"PYTHONPATH": str(ROOT)}
        return subprocess.run(argv, cwd=tmp_path, env=environment, capture_output=True, text=True, check=False).stdout

    return run


def test_default_run_is_short_and_prints_its_seed_and_reports(output):
    printed = output()
    assert re.search(r"^repeat with --seed (\d+) --length short\ndrew \1 for 5 jobs$", printed, re.MULTILINE), printed
    assert "\nlost 3 jobs\n" in printed
    assert "test_long" not in printed


def test_full_run_uses_the_given_seed_large_sizes_and_long_scenarios(output):
    printed = output("--seed", "0", "--length", "full")
    assert "--seed 0 --length full\n" in printed
    assert "\ndrew 0 for 500 jobs\n" in printed
    assert "test_long PASSED" in printed


def test_a_short_run_includes_the_long_tests_of_the_scenario_helpers(output, tmp_path):
    (tmp_path / "tests/stress/helper_tests").mkdir()
    (tmp_path / "tests/stress/helper_tests/test_b.py").write_text(SCENARIOS)
    assert "helper_tests/test_b.py::test_long PASSED" in output("-m", "long")
