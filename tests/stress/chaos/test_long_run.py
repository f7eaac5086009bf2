"""A chaos run in which the faults go on for a quarter of an hour."""

import pytest

pytestmark = [pytest.mark.timed, pytest.mark.long]


def test_the_promises_hold_in_time_for_several_databases(chaos, seed):
    chaos(seed, seconds=900, with_=["databases"])
