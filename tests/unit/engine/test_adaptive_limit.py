"""How much of a receiver's capacity the adaptive limits use. Simulations are seeded and last 45 s by default."""

import pytest

from relay.engine.flow.adaptive_rate import LIMIT_TTL_S
from relay.engine.flow.flow_control import FlowControl
from tests.unit.engine.flow_simulation import (
    ConcurrencyLimited,
    FixedWindow,
    RateLimited,
    Simulation,
    Unlimited,
    WorkerPool,
)

pytestmark = pytest.mark.slow

SEEDS = (1, 2)


def step(before, after):
    """Returns a receiver parameter that changes from `before` to `after` at 30 s."""
    return lambda now_s: before if now_s < 30 else after


def results(receiver, from_s=0, until_s=45, **settings):
    return [Simulation(receiver(), seed=seed, **settings).run(from_s, until_s) for seed in SEEDS]


def share(*arguments, **settings):
    return min(each.share for each in results(*arguments, **settings))


SMALL = {
    "8 at once": lambda: ConcurrencyLimited(8, 0.1),
    "8 at once, uneven": lambda: ConcurrencyLimited(8, 0.1, spread=0.9),
    "4 at once, slow, 503": lambda: ConcurrencyLimited(4, 1.0, status=503),
    "20 a second": lambda: RateLimited(20, burst=20),
    "20 a second, small bursts": lambda: RateLimited(20, burst=5),
    "2 a second": lambda: RateLimited(2, burst=2),
    "20 in each second": lambda: FixedWindow(20),
}
CHANGING = {
    "fewer at once": lambda: ConcurrencyLimited(step(8, 3), 0.1),
    "more at once": lambda: ConcurrencyLimited(step(3, 8), 0.1),
    "fewer a second": lambda: RateLimited(step(50, 10), burst=10),
    "more a second": lambda: RateLimited(step(10, 40), burst=10),
}
FLEETS = [(replicas, retry_after_s) for replicas in (1, 2, 3) for retry_after_s in (None, 1)]


@pytest.mark.parametrize(("replicas", "retry_after_s"), FLEETS)
@pytest.mark.parametrize("name", SMALL)
def test_backlog_uses_at_least_70_percent_of_a_small_receivers_capacity(name, replicas, retry_after_s):
    assert share(SMALL[name], replicas=replicas, retry_after_s=retry_after_s) >= 0.7


@pytest.mark.parametrize(("replicas", "retry_after_s"), FLEETS)
@pytest.mark.parametrize("name", CHANGING)
@pytest.mark.long
def test_limit_adapts_to_a_change_in_receiver_capacity_within_45_s(name, replicas, retry_after_s):
    assert share(CHANGING[name], 75, 120, replicas=replicas, retry_after_s=retry_after_s) >= 0.7


@pytest.mark.parametrize("replicas", [1, 3])
def test_replicas_with_brief_stalls_use_at_least_80_percent_of_a_small_receivers_capacity(replicas):
    assert share(SMALL["8 at once"], replicas=replicas, stall_s=0.02) >= 0.8


@pytest.mark.parametrize("replicas", [1, 2, 3])
@pytest.mark.parametrize("workers", [4, step(8, 3), step(3, 8)], ids=["4", "fewer", "more"])
def test_receiver_with_a_worker_pool_stays_70_percent_busy_after_the_first_minute(workers, replicas):
    assert share(lambda: WorkerPool(workers, 1.0), 60, 300, replicas=replicas) >= 0.7


@pytest.mark.parametrize("name", ["8 at once", "20 a second"])
def test_at_most_25_percent_of_requests_are_rejected_once_the_limit_is_learned(name):
    assert max(each.refused for each in results(SMALL[name], 5, 45)) <= 0.25


@pytest.mark.parametrize("status", [502, 503])
def test_receiver_that_signals_overload_with_5xx_rejects_at_most_25_percent(status):
    assert max(each.refused for each in results(lambda: ConcurrencyLimited(8, 0.1, status=status), 5, 45)) <= 0.25


@pytest.mark.parametrize(
    "receiver",
    [
        pytest.param(lambda: Unlimited(6.0), id="always 6 s"),
        pytest.param(lambda: Unlimited(12.0), id="always 12 s"),
        pytest.param(lambda: Unlimited(0.5, failing=0.05, status=500), id="1 in 20 gets 500"),
        pytest.param(lambda: Unlimited(0.5, failing=0.05), id="1 in 20 gets 503"),
        pytest.param(lambda: Unlimited(6.0, failing=0.05), id="both"),
    ],
)
def test_unlimited_receiver_keeps_its_throughput_despite_latency_or_rare_errors(receiver):
    assert share(receiver, 3, 63) >= 0.9


@pytest.mark.parametrize(
    "receiver",
    [
        pytest.param(lambda: Unlimited(1.0, failing=0.33), id="one server in three is down"),
        pytest.param(lambda: Unlimited(1.0, failing=0.33, status=429), id="one job in three gets 429"),
        pytest.param(lambda: Unlimited(step(1.0, 8.0)), id="becomes slow"),
    ],
)
def test_errors_and_latency_unrelated_to_load_do_not_limit_throughput_for_long(receiver):
    assert share(receiver, 120, 240) >= 0.7


def test_throughput_recovers_soon_after_an_unlimited_receiver_restarts():
    assert share(lambda: Unlimited(0.5, failing=lambda now_s: float(10 <= now_s < 12)), 20, 30) >= 0.9


def test_all_slots_are_available_initially_and_after_the_learned_limit_expires():
    assert FlowControl(64).free(0) == 64
    [flow] = Simulation(RateLimited(20, burst=20)).run(0, 20).flows
    assert 10 < flow.learned(20).per_s < 40
    assert (flow.learned(20 + LIMIT_TTL_S), flow.free(20 + LIMIT_TTL_S) + flow.in_flight) == (None, 64)


@pytest.mark.parametrize(("refused_here", "is_cut"), [(True, True), (False, False)])
def test_only_the_replica_that_received_a_retry_after_header_lowers_its_rate(refused_here, is_cut):
    flow = FlowControl(64)
    for outcome, now_s in (("healthy", 0), ("throttled" if refused_here else "neutral", 0), ("healthy", 1)):
        flow.finish(flow.take(now_s), outcome, now_s, 0.0, 1.0)
        flow.hold(now_s, 1.0 if outcome != "healthy" else 0.0)
    assert flow.has_adaptive_rate is is_cut


def test_adaptive_limit_never_exceeds_max_in_flight():
    assert max(each.share for each in results(lambda: ConcurrencyLimited(8, 0.1), max_in_flight=4)) <= 0.5


def test_learned_limit_is_not_reported_once_a_slow_receiver_hangs():
    flow = FlowControl(64, deadline_s=10)
    flow.finish(flow.take(0), "healthy", 9, 0.0, took_s=9)
    for request in [flow.take(9) for _ in range(3)]:
        flow.finish(request, "timeout", 19, 0.0)
    assert flow.learned(19)
    flow.finish(flow.take(20), "timeout", 30, 0.0)
    assert flow.learned(30) is None


def test_learned_limit_is_not_reported_during_an_outage():
    [flow] = Simulation(RateLimited(20, burst=20)).run(0, 20).flows
    flow.finish(flow.take(21), "healthy", 21, 0.0)
    assert flow.learned(45)
    flow.finish(flow.take(22), "no_token", 22, 0.0)
    assert flow.learned(45) is None
