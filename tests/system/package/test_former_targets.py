"""A target that an earlier release's pages name prints a successor, and that successor exists."""

import re
import subprocess

import pytest

from benchmarks.catalog import BENCHMARKS
from tests.support.pages import text
from tests.support.repository import ROOT

NAMED = """
    backlog bodies browser capacity capture catalog chaos chart-test cluster commits crowd databases docs failover
    faults fleet fuzz hanging harmless held histories https identity identity-cost image-test incident kept lanes
    latest matrix model pages pooled portal-pages producers profile receivers replay resources retain rollout sample
    sleep snapshot soak tenants test-long test-timed tracing transport troubles versions
"""


@pytest.mark.parametrize("target", NAMED.split())
def test_a_former_target_fails_and_names_a_successor_that_exists(target):
    done = subprocess.run(["make", target], cwd=ROOT, capture_output=True, text=True, check=False)
    assert done.returncode != 0
    match re.search(f"make {target} has been replaced by: (.+)", done.stderr)[1].split():
        case [".venv/bin/pytest", folder, *_]:
            assert list((ROOT / folder).glob("test_*.py"))
        case ["make", "nightly", part]:
            assert f"stage {part.removeprefix('ONLY=')} " in text(".ci/nightly")
        case ["make", "measure", name]:
            assert name.removeprefix("NAME=") in BENCHMARKS
        case successor:
            assert successor in (["make", "generate"], ["make", "measure"])
