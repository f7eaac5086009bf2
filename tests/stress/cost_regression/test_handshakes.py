"""A storm of TLS handshakes delays neither another destination nor the replica's own loops."""

import asyncio
from collections.abc import Callable
from dataclasses import replace

import pytest

from benchmarks.catalog import Figures
from benchmarks.https.costs import NEW
from benchmarks.https.run import LONG, SHORT, costs_and_storms
from benchmarks.kit.side_runner import instrumented_postgres
from benchmarks.kit.tls import CertChain
from relay.local.sandbox import Sandbox
from tests.support.scenario import Length

pytestmark = [pytest.mark.timed, pytest.mark.parametrize("storm", ["destination", "endpoints"])]


@pytest.fixture(scope="module")
async def figures(length: Length) -> Figures:
    plan = replace(length(SHORT, LONG), kinds=(NEW,), undici=False)
    with Sandbox() as sandbox, instrumented_postgres(sandbox) as postgres:
        # It runs an event loop of its own.
        found = await asyncio.to_thread(costs_and_storms, sandbox, postgres, CertChain.issue(sandbox.path), plan)
    assert found["faults"] == []
    return found


def test_a_quiet_destination_waits_for_fewer_than_100_handshakes(
    figures: Figures, storm: str, report: Callable[[object], None]
) -> None:
    report(figures["storms"][storm])
    assert figures["quiet_p99_ms"][storm] < figures["quiet_p99_limit_ms"]


def test_a_health_check_is_answered_within_the_second_that_kubernetes_allows(figures: Figures, storm: str) -> None:
    assert figures["storms"][storm]["slowest_health_check_ms"] <= 1_000


def test_heartbeats_and_renewals_of_leases_are_on_time(figures: Figures, storm: str) -> None:
    # A replica beats every 5 s and renews its leases of 60 s every 20 s. Each loop adds up to a half as jitter.
    assert figures["storms"][storm]["oldest_beat_s"] <= 10
    assert figures["storms"][storm]["shortest_lease_s"] >= 25


def test_no_attempt_and_no_endpoint_fails(figures: Figures, storm: str) -> None:
    assert figures["storms"][storm]["failed"] == 0
