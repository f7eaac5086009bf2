"""Promise 4: a broken destination delays no other."""

from collections.abc import Callable

import pytest

from benchmarks.replica import hanging
from tests.support.scenario import Length


@pytest.mark.timed
async def test_beside_a_hanging_destination_others_wait_at_most_1_5_times_as_long(
    length: Length, report: Callable
) -> None:
    figures = await hanging.measure(pairs=5, seconds=length(3.0, 8.0))
    report(figures)
    assert figures["others_latency_beside_a_hanging_destination"] <= 1.5
