"""Which throttling responses and token failures do not count toward `max_attempts`. The tests control the clock."""

import itertools
import math
from dataclasses import replace

import pytest

from relay.engine.retries.recent import OutcomeTracker
from relay.model.delivery import NO_RECENT_RESULTS, FailureMode, RecentResults
from relay.model.destination import HttpxAuth, RetryPolicy
from tests.unit.engine.attempts import SHOP, attempt, job

FULL = RecentResults(recovered_from=frozenset({FailureMode(429), FailureMode(503)}))


def results_after(*outcomes):
    """Returns the recent results for job 1 after the given (job, attempt, status, Retry-After) outcomes, 5 s apart."""
    recent, delivered_s = OutcomeTracker(), -math.inf
    for now_s, (number, attempts, status, wait_s) in zip(itertools.count(0, 5), outcomes):
        recent.record(attempt(job(number, attempts=attempts), status, retry_after_s=wait_s).settlement, now_s)
        delivered_s = now_s if status == 204 else delivered_s
    return recent.recent_results(job(), 5 * len(outcomes), delivered_s)


@pytest.mark.parametrize(("earlier", "is_free"), [(429, True), (503, False), (500, False)])
def test_429_uses_no_attempt_only_if_another_throttled_job_was_later_delivered(earlier, is_free):
    observed = results_after((1, 1, 429, None), (2, 1, earlier, None), (2, 2, 204, None))
    assert attempt(job(attempts=2), 429, observed=observed).settlement.throttled is is_free


def test_429_with_retry_after_uses_no_attempt_only_after_a_delivery_since_the_jobs_last_429():
    own, proof = (1, 1, 429, 30), [(2, 1, 429, 30), (2, 2, 204, None)]
    ended = [
        attempt(job(attempts=2), 429, retry_after_s=30, observed=results_after(*e))
        for e in ([own, *proof], [*proof, own])
    ]
    assert [each.settlement.throttled for each in ended] == [True, False]


@pytest.mark.parametrize("is_between", [True, False])
def test_httpx_auth_failure_uses_an_attempt_only_if_another_job_succeeded_between_failures(is_between):
    outcomes = [(1, 1, "token", None), (2, 1, 204, None)]
    observed = results_after(*(outcomes if is_between else reversed(outcomes)))
    ended = attempt(job(), "token", replace(SHOP, auth=HttpxAuth()), observed=observed)
    assert (ended.settlement.counts_as_attempt, ended.signal) == (
        (True, "neutral") if is_between else (False, "no_token")
    )
    assert not attempt(job(), "token", observed=observed).settlement.counts_as_attempt


@pytest.mark.parametrize("status", [429, 503])
def test_throttling_by_a_busy_receiver_uses_no_attempt_and_gets_the_initial_retry_delay(status):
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
def test_429_counts_as_an_attempt_unless_all_conditions_for_exemption_hold(of, destination, observed):
    assert attempt(of, 429, destination, observed=observed).settlement.counts_as_attempt
