"""A chaos run that injects faults for 15 minutes."""

import pytest

pytestmark = [pytest.mark.timed, pytest.mark.long]


def test_guarantees_and_time_bounds_hold_with_multiple_databases(chaos, seed):
    chaos(seed, seconds=900, with_=["databases"])
