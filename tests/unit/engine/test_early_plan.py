"""When a destination gets early tries, and what a refusal costs, on a clock that the test moves."""

import math
import random
from dataclasses import replace

import pytest

from relay.engine.deliver.outcome import decide
from relay.engine.deliver.signal import ended
from relay.engine.early.outcome import of_failure
from relay.engine.early.plan import Candidate, Page, Plan, for_timed_try
from relay.model.delivery import Answer, Job
from relay.model.destination import Destination, RetryPolicy

SHOP = Destination("shop", "http://127.0.0.1:1/")


def job(number=1, *, attempts=1, uncharged=0, **others):
    return Job(number, "shop", "t", None, "key", "application/json", b"", {}, attempts, attempts + uncharged, **others)


def failed(of, status, destination=SHOP, *, delivers=False):
    answer = Answer(status, {}, b"")
    settlement = decide(of, answer, destination, duration_s=0.1, rng=0.0, now_epoch_s=0.0)
    return of_failure(
        ended(settlement, answer, destination.permanent_statuses, 0.0), destination, delivers=delivers, rng=0
    )


def recover(waiting, answer, seed=1):
    """Follows the evidence of one retry that succeeds. Removes the delivered jobs, and returns each tried one."""
    plan, rng, tried, now_s = Plan(0.0), random.Random(seed), [], 0.0
    plan.on_delivered(now_s, job(attempts=2))
    while (now_s := max(now_s, plan.credit_s)) < math.inf:
        if not (taken := plan.take(now_s, 48)):
            plan.begin_page(now_s)
            plan.on_page(Page([Candidate(now_s, rng.random(), each, 3) for each in waiting], None))
        plan.spend(len(taken))
        for each in taken:
            early = job(each.id, attempts=4, uncharged=tried.count(each.id), early=True)
            tried.append(each.id)
            if (status := answer(each.id)) == 204:
                waiting.remove(each.id)
                plan.on_delivered(now_s, early)
            else:
                plan.on_undelivered(now_s, failed(early, status, delivers=True).settlement, is_open=False)
    return tried


@pytest.mark.parametrize("seed", range(20))
def test_a_tenth_of_bad_jobs_in_front_stop_no_other_and_get_two_tries(seed):
    waiting = list(range(170))
    tried = recover(waiting, lambda number: 500 if number < 17 else 204, seed)
    assert waiting == list(range(17))
    assert len(tried) == 170 + 17


def test_evidence_that_leads_nowhere_costs_four_requests():
    assert len(recover(list(range(170)), lambda _number: 500)) == 4


def test_a_receiver_that_refuses_most_tries_still_gets_every_job():
    waiting, rng = list(range(170)), random.Random(1)
    recover(waiting, lambda _number: 429 if rng.random() < 0.7 else 204)
    assert waiting == []


def test_a_job_that_is_always_refused_uses_up_its_free_refusals():
    assert len(recover([1], lambda _number: 429)) == 26


@pytest.mark.parametrize(("after_s", "is_evidence"), [(0.1, False), (5.0, True)])
def test_a_delivery_is_evidence_after_a_time_with_only_failures(after_s, is_evidence):
    plan = Plan(0.0)
    plan.on_undelivered(0.0, failed(job(), 500).settlement, is_open=False)
    assert plan.on_delivered(after_s, job(2)) is is_evidence


@pytest.mark.parametrize("status", [404, 500])
def test_a_bad_job_makes_no_evidence_by_its_early_try(status):
    plan = Plan(0.0)
    plan.on_undelivered(0.0, failed(job(attempts=3, early=True), status).settlement, is_open=False)
    assert not plan.on_delivered(20.0, job(2))


def test_an_unanswered_try_that_leaves_the_breaker_open_ends_the_recovery():
    plan = Plan(0.0)
    plan.on_delivered(0.0, job(attempts=2))
    plan.on_undelivered(1.0, failed(job(attempts=3, early=True), 502).settlement, is_open=True)
    assert plan.credit_s == math.inf


def test_timed_tries_come_each_minute_then_each_tenth_of_the_outage_and_at_least_every_five_minutes():
    plan, intervals_s, now_s = Plan(0.0), {}, 0.0
    while now_s < 10_000:
        plan.on_undelivered(now_s, failed(job(attempts=3, early=now_s > 0), 503).settlement, is_open=False)
        intervals_s[now_s], now_s = plan.timed_s - now_s, plan.timed_s
    assert intervals_s == pytest.approx({at_s: min(max(60, at_s / 10), 300) for at_s in intervals_s})


@pytest.mark.parametrize("status", [400, 401, 403, 404, 422, 429, 500, 502, 503, 504])
def test_only_the_signs_of_an_outage_plan_a_timed_try(status):
    plan = Plan(0.0)
    plan.on_undelivered(0.0, failed(job(), status).settlement, is_open=False)
    assert (plan.timed_s < math.inf) is (status in {401, 403, 404, 502, 503})


def test_a_delivery_ends_the_timed_tries():
    plan = Plan(0.0, inherited=True)
    plan.on_delivered(1.0, job())
    assert plan.timed_s == math.inf


def test_a_timed_try_takes_the_job_that_has_had_the_fewest():
    often, seldom = Candidate(0.0, 0.1, 1, 9, 6, after_outage=True), Candidate(0.0, 0.9, 2, 4, 1, after_outage=True)
    resting, bad = seldom._replace(id=3, ready_s=5.0), seldom._replace(id=4, after_outage=False)
    assert for_timed_try([often, resting, bad, seldom], 1.0) == [seldom, often]


def test_a_bad_job_does_not_move_the_breaker_by_its_early_try():
    assert [failed(job(attempts=3, early=True), each).signal for each in (500, 503)] == ["neutral", "unavailable"]


@pytest.mark.parametrize("status", [429, 503])
def test_a_refusal_beside_deliveries_costs_no_attempt_and_only_the_first_delay(status):
    settlement = failed(job(attempts=12, uncharged=24), status, delivers=True).settlement
    assert (settlement.status, settlement.charged, settlement.delay_s) == ("pending", False, 5.0)


@pytest.mark.parametrize(
    ("of", "destination", "delivers"),
    [
        (job(attempts=2), SHOP, False),
        (job(attempts=2, uncharged=25), SHOP, True),
        (job(), SHOP, True),
        (job(attempts=2, max_attempts=1), SHOP, True),
        (job(attempts=2), replace(SHOP, permanent_statuses=frozenset({429})), True),
        (job(attempts=2), replace(SHOP, retry=RetryPolicy(early=False)), True),
    ],
    ids=["nothing is delivered", "the 26th", "first attempt", "one attempt", "permanent", "turned off"],
)
def test_these_refusals_are_charged(of, destination, delivers):
    assert failed(of, 429, destination, delivers=delivers).settlement.charged


@pytest.mark.parametrize(("status", "next_s"), [(503, 120), (504, 120), (500, 70)])
def test_the_next_timed_try_follows_soon_if_the_receiver_has_rejected_the_job(status, next_s):
    plan = Plan(0.0)
    plan.on_undelivered(0.0, failed(job(), 503).settlement, is_open=False)
    plan.postpone_timed_try(60.0)
    plan.on_undelivered(60.0, failed(job(attempts=2, early=True), status).settlement, is_open=False)
    assert plan.timed_s == next_s
