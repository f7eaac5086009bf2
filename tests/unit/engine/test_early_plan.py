"""When a destination gets early tries, and what a refusal costs, on a clock that the test moves."""

import itertools
import math
import random
from dataclasses import replace

import pytest

from relay.engine.early.history import History
from relay.engine.early.plan import Page, Plan
from relay.engine.early.recent import Recent
from relay.model.delivery import NO_OTHERS, EarlyTry, Others, Way
from relay.model.destination import Httpx, RetryPolicy
from tests.unit.engine.attempts import SHOP, attempt, job

RETRY = SHOP.retry
FULL = Others(overcame=frozenset({Way(429), Way(503)}))
TIMED = EarlyTry(is_timed=True, way=Way(503))


def waits(number, *, uncharged=0, rank=0.5, first_s=-100.0, last_s=-100.0, **others):
    return History(number, 3, uncharged, rank, Way(503), first_s, last_s, **{"may_be_outage": True, **others})


def timed(plan, now_s, *jobs):
    return [[each.id for each in choice] for choice in plan.timed_tries(now_s, jobs)]


def recover(waiting, answer, seed=1):
    """Follows the evidence of one retry that succeeds. Removes the delivered jobs, and returns each tried one."""
    plan, rng, tried, now_s = Plan(0.0), random.Random(seed), [], 0.0
    plan.on_delivered(now_s, job(attempts=2), RETRY)
    while (now_s := max(now_s, plan.credit_s)) < math.inf:
        if not (taken := plan.take(now_s, 48)):
            plan.begin_page(now_s)
            plan.on_page(now_s, Page([waits(each, rank=rng.random()) for each in waiting], None))
        plan.spend(len(taken))
        for each in taken:
            early = job(each.id, attempts=4, uncharged=tried.count(each.id), early=each.early)
            tried.append(each.id)
            if (status := answer(each.id)) == 204:
                waiting.remove(each.id)
                plan.on_delivered(now_s, early, RETRY)
            else:
                plan.on_undelivered(now_s, attempt(early, status, others=FULL).settlement, wait_s=0.0)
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
    plan.on_undelivered(0.0, attempt(job(), 500).settlement, wait_s=0.0)
    assert plan.on_delivered(after_s, job(2), RETRY) is is_evidence


@pytest.mark.parametrize("status", [404, 500])
def test_a_bad_job_makes_no_evidence_by_its_early_try(status):
    plan = Plan(0.0)
    plan.on_undelivered(0.0, attempt(job(attempts=3, early=EarlyTry(is_suspect=True)), status).settlement, wait_s=0.0)
    assert not plan.on_delivered(20.0, job(2), RETRY)


def test_an_unanswered_try_that_leaves_the_breaker_open_ends_the_recovery():
    plan = Plan(0.0)
    plan.on_delivered(0.0, job(attempts=2), RETRY)
    plan.on_undelivered(1.0, attempt(job(attempts=3, early=EarlyTry()), 502).settlement, wait_s=1.0)
    assert plan.credit_s == math.inf


def test_timed_tries_come_each_minute_then_each_tenth_of_the_outage_and_at_least_every_five_minutes():
    plan, intervals_s, now_s = Plan(0.0), {}, 0.0
    while now_s < 10_000:
        assert timed(plan, now_s, waits(1)) == [[1]]
        intervals_s[now_s], now_s = plan.timed_s - now_s, plan.timed_s
    assert intervals_s == pytest.approx({at_s: min(max(60, at_s / 10), 300) for at_s in intervals_s})


@pytest.mark.parametrize("status", [301, 400, 401, 403, 404, 408, 409, 422, 429, 500, 502, 503, 504, "hangs", "resets"])
def test_every_failure_but_a_limit_or_a_verdict_plans_a_timed_try(status):
    plan = Plan(0.0)
    plan.on_undelivered(0.0, attempt(job(), status).settlement, wait_s=0.0)
    assert (plan.timed_s < math.inf) is (status not in {400, 409, 422, 429})


def test_a_delivery_ends_the_timed_tries():
    plan = Plan(0.0, inherited=True)
    plan.on_delivered(1.0, job(), RETRY)
    assert plan.timed_s == math.inf


def test_a_timed_try_takes_the_job_that_has_had_the_fewest():
    resting, rejected = waits(3, last_s=0.0), waits(4, may_be_outage=False)
    assert timed(Plan(0.0), 1.0, waits(1, uncharged=6), resting, rejected, waits(2, uncharged=1)) == [[2, 1]]


def test_suspects_get_a_timed_try_after_that_of_the_others():
    assert timed(Plan(0.0), 0.0, waits(1, is_suspect=True), waits(2, uncharged=6)) == [[2], [1]]


@pytest.mark.parametrize(("ended_s", "ready_s"), [(100, 900), (1_000, 0)])
def test_a_delivery_ends_the_rests_that_are_no_longer_than_its_failure(ended_s, ready_s):
    plan = Plan(0.0)
    plan.on_delivered(0.0, job(attempts=2, early=EarlyTry(first_s=-ended_s)), RETRY)
    plan.begin_page(0.0)
    plan.on_page(0.0, Page([waits(1, first_s=-4_100.0, is_bad=True, is_suspect=True)], None))
    assert plan.credit_s == ready_s


@pytest.mark.parametrize(("resumed_s", "tries"), [(-50.0, 1), (-200.0, 0)])
def test_a_resume_causes_a_try_unless_a_job_has_failed_since(resumed_s, tries):
    plan = Plan(0.0)
    plan.resumed_s = resumed_s
    assert len(plan.resumed_tries(0.0, [waits(1, is_barred=True)])) == tries


@pytest.mark.parametrize("early", [TIMED, EarlyTry(is_suspect=True)])
def test_an_expected_failure_moves_flow_control_only_by_its_retry_after(early):
    signals = [attempt(job(attempts=3, early=early), 503, retry_after_s=each).signal for each in (None, 5)]
    assert signals == ["neutral", "unavailable"]


def after(*outcomes):
    """What job 1 finds after these outcomes of (job, attempt, status, Retry-After), which take 5 s each."""
    recent, delivered_s = Recent(), -math.inf
    for now_s, (number, attempts, status, wait_s) in zip(itertools.count(0, 5), outcomes):
        recent.record(attempt(job(number, attempts=attempts), status, retry_after_s=wait_s).settlement, now_s)
        delivered_s = now_s if status == 204 else delivered_s
    return recent.others(job(), 5 * len(outcomes), delivered_s=delivered_s, any_delivered_s=delivered_s)


@pytest.mark.parametrize(("earlier", "is_free"), [(429, True), (503, False), (500, False)])
def test_a_refusal_is_free_if_a_job_was_delivered_after_the_same_one(earlier, is_free):
    others = after((1, 1, 429, None), (2, 1, earlier, None), (2, 2, 204, None))
    assert attempt(job(attempts=2), 429, others=others).settlement.refused is is_free


def test_each_free_refusal_with_a_retry_after_needs_a_delivery_since_the_last():
    own, proof = (1, 1, 429, 30), [(2, 1, 429, 30), (2, 2, 204, None)]
    ended = [attempt(job(attempts=2), 429, retry_after_s=30, others=after(*e)) for e in ([own, *proof], [*proof, own])]
    assert [each.settlement.refused for each in ended] == [True, False]


def test_the_deliveries_of_another_database_count_only_against_a_job_that_stops_it_too():
    recent, own_flow = Recent(), replace(SHOP, auth=Httpx())
    recent.record(attempt(job(), "token").settlement, 0.0)
    others = recent.others(job(), 20.0, delivered_s=-math.inf, any_delivered_s=15.0)
    failures = [attempt(job(), 503, retry_after_s=each, others=others).settlement.failure for each in (None, 60)]
    assert [each.delivered_ago_s for each in failures] == [None, 5.0]
    assert attempt(job(), "token", own_flow, others=others).settlement.charged


@pytest.mark.parametrize(("failed_for_s", "tries"), [(10, 0), (100, 1)])
def test_a_barred_job_is_tried_once_another_has_come_through_a_long_failure(failed_for_s, tries):
    plan = Plan(0.0)
    plan.on_delivered(0.0, job(attempts=2, early=EarlyTry(first_s=-failed_for_s)), RETRY)
    plan.begin_page(0.0)
    plan.on_page(0.0, Page([waits(1, is_bad=True, is_suspect=True, is_barred=True)], None))
    assert len(plan.take(0.0, 4)) == tries


@pytest.mark.parametrize("is_between", [True, False])
def test_a_flow_that_fails_a_job_before_and_after_a_delivery_charges_that_job(is_between):
    outcomes = [(1, 1, "token", None), (2, 1, 204, None)]
    others = after(*(outcomes if is_between else reversed(outcomes)))
    ended = attempt(job(), "token", replace(SHOP, auth=Httpx()), others=others)
    assert (ended.settlement.charged, ended.signal) == ((True, "neutral") if is_between else (False, "outage"))
    assert not attempt(job(), "token", others=others).settlement.charged


def test_a_bad_job_does_not_move_the_breaker_by_its_early_try():
    assert [attempt(job(attempts=3, early=EarlyTry()), each).signal for each in (500, 503)] == [
        "neutral",
        "unavailable",
    ]


@pytest.mark.parametrize("status", [429, 503])
def test_a_refusal_of_a_full_receiver_costs_no_attempt_and_only_the_first_delay(status):
    settlement = attempt(job(attempts=12, uncharged=24), status, others=FULL).settlement
    assert (settlement.status, settlement.charged, settlement.delay_s) == ("pending", False, 5.0)


@pytest.mark.parametrize(
    ("of", "destination", "others"),
    [
        (job(attempts=2), SHOP, NO_OTHERS),
        (job(attempts=2, uncharged=25), SHOP, FULL),
        (job(), SHOP, FULL),
        (job(attempts=2, max_attempts=1), SHOP, FULL),
        (job(attempts=2), replace(SHOP, permanent_statuses=frozenset({429})), FULL),
        (job(attempts=2), replace(SHOP, retry=RetryPolicy(early=False)), FULL),
    ],
    ids=["not full", "the 26th", "first attempt", "one attempt", "permanent", "turned off"],
)
def test_these_refusals_are_charged(of, destination, others):
    assert attempt(of, 429, destination, others=others).settlement.charged


@pytest.mark.parametrize(("status", "next_s"), [(503, 120), (504, 120), (500, 70)])
def test_the_next_timed_try_follows_soon_if_the_receiver_has_rejected_the_job(status, next_s):
    plan = Plan(0.0)
    plan.on_undelivered(0.0, attempt(job(), 503).settlement, wait_s=0.0)
    plan.postpone_timed_try(60.0)
    plan.on_undelivered(60.0, attempt(job(attempts=2, early=TIMED), status).settlement, wait_s=0.0)
    assert plan.timed_s == next_s
