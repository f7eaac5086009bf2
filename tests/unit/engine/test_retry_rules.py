"""Early tries, their retry budget, and the recovery scan that expedites retries. The tests control the clock."""

import math
from dataclasses import replace

import pytest

from relay.endpoints.outcome import aggregate_outcomes
from relay.engine.retries.early_tries import add_early_try, new_retry_budget
from relay.engine.retries.recovery import RecoveryScan, RetryCursor
from relay.model.delivery import RetryState
from relay.model.destination import EndpointContext, RetryPolicy
from tests.unit.engine.attempts import SHOP, attempt, job

NEVER = -math.inf


def early_try(failing_s, now_s=0.0, planned_in_s=86_400.0, **observed):
    return job(
        attempts=5,
        retry_state=RetryState(now_s + planned_in_s, is_early=True, since_s=now_s - failing_s, kind="server_error"),
        **observed,
    )


def early_in_s(of, status, destination=SHOP, *, budgets=None, now_s=0.0, delivered_s=NEVER, retry_after_s=None):
    failed = attempt(of, status, destination, retry_after_s=retry_after_s).settlement
    found = add_early_try(
        failed, destination, budgets or [new_retry_budget()], now_s, delivered_s=delivered_s, is_recovering=False
    )
    return found.retry.early_in_s


@pytest.mark.parametrize(("failing_s", "wait_s"), [(5, 10), (90, 30), (700, 55), (900, 300), (9_000, 3_000)])
def test_early_try_delay_is_a_third_of_the_failure_duration_within_limits(failing_s, wait_s):
    assert early_in_s(early_try(failing_s), 500, delivered_s=-1.0) == wait_s


@pytest.mark.parametrize("status", [301, 400, 401, 403, 404, 408, 409, 422, 429, 500, 502, 503, 504, "hangs", "resets"])
def test_early_try_delay_is_capped_at_5_min_in_an_outage_except_for_job_specific_errors(status):
    assert early_in_s(early_try(9_000), status) == (3_000 if status in {400, 409, 422} else 300)


def test_early_try_is_scheduled_only_before_the_next_regular_retry():
    assert [early_in_s(early_try(90, planned_in_s=each), 500) for each in (30, 31)] == [None, 30]


@pytest.mark.parametrize(
    "destination", [replace(SHOP, retry=RetryPolicy(early=False)), replace(SHOP, permanent_statuses=frozenset({404}))]
)
def test_no_early_try_is_scheduled_if_disabled_or_after_a_permanent_status(destination):
    assert early_in_s(early_try(90), 404, destination) is None


@pytest.mark.parametrize(("status", "at_first"), [(500, 30), (422, 15)])
def test_retry_budget_allows_30_early_tries_per_minute_after_a_burst(status, at_first):
    budgets, times_s = [new_retry_budget()], [number / 5 for number in range(3_001)]
    tries = [early_in_s(early_try(90, now_s), status, budgets=budgets, now_s=now_s) for now_s in times_s]
    assert sum(each is not None for each in tries) == at_first + 30 * 10


def test_no_early_try_is_scheduled_if_a_retry_after_header_could_delay_the_regular_retry():
    tries = [early_in_s(early_try(90, planned_in_s=each), 503, retry_after_s=100) for each in (200, 201)]
    assert tries == [None, 100]


def test_all_endpoints_share_an_additional_budget_of_300_early_tries():
    shared = new_retry_budget(all_endpoints=True)
    assert (
        sum(early_in_s(early_try(90), 500, budgets=[new_retry_budget(), shared]) is not None for _ in range(400)) == 300
    )


@pytest.mark.parametrize(
    ("retry_after_s", "delivered_s", "tries"), [(1, -1.0, 3), (4, -1.0, 0), (1, -60.0, 0), (4, NEVER, 30)]
)
def test_retry_after_header_costs_extra_retry_budget_if_other_jobs_are_being_delivered(
    retry_after_s, delivered_s, tries
):
    how = {"budgets": [new_retry_budget()], "delivered_s": delivered_s, "retry_after_s": retry_after_s}
    assert sum(early_in_s(early_try(90), 429, **how) is not None for _ in range(40)) == tries


@pytest.mark.parametrize(
    ("probe", "retry_after_s", "signal"),
    [(False, None, "neutral"), (True, None, "unavailable"), (False, 5, "unavailable")],
)
def test_failed_early_try_affects_flow_control_only_as_a_probe_or_with_a_retry_after_header(
    probe, retry_after_s, signal
):
    assert attempt(early_try(90, probe=probe), 503, retry_after_s=retry_after_s).signal == signal


def test_early_tries_do_not_change_an_endpoints_failure_count_or_retry_time():
    endpoint = replace(SHOP, endpoint_context=EndpointContext("acme", 1))
    due = job(attempts=5, retry_state=RetryState(0.0, since_s=-400.0, kind="server_error"))
    failed = attempt(due, 500, endpoint).settlement
    planned = add_early_try(failed, endpoint, [new_retry_budget()], 0.0, delivered_s=NEVER, is_recovering=False)
    tried = attempt(early_try(455), 500, endpoint).settlement

    assert planned.retry.early_in_s == 55
    assert [(each.failures, each.retry_s) for each in aggregate_outcomes([planned, tried])] == [(1, 1_280)]


def after_one_page(*, is_full=False):
    recovery = RecoveryScan()
    recovery.on_recovered("unavailable", 100.0)
    assert (recovery.begin_page(0.0), recovery.max_ages_s) == (RetryCursor(), {"unavailable": 400})
    recovery.end_page(RetryCursor(1, None, 7) if is_full else None, is_full=is_full)
    return recovery


@pytest.mark.parametrize(("failing_s", "next_s"), [(200, 15), (201, NEVER)])
def test_next_recovery_scan_waits_15_s_unless_it_covers_failures_more_than_twice_as_old(failing_s, next_s):
    recovery = after_one_page()
    assert recovery.next_page_s == math.inf
    recovery.on_recovered("unavailable", failing_s)
    assert recovery.next_page_s == next_s


def test_recovery_scan_continues_after_a_full_page_only_when_a_job_is_delivered():
    recovery = after_one_page(is_full=True)
    assert recovery.next_page_s == math.inf
    recovery.on_recovered("unavailable", 100.0)
    assert (recovery.next_page_s, recovery.begin_page(1.0).id) == (NEVER, 7)
