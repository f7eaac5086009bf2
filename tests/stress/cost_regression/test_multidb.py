"""One replica with many databases: connections and memory are bounded, and databases do not delay each other."""

from collections.abc import Callable

import pytest

from benchmarks.catalog import Figures
from benchmarks.multidb.plan import IDLE_CONNECTIONS, SLOTS
from benchmarks.multidb.run import measure
from tests.support.scenario import Length


async def measured(length: Length, *parts: str) -> Figures:
    """Runs the given benchmark parts, and asserts that they report no errors and use at most 250 MiB per replica."""
    figures = await measure(length=length, only=parts)
    assert figures["faults"] == []
    assert figures["memory"] <= 250
    return figures


@pytest.fixture(scope="module")
async def counts(length: Length) -> Figures:
    """Results of three parts, run together so that the backlogs drain while `connections` waits on idle replicas."""
    return await measured(length, "connections", "deliveries", "in_flight")


def test_all_databases_share_the_slots_of_a_destination(counts: Figures) -> None:
    assert counts["in_flight"] <= SLOTS


def test_idle_replica_releases_the_connections_opened_for_a_backlog(counts: Figures) -> None:
    assert counts["connections"] <= IDLE_CONNECTIONS


@pytest.mark.timed
async def test_unresponsive_databases_do_not_delay_other_databases(
    length: Length, report: Callable[[object], None]
) -> None:
    figures = await measured(length, "silent")
    report(figures)
    p99_ms, _ = figures["measured"]["silent"]
    assert figures["ratios"]["silent"] <= 2 or p99_ms <= 300


@pytest.mark.timed
@pytest.mark.long
async def test_busy_database_delays_other_jobs_at_most_3x_as_much_as_a_busy_destination(
    length: Length, report: Callable[[object], None]
) -> None:
    figures = await measured(length, "quiet")
    report(figures)
    assert figures["ratios"]["quiet"] <= 3
