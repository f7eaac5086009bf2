"""Chaos runs with new seeds, in which a late job is a failure too."""

import pytest

pytestmark = pytest.mark.timed

# A run takes about three minutes.
SHORT, LONG = 2, 20


@pytest.mark.parametrize(
    "step", [*range(SHORT), *(pytest.param(n, marks=pytest.mark.long) for n in range(SHORT, LONG))]
)
def test_the_promises_hold_in_time(chaos, seed, step):
    """With `--seed`, the runs have that seed and the following ones."""
    chaos(seed + step)
