"""Limits on the recovery time after an outage, and on the number of requests that poison jobs cause.

The tests use default settings and the simulated clock of recovery_simulation.py.
"""

import math
import random
from statistics import fmean

import pytest

from tests.support.failure_scenarios import (
    COMPARISON_END_S,
    HANGS,
    REPLIES,
    RESETS,
    FailureScenario,
    Reply,
    burst,
    comparison_scenarios,
    is_clearly_later,
    steady,
)
from tests.unit.engine.recovery_simulation import simulate_recovery

pytestmark = pytest.mark.slow

DOWN = (*map(Reply, (401, 500, 502, 503, 504, 529)), HANGS, RESETS)
FLEETS = (1, 2, 3)
LIFE_S = 42 * 3_600


def some(cases, *of_gate):
    """Marks every case except those in `of_gate` as `long`, so that it runs only in the nightly build."""
    return [pytest.param(each, id=str(each), marks=() if str(each) in of_gate else pytest.mark.long) for each in cases]


def resumes_within(bound_s, trouble, replicas):
    bound_s += 15 * (trouble.down == HANGS)
    return simulate_recovery(trouble, trouble.repaired_s + bound_s, replicas=replicas).after_repair_s()[0] <= bound_s


@pytest.mark.parametrize("reply", REPLIES, ids=str)
@pytest.mark.parametrize("length_s", [150, 600, 2_400])
def test_all_jobs_are_delivered_soon_after_an_outage_or_a_failure_of_only_three_jobs_ends(reply, length_s):
    """A hanging receiver adds the 15 s deadline to the time limit.

    The three-job failure is skipped for responses with Retry-After, which would suspend the other jobs too.
    """
    down = FailureScenario(burst(0, 3) + steady(60, length_s), reply, ((0, length_s),))
    some = FailureScenario(burst(0, 3, is_bad=True) + steady(10, 2 * length_s), bad=reply, bad_until_s=length_s)
    for trouble in (down,) if reply.retry_after_s else (down, some):
        is_outage = trouble is down and reply.status != 422
        bound_s = 15 * (reply == HANGS) + (90 if length_s <= 600 else 360 if is_outage else length_s / 3)
        for replicas in FLEETS:
            after_s = simulate_recovery(trouble, 2 * length_s, replicas=replicas).after_repair_s()
            assert after_s[-1] <= bound_s, (replicas, trouble is down)


@pytest.mark.parametrize("later", [404, 502])
def test_all_jobs_are_delivered_within_90_s_of_an_outage_whose_status_code_changed(later):
    trouble = FailureScenario(
        burst(0, 300) + steady(5, 400), Reply(401), ((0, 150), (150, 220)), down_later=Reply(later)
    )
    assert simulate_recovery(trouble, 500, replicas=2).after_repair_s()[-1] <= 90


def test_jobs_rejected_with_400_are_delivered_within_90_s_of_a_receiver_deployment():
    trouble = FailureScenario(burst(0, 300), Reply(400), ((0, 525), (525, 585)), down_later=Reply(502))
    assert simulate_recovery(trouble, 900).after_repair_s()[-1] <= 90


@pytest.mark.parametrize("down", DOWN, ids=str)
def test_delivery_resumes_within_90_s_after_an_outage_of_up_to_10_minutes(down):
    rng = random.Random(str(down))
    for replicas in FLEETS:
        for length_s in (600, rng.uniform(10, 600)):
            for jobs in (burst(0), steady(10, 600, entities=3), steady(30, 600)):
                assert resumes_within(90, FailureScenario(jobs, down, ((0, length_s),)), replicas), (replicas, length_s)


@pytest.mark.parametrize("down", DOWN, ids=str)
def test_single_job_is_retried_within_90_s_after_a_short_outage_or_360_s_after_a_long_one(down):
    for replicas in FLEETS:
        [tries_s] = simulate_recovery(
            FailureScenario(burst(0), down, ((0, math.inf),)), 6 * 3_600, replicas=replicas
        ).requests_s
        for repaired_s, resumed_s in zip(tries_s, [*tries_s[1:], 6 * 3_600], strict=True):
            assert resumed_s - repaired_s <= (90 if repaired_s <= 600 else 360), (replicas, repaired_s)


@pytest.mark.parametrize("replicas", some(FLEETS, "1"))
@pytest.mark.parametrize("bad", some((422, 500, 503), "500"))
@pytest.mark.parametrize("down", some(DOWN, "500"))
def test_delivery_resumes_within_150_s_of_an_outage_despite_500_poison_jobs(down, bad, replicas):
    jobs = burst(0, 500, is_bad=True) + steady(5, 400) + burst(410, 10)
    assert resumes_within(150, FailureScenario(jobs, down, ((400, 1_000),), Reply(bad)), replicas)


@pytest.mark.parametrize("down", [Reply(500), Reply(503)], ids=str)
def test_delivery_resumes_within_90_s_when_a_long_outage_recurs_briefly(down):
    first_s = min(simulate_recovery(FailureScenario(burst(0, 3), down, ((0, 7_200),)), 12_000).accepted_s)
    assert resumes_within(90, FailureScenario(burst(0, 3), down, ((0, 7_200), (first_s + 0.01, first_s + 600))), 1)


@pytest.mark.parametrize("every_s", some((60, 900), "900"))
@pytest.mark.parametrize("bad", some(REPLIES, "422", "500", "503"))
def test_poison_job_gets_at_most_50_requests_in_total(bad, every_s):
    trouble = FailureScenario(burst(3, is_bad=True) + steady(every_s, LIFE_S), bad=bad)
    assert all(12 <= simulate_recovery(trouble, LIFE_S, replicas=each).max_bad_job_requests() <= 50 for each in FLEETS)


@pytest.mark.parametrize("bad", REPLIES, ids=str)
@pytest.mark.parametrize("jobs", [1, 6])
def test_poison_job_with_three_attempts_gets_at_most_six_requests(bad, jobs):
    trouble = FailureScenario(burst(3, jobs, is_bad=True) + steady(4, 200), bad=bad, max_attempts=3)
    assert all(3 <= simulate_recovery(trouble, 600, replicas=each).max_bad_job_requests() <= 6 for each in FLEETS)


def test_poison_jobs_at_a_flaky_receiver_are_retried_soon_after_the_fix():
    trouble = FailureScenario(burst(0, 5, is_bad=True) + steady(3, 1_300), bad=Reply(422), bad_until_s=900, flaky=0.1)
    assert resumes_within(900 / 4 + 60, trouble, 2)


@pytest.mark.parametrize("replicas", some(FLEETS, "2"))
@pytest.mark.parametrize("tells_wait", [False, True])
def test_throttling_by_the_receiver_does_not_exhaust_a_jobs_three_attempts(tells_wait, replicas):
    trouble = FailureScenario(burst(0, 180), quota=1, period_s=1, tells_wait=tells_wait, max_attempts=3)
    assert math.inf not in simulate_recovery(trouble, 900, replicas=replicas).accepted_s


@pytest.mark.parametrize("every_s", some((5, 30), "30"))
@pytest.mark.parametrize("name", some(comparison_scenarios(0, 30), "one-429-after-30", "account-429-after-1", "quota"))
def test_early_tries_do_not_significantly_delay_healthy_jobs(name, every_s):
    def wait_s(seed, early):
        trouble = comparison_scenarios(seed, every_s)[name]
        return simulate_recovery(trouble, COMPARISON_END_S, replicas=1 + seed % 3, early=early, seed=seed).mean_wait_s(
            COMPARISON_END_S
        )

    with_s, without_s = (fmean(wait_s(seed, early) for seed in range(6)) for early in (True, False))
    if name.startswith("returns"):
        # Early tries fail during the first outage, so the breaker may be open during the short gap before the second.
        assert with_s <= 1.4 * without_s + 2
    else:
        # At a quiet destination, a blocked account looks like an outage, and each expedited retry gets a Retry-After.
        slack_s = 2.4 if (name, every_s) == ("account-503-after-1", 30) else 2
        assert not is_clearly_later(with_s, without_s, slack_s=slack_s)
