"""A short run of the mass failure test tolerates one slow round, but not a majority of slow rounds."""

from dataclasses import replace

import pytest

from tests.stress.mass_failure.scenario import Measurement, Plan, find_violations


@pytest.mark.parametrize(("turns_ms", "number"), [([5, 5, 900], 0), ([5, 900, 900], 1)])
def test_latency_limit_applies_to_the_median_of_the_measurement_rounds(turns_ms: list[float], number: int) -> None:
    control = Measurement(0, 0, 2, 900, [5, 5, 900], 1, 0, 0, 0, 0, 0)
    plan = Plan(4096, deadline_s=8, backlog=20, per_s=100, turns=3, turn_s=1)
    assert len(find_violations(plan, replace(control, p99_of_turns_ms=turns_ms), control, noisy=True)) == number
