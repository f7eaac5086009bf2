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
async def measurements(length: Length) -> Figures:
    plan = replace(length(SHORT, LONG), kinds=(NEW,), undici=False)
    with Sandbox() as sandbox, instrumented_postgres(sandbox) as postgres:
        # Use a thread, because the benchmark runs its own event loop.
        found = await asyncio.to_thread(costs_and_storms, sandbox, postgres, CertChain.issue(sandbox.path), plan)
    assert found["faults"] == []
    return found


def test_handshake_storm_delays_a_quiet_destination_by_under_100_handshakes(
    measurements: Figures, storm: str, report: Callable[[object], None]
) -> None:
    report(measurements["storms"][storm])
    assert measurements["quiet_p99_ms"][storm] < measurements["quiet_p99_limit_ms"]


def test_health_check_responds_within_1_s_during_a_handshake_storm(measurements: Figures, storm: str) -> None:
    assert measurements["storms"][storm]["slowest_health_check_ms"] <= 1_000


def test_heartbeats_and_lease_renewals_stay_on_time_during_a_handshake_storm(measurements: Figures, storm: str) -> None:
    # A replica sends a heartbeat every 5 s and renews its 60 s leases every 20 s, each with up to 50% jitter.
    assert measurements["storms"][storm]["oldest_beat_s"] <= 10
    assert measurements["storms"][storm]["shortest_lease_s"] >= 25


def test_handshake_storm_causes_no_failed_attempts_or_endpoints(measurements: Figures, storm: str) -> None:
    assert measurements["storms"][storm]["failed"] == 0
