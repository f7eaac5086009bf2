"""With many endpoints, 10% of them failing, idle cost stays low and tenants do not delay each other."""

from collections.abc import Callable

import pytest

from benchmarks.catalog import Figures
from benchmarks.tenants.plan import LONG, SHORT
from benchmarks.tenants.run import measure
from relay.rules.connection_budget import MAX_CONNECTIONS
from tests.support.scenario import Length

MOST_MIB = 250


async def measured(length: Length, *parts: str) -> Figures:
    figures = await measure(length=length, only=parts)
    assert figures["faults"] == []
    return figures


@pytest.fixture(scope="module")
async def counts(length: Length) -> Figures:
    """Results of four parts, run together so that scrapes and deliveries overlap the waiting time of `idle`."""
    return await measured(length, "idle", "scrape", "deliveries", "hosts")


@pytest.fixture(scope="module")
async def timings(length: Length) -> Figures:
    return await measured(length, "deliveries", "backlog")


def test_idle_replica_sends_at_most_3x_the_statements_with_many_endpoints_as_with_ten(counts: Figures) -> None:
    assert counts["ratios"]["idle_statements"] <= 3, counts["measured"]


def test_the_memory_of_a_replica_that_delivers_to_every_endpoint_is_bounded(counts: Figures) -> None:
    assert counts["memory_mib"] <= MOST_MIB


def test_memory_per_tls_host_stays_within_the_documented_sizing(counts: Figures, length: Length) -> None:
    # docs/deploy/sizing.md allows 100 MiB for the process, and 80 KiB for a connection and a session with each host.
    assert counts["hosts_memory_mib"] <= 100 + min(length(SHORT, LONG).hosts, MAX_CONNECTIONS // 2) * 80 / 1024


@pytest.mark.timed
def test_endpoint_throughput_is_at_least_a_quarter_of_single_destination_throughput(
    timings: Figures, report: Callable[[object], None]
) -> None:
    report(timings)
    assert timings["ratios"]["deliveries"] >= 0.25


@pytest.mark.timed
@pytest.mark.parametrize(("name", "most"), [("quiet_tenant_p99", 3), ("quiet_destination_p99", 2)])
def test_busy_and_failing_tenants_add_limited_latency_for_quiet_tenants_and_destinations(
    timings: Figures, length: Length, name: str, most: float
) -> None:
    p99_ms, baseline_ms = timings["measured"][name]
    # In a short round the p99 is the second-longest wait, so a single machine stall can determine it.
    assert timings["ratios"][name] <= most or (length.is_short and p99_ms <= baseline_ms + 50)


@pytest.mark.timed
def test_the_memory_of_a_replica_with_a_tenants_backlog_is_bounded(timings: Figures) -> None:
    assert timings["memory_mib"] <= MOST_MIB
