"""One replica with many databases: its connections and its memory are bounded, and no database delays another."""

from collections.abc import Callable

import pytest

from benchmarks.catalog import Figures
from benchmarks.multidb.plan import IDLE_CONNECTIONS, SLOTS
from benchmarks.multidb.run import measure
from tests.support.scenario import Length


async def measured(length: Length, *parts: str) -> Figures:
    """Takes these measurements. In none may a result be wrong, or a replica need more than 250 MiB."""
    figures = await measure(length=length, only=parts)
    assert figures["faults"] == []
    assert figures["memory"] <= 250
    return figures


@pytest.fixture(scope="module")
async def counts(length: Length) -> Figures:
    """The backlogs drain while the replicas of `connections` rest."""
    return await measured(length, "connections", "deliveries", "in_flight")


def test_all_databases_share_the_slots_of_a_destination(counts: Figures) -> None:
    assert counts["in_flight"] <= SLOTS


def test_an_idle_replica_gives_up_the_connections_of_a_backlog(counts: Figures) -> None:
    assert counts["connections"] <= IDLE_CONNECTIONS


@pytest.mark.timed
async def test_silent_databases_delay_no_other(length: Length, report: Callable[[object], None]) -> None:
    figures = await measured(length, "silent")
    report(figures)
    p99_ms, _ = figures["measured"]["silent"]
    assert figures["ratios"]["silent"] <= 2 or p99_ms <= 300


@pytest.mark.timed
@pytest.mark.long
async def test_a_busy_database_delays_another_little_more_than_a_busy_destination_does(
    length: Length, report: Callable[[object], None]
) -> None:
    figures = await measured(length, "quiet")
    report(figures)
    assert figures["ratios"]["quiet"] <= 3
