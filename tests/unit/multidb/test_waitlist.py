"""Which of the databases that a destination holds back it wakes next."""

import pytest

from relay.engine.flow.breaker import FAILURES_TO_OPEN
from relay.engine.flow.flow_control import FlowControl
from relay.multidb.waitlist import WAKE_TIMEOUT_S, Waitlist


def after(*outcomes, waiting="ab", retries=False):
    """The waitlist of a destination whose attempts have ended so at 0 s."""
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


def test_a_probe_for_which_a_database_was_called_is_no_reason_for_another_to_wake():
    assert not after(*DOWN, waiting="").has_probe_for_other("b", 1, retry=False)
    assert after(*DOWN, waiting="a").has_probe_for_other("b", 1, retry=False)


def test_the_next_database_is_called_if_the_first_does_not_come():
    waitlist = after(*DOWN)
    assert [call(waitlist, now_s) for now_s in (0.5, 1, 2, 1 + WAKE_TIMEOUT_S)] == [[], ["a"], [], ["b"]]


@pytest.mark.parametrize(("retries", "called"), [(False, ["a"]), (True, [])])
def test_sifting_calls_a_database_for_first_attempts_without_a_probe(retries, called):
    assert call(after(*ERRING, retries=retries), 0.5) == called


def test_a_database_that_may_not_send_is_passed():
    assert after().select_to_wake(0, has_competitors=False, may_send=lambda name: name != "a") == ["b"]


@pytest.mark.parametrize(
    ("outcomes", "retries", "stays"),
    [(DOWN, False, False), (["healthy", *DOWN], False, True), (ERRING, False, True), (ERRING, True, False)],
    ids=["down", "full", "bad jobs before untried ones", "only bad jobs"],
)
def test_a_run_waits_for_a_breaker_only_if_jobs_can_still_be_delivered(outcomes, retries, stays):
    assert after(*outcomes, retries=retries).expects_wake(0.5) is stays
