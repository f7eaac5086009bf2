"""Chaos runs with random seeds, in which a late delivery also fails the test."""

import pytest

pytestmark = pytest.mark.timed

# A run takes about three minutes.
SHORT, LONG = 2, 20


@pytest.mark.parametrize(
    "step", [*range(SHORT), *(pytest.param(n, marks=pytest.mark.long) for n in range(SHORT, LONG))]
)
def test_guarantees_and_time_bounds_hold_with_random_seeds(chaos, seed, step):
    """With `--seed N`, the runs use seeds N, N + 1 and so on."""
    chaos(seed + step)
