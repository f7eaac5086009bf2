"""An entity with many jobs needs few claims and requests, and busy or locked entities do not delay others."""

from collections.abc import AsyncIterator, Callable

import pytest

from benchmarks.kit.installations import temp_installation
from benchmarks.order import lanes, latest
from benchmarks.order.latency import DELIVERIES_BOUND
from tests.support.installation import Installation
from tests.support.scenario import Length


@pytest.fixture
async def durable() -> AsyncIterator[Installation]:
    """An installation with default settings, on a server with durable commits."""
    async with temp_installation() as installation:
        yield installation


async def test_burst_of_jobs_for_one_entity_needs_few_claim_statements(
    durable: Installation, length: Length, report: Callable
) -> None:
    figures = await lanes.burst_claims(durable, length)
    report(figures)
    assert figures["burst_others_undelivered"] == 0
    # Allow for a final claim that finds nothing left.
    assert figures["burst_claims"] <= figures["burst_claims_bound"] + 2


@pytest.mark.timed
async def test_locked_lane_raises_latency_of_other_lanes_at_most_5x(
    durable: Installation, length: Length, report: Callable
) -> None:
    figures = await lanes.held_lane(durable, length)
    report(figures)
    assert figures["held_lane_ratio"] <= 5


@pytest.mark.timed
async def test_new_entity_waits_behind_few_deliveries_of_busy_entities(
    durable: Installation, length: Length, report: Callable
) -> None:
    figures = await lanes.hot_lanes(durable, length)
    report(figures)
    assert figures["hot_lanes_deliveries_before"] <= 1.5 * DELIVERIES_BOUND


async def test_latest_only_drains_a_backlog_with_about_one_request_for_each_entity(
    durable: Installation, length: Length, report: Callable
) -> None:
    figures = await latest.drain(durable, 1_000, length(100, 1_000), latest_only=["price"])
    report(figures)
    assert 1_000 <= figures["requests"] <= 1_100
