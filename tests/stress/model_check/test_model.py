"""The model of the lane protocol, searched exhaustively with Spin. check.sh has the variants."""

import subprocess
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.support.scenario import Length


@pytest.mark.needs("spin", "gcc")
def test_lane_protocol_passes_the_model_checker_and_each_broken_variant_fails(
    length: Length, report: Callable[[object], None]
) -> None:
    argv = ["sh", Path(__file__).with_name("check.sh"), *length(["--quick"], [])]
    done = subprocess.run(argv, capture_output=True, text=True, check=False)
    report(done.stdout)
    assert done.returncode == 0, done.stdout + done.stderr
