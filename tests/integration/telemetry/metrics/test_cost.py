"""Overhead of the delivery counters, in function calls and CPU time. `pytest -s` prints the timings."""

import time
from collections.abc import Callable

import pytest
from opentelemetry.sdk.metrics import MeterProvider
from opentelemetry.sdk.metrics.export import InMemoryMetricReader

from relay.model.claim import SettleResult
from relay.model.delivery import Job, Settlement
from relay.telemetry.counters import Counters
from tests.support.profiling import count_calls, cpu_us

BATCH, ROUNDS = 50, 200


def counting(tally: Counters) -> Callable[[], None]:
    """Returns a function that updates the counters for claiming, attempting and settling one batch of jobs."""
    jobs = [Job(n, "shop", "t", None, "k", "", b"", {}, 1, 1) for n in range(BATCH)]
    batch = [Settlement(job, "done", duration_s=0.01) for job in jobs]
    settled = SettleResult(frozenset(job.token for job in jobs), [], [])

    def deliver() -> None:
        now_s = time.monotonic()
        tally.record_claim(jobs, now_s)
        for settlement in batch:
            tally.record_attempt(settlement)
        tally.record_settle(batch, settled, now_s)

    return deliver


def recording() -> Callable[[], None]:
    """Returns a function that records one value in an OpenTelemetry histogram."""
    histogram = MeterProvider([InMemoryMetricReader()]).get_meter("test").create_histogram("test")
    return lambda: histogram.record(0.01, {"destination": "shop"})


def test_counting_a_delivery_makes_fewer_calls_than_recording_an_otel_histogram() -> None:
    tally = Counters(["shop"])
    assert count_calls(counting(tally)) / BATCH < count_calls(recording())
    assert tally.by_destination["shop"].delivered == tally.by_destination["shop"].claimed > 0


@pytest.mark.timed
def test_counting_a_delivery_is_faster_than_recording_an_otel_histogram() -> None:
    tally = Counters(["shop"])
    ours_us = cpu_us(counting(tally), ROUNDS) / BATCH
    theirs_us = cpu_us(recording(), 20 * ROUNDS)
    print(f"counting: {ours_us:.2f} µs a delivery; one OpenTelemetry histogram: {theirs_us:.2f} µs a call")  # noqa: T201
    assert tally.by_destination["shop"].delivered == tally.by_destination["shop"].claimed
    assert ours_us < theirs_us
