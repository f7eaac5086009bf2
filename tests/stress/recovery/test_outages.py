"""Recovery from 10-minute and 3-hour outages and from poison jobs, with default settings on an accelerated clock.

tests/unit/engine/test_recoveries.py checks the exact bounds. The accelerated clock magnifies machine stalls, so `late`
allows an extra minute. It times only the first delivery, because the guarantee excludes draining a backlog.
"""

import math

import pytest

from tests.stress.recovery.fleet import Fleet
from tests.support.failure_scenarios import HANGS, RESETS, FailureScenario, Reply, burst, steady

pytestmark = pytest.mark.timed

SLACK_S, DEADLINE_S = 60, 15
DOWN = (*map(Reply, (401, 500, 502, 503, 504)), HANGS, RESETS)


def outages(length_s, every_s):
    traffic = {
        "one-job": burst(1),
        "three-entities": steady(every_s, length_s, entities=3),
        "unordered": steady(every_s, length_s),
    }
    return {
        f"{kind}-{down}": FailureScenario(jobs, down, ((0, length_s),))
        for down in DOWN
        for kind, jobs in traffic.items()
    }


def late(receivers, bound_s, report):
    """Reports each recovery, and returns the scenarios whose first delivery came later than `bound_s` plus slack."""
    found = []
    for name, each in receivers.items():
        after_s, requests = each.after_repair_s(), sum(map(len, each.requests_s))
        report(f"{name}: resumed after {after_s[0]:.0f} s, last job after {after_s[-1]:.0f} s, {requests} requests")
        if after_s[0] > bound_s(each.trouble) + DEADLINE_S * (each.trouble.down == HANGS) + SLACK_S:
            found.append(name)
    return found


def missing(receivers):
    return [name for name, each in receivers.items() if math.inf in each.after_repair_s()]


@pytest.mark.parametrize("replicas", [1, 2, 3])
async def test_delivery_resumes_within_90_s_plus_slack_after_a_10_minute_outage(replicas, report):
    receivers = await Fleet(replicas, speed=20).lived(outages(600, 40), 900)
    assert late(receivers, lambda _trouble: 90, report) == []
    assert missing(receivers) == []


async def test_delivery_resumes_within_6_minutes_plus_slack_after_a_3_hour_outage(report):
    receivers = await Fleet().lived(outages(10_800, 900), 11_400)
    assert late(receivers, lambda _trouble: 360, report) == []
    assert missing(receivers) == []


@pytest.mark.parametrize("bad", [422, 500])
async def test_delivery_resumes_within_90_s_plus_slack_despite_500_poison_jobs(bad, report):
    inserts = burst(0, 500, is_bad=True) + steady(5, 380) + burst(410, 10)
    troubles = {
        f"down-{down}": FailureScenario(inserts, Reply(down), ((400, 1_000),), Reply(bad)) for down in (500, 503)
    }
    receivers = await Fleet(speed=20).lived(troubles, 1_400)
    assert late(receivers, lambda _trouble: 90, report) == []
    assert missing(receivers) == []


async def test_jobs_that_failed_while_others_succeeded_arrive_within_90_s_of_the_fix(report):
    healthy = steady(5, 800)
    troubles = {
        f"{jobs}-jobs-{status}-{length_s}": FailureScenario(
            burst(1, jobs, is_bad=True) + healthy, bad=Reply(status), bad_until_s=length_s
        )
        for jobs, length_s in ((1, 150), (3, 600))
        for status in (422, 429, 500, 503)
    }
    receivers = await Fleet(speed=20).lived(troubles, 800)
    last_s = {name: max(each.after_repair_s()) for name, each in receivers.items()}
    for name, after_s in last_s.items():
        report(f"{name}: last job after {after_s:.0f} s")
    assert {name: after_s for name, after_s in last_s.items() if after_s > 90} == {}


async def test_poison_jobs_get_few_requests_and_delivery_resumes_after_the_fix(report):
    one_bad = burst(3, is_bad=True) + steady(2, 1_200)
    troubles = {
        "holds": FailureScenario(one_bad, bad=Reply(429, 30)),
        "three-attempts": FailureScenario(one_bad[:150], bad=Reply(503), max_attempts=3),
        "flaky": FailureScenario(
            burst(0, 5, is_bad=True) + steady(2, 1_200), bad=Reply(500), bad_until_s=900, flaky=0.1
        ),
    }
    found = await Fleet(speed=20).lived(troubles, 1_300)
    for name, each in found.items():
        report(f"{name}: a bad job had {each.max_bad_job_requests()} requests")
        report(f"{name}: {each.accepted_s.count(math.inf)} of {len(each.accepted_s)} jobs have not arrived")
    assert found["holds"].accepted_s.count(math.inf) == 1
    assert found["holds"].max_bad_job_requests() <= 6  # Five attempts are planned in that time.
    assert found["three-attempts"].max_bad_job_requests() <= 6
    assert late({"flaky": found["flaky"]}, lambda _trouble: 900 / 4 + 30, report) == []


async def test_throttling_rarely_dead_letters_jobs_limited_to_three_attempts(report):
    troubles = {
        f"full-{n}": FailureScenario(burst(0, 180), quota=1, period_s=1, tells_wait=n > 3, max_attempts=3)
        for n in range(6)
    }
    dead = [each.accepted_s.count(math.inf) for each in (await Fleet(speed=5).lived(troubles, 450)).values()]
    report(f"of 180 jobs for each receiver, these have not arrived: {dead}")
    assert max(dead) <= 2
