"""Which refusals and missing tokens use no attempt, on a clock that the test moves."""

import itertools
import math
from dataclasses import replace

import pytest

from relay.engine.retries.recent import OutcomeTracker
from relay.model.delivery import NO_RECENT_RESULTS, FailureMode, RecentResults
from relay.model.destination import HttpxAuth, RetryPolicy
from tests.unit.engine.attempts import SHOP, attempt, job

FULL = RecentResults(recovered_from=frozenset({FailureMode(429), FailureMode(503)}))


def after(*outcomes):
    """What job 1 finds after these outcomes of (job, attempt, status, Retry-After), which take 5 s each."""
    recent, delivered_s = OutcomeTracker(), -math.inf
    for now_s, (number, attempts, status, wait_s) in zip(itertools.count(0, 5), outcomes):
        recent.record(attempt(job(number, attempts=attempts), status, retry_after_s=wait_s).settlement, now_s)
        delivered_s = now_s if status == 204 else delivered_s
    return recent.recent_results(job(), 5 * len(outcomes), delivered_s)


@pytest.mark.parametrize(("earlier", "is_free"), [(429, True), (503, False), (500, False)])
def test_a_refusal_is_free_if_a_job_was_delivered_after_the_same_one(earlier, is_free):
    observed = after((1, 1, 429, None), (2, 1, earlier, None), (2, 2, 204, None))
    assert attempt(job(attempts=2), 429, observed=observed).settlement.throttled is is_free


def test_each_free_refusal_with_a_retry_after_needs_a_delivery_since_the_last():
    own, proof = (1, 1, 429, 30), [(2, 1, 429, 30), (2, 2, 204, None)]
    ended = [
        attempt(job(attempts=2), 429, retry_after_s=30, observed=after(*e)) for e in ([own, *proof], [*proof, own])
    ]
    assert [each.settlement.throttled for each in ended] == [True, False]


@pytest.mark.parametrize("is_between", [True, False])
def test_a_flow_that_fails_a_job_before_and_after_a_delivery_charges_that_job(is_between):
    outcomes = [(1, 1, "token", None), (2, 1, 204, None)]
    observed = after(*(outcomes if is_between else reversed(outcomes)))
    ended = attempt(job(), "token", replace(SHOP, auth=HttpxAuth()), observed=observed)
    assert (ended.settlement.counts_as_attempt, ended.signal) == (
        (True, "neutral") if is_between else (False, "no_token")
    )
    assert not attempt(job(), "token", observed=observed).settlement.counts_as_attempt


@pytest.mark.parametrize("status", [429, 503])
def test_a_refusal_of_a_full_receiver_costs_no_attempt_and_only_the_first_delay(status):
    settlement = attempt(job(attempts=12, uncharged=24), status, observed=FULL).settlement
    assert (settlement.status, settlement.counts_as_attempt, settlement.delay_s) == ("pending", False, 5.0)


@pytest.mark.parametrize(
    ("of", "destination", "observed"),
    [
        (job(attempts=2), SHOP, NO_RECENT_RESULTS),
        (job(attempts=2, uncharged=25), SHOP, FULL),
        (job(), SHOP, FULL),
        (job(attempts=2, max_attempts=1), SHOP, FULL),
        (job(attempts=2), replace(SHOP, permanent_statuses=frozenset({429})), FULL),
        (job(attempts=2), replace(SHOP, retry=RetryPolicy(early=False)), FULL),
    ],
    ids=["not full", "the 26th", "first attempt", "one attempt", "permanent", "turned off"],
)
def test_these_refusals_are_charged(of, destination, observed):
    assert attempt(of, 429, destination, observed=observed).settlement.counts_as_attempt
