"""Two replicas with many sleeping databases stay within connection and memory limits, even if all databases wake."""

import pytest

from benchmarks.catalog import Figures
from benchmarks.sleep.plan import LONG, POOL_SIZE, SHORT
from benchmarks.sleep.run import measure
from tests.support.scenario import Length


@pytest.fixture(scope="module")
async def counts(length: Length) -> Figures:
    figures = await measure(length=length, only=["deliveries", "wake", "visit", "herd"])
    assert figures["faults"] == []
    return figures


def test_max_awake_bounds_the_connections_of_a_replica(counts: Figures, length: Length) -> None:
    assert counts["connections"] <= length(SHORT, LONG).max_awake * (POOL_SIZE + 1) + 6


def test_waking_all_databases_causes_no_rejected_connections(counts: Figures) -> None:
    assert counts["refused"] == 0


def test_a_replica_that_has_woken_every_database_needs_at_most_250_mib(counts: Figures) -> None:
    assert counts["memory"] <= 250
