"""A chaos run with a fixed seed, so that a failure points to a change rather than to a new combination of faults."""

import pytest

pytestmark = pytest.mark.timed  # it must run alone, because its checks depend on arrival times at the receiver


def test_guarantees_hold_in_a_chaos_run_with_a_fixed_seed(chaos):
    chaos(1, with_=["held", "timers"], without=["distance", "slow_commits"], allows_late=True)
