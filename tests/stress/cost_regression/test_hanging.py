"""Guarantee 4: a failing destination does not delay other destinations."""

from collections.abc import Callable

import pytest

from benchmarks.replica import hanging
from tests.support.scenario import Length


@pytest.mark.timed
async def test_hanging_destination_raises_latency_of_others_by_at_most_50_percent(
    length: Length, report: Callable
) -> None:
    figures = await hanging.measure(pairs=5, seconds=length(3.0, 8.0))
    report(figures)
    assert figures["others_latency_beside_a_hanging_destination"] <= 1.5
