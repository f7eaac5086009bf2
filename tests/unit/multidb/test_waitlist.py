"""Which database a destination's waitlist wakes next, among those waiting for the destination's capacity."""

import pytest

from relay.engine.flow.breaker import FAILURES_TO_OPEN
from relay.engine.flow.flow_control import FlowControl
from relay.multidb.waitlist import WAKE_TIMEOUT_S, Waitlist


def waitlist_after(*outcomes, waiting="ab", retries=False):
    """Returns the waitlist of a destination whose attempts ended with the given outcomes at time 0."""
    flow = FlowControl(8)
    for outcome in outcomes:
        flow.finish(flow.take(0), outcome, 0, 0.0)
    waitlist = Waitlist(flow)
    for name in waiting:
        waitlist.join(name, retries=retries)
    return waitlist


def call(waitlist, now_s):
    return waitlist.select_to_wake(now_s, has_competitors=False, may_send=bool)


DOWN, ERRING = ["no_response"] * FAILURES_TO_OPEN, ["server_error"] * FAILURES_TO_OPEN


def test_next_probe_request_is_reserved_for_a_database_that_is_already_waiting():
    assert not waitlist_after(*DOWN, waiting="").has_probe_for_other("b", 1, retry=False)
    assert waitlist_after(*DOWN, waiting="a").has_probe_for_other("b", 1, retry=False)


def test_next_database_is_woken_if_the_first_does_not_send_within_the_timeout():
    waitlist = waitlist_after(*DOWN)
    assert [call(waitlist, now_s) for now_s in (0.5, 1, 2, 1 + WAKE_TIMEOUT_S)] == [[], ["a"], [], ["b"]]


@pytest.mark.parametrize(("retries", "called"), [(False, ["a"]), (True, [])])
def test_breaker_opened_by_server_errors_wakes_a_database_for_first_attempts_but_not_retries(retries, called):
    assert call(waitlist_after(*ERRING, retries=retries), 0.5) == called


def test_waiting_database_that_is_not_allowed_to_send_is_not_woken():
    assert waitlist_after().select_to_wake(0, has_competitors=False, may_send=lambda name: name != "a") == ["b"]


@pytest.mark.parametrize(
    ("outcomes", "retries", "stays"),
    [(DOWN, False, False), (["healthy", *DOWN], False, True), (ERRING, False, True), (ERRING, True, False)],
    ids=["down", "full", "bad jobs before untried ones", "only bad jobs"],
)
def test_open_breaker_is_expected_to_wake_a_database_only_if_jobs_can_be_delivered(outcomes, retries, stays):
    assert waitlist_after(*outcomes, retries=retries).expects_wake(0.5) is stays
