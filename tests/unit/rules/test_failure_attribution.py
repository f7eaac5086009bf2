"""Whose failures open which breaker, and who gets the probes."""

from relay.rules.databases.failure_attribution import Blame
from relay.rules.databases.waitlist import LAPSE_S, Waitlist
from relay.rules.flow.flow_control import FAILURES_TO_OPEN, FlowControl


class Destination:
    def __init__(self):
        self.flow, self.blame = FlowControl(8), Blame()
        self.waitlist = Waitlist(self.flow, self.blame)

    def attempt(self, database, outcome, now_s, *, by_job=True):
        closed = self.flow.state(now_s) == "closed"
        self.flow.take(now_s)
        signal = self.blame.judge(database, outcome, now_s, 0.0, by_job=by_job and outcome == "failure", closed=closed)
        self.flow.finish(signal, now_s, 0.0)


def opened_by(*databases):
    destination = Destination()
    for number in range(FAILURES_TO_OPEN):
        destination.attempt(databases[number % len(databases)], "failure", 0)
    assert destination.flow.state(0) == "open"
    return destination


def test_a_probe_goes_to_a_database_that_has_not_failed():
    destination = opened_by("bad")
    for name in ("bad", "good"):
        destination.waitlist.join(name)

    assert (destination.waitlist.call(0.5, []), destination.waitlist.call(1, [])) == ([], ["good"])


def test_a_database_that_has_failed_leaves_the_probe_to_one_that_is_awake():
    destination = opened_by("bad")
    assert not destination.waitlist.bars("bad", 1, ["bad"])
    assert destination.waitlist.bars("bad", 1, ["bad", "good"])
    destination.waitlist.join("bad")

    assert (destination.waitlist.call(1, ["good"]), destination.waitlist.call(1, [])) == ([], ["bad"])


def test_a_probe_for_which_a_database_was_called_is_no_reason_for_another_to_wake():
    destination = opened_by("a")
    assert not destination.waitlist.has_probe_for_other("b", 1)
    destination.waitlist.join("a")
    destination.waitlist.call(1, [])

    assert destination.waitlist.has_probe_for_other("b", 1)


def test_the_next_database_is_called_if_the_first_does_not_come():
    destination = opened_by("a", "b")
    for name in "ab":
        destination.waitlist.join(name)

    assert [destination.waitlist.call(now_s, []) for now_s in (1, 2, 1 + LAPSE_S)] == [["a"], [], ["b"]]


def test_a_database_that_goes_on_failing_beside_a_healthy_one_opens_only_its_own_breaker():
    destination = opened_by("bad")
    destination.attempt("good", "success", 1)
    now_s, waits_s = 1.0, []
    for _ in range(2 * FAILURES_TO_OPEN):
        destination.attempt("bad", "failure", now_s)
        waits_s.append(destination.blame.wait_s("bad", now_s))
        now_s += waits_s[-1]

    assert waits_s[:8] == [1, 2, 4, 8, 16, 32, 60, 60]
    assert destination.flow.state(now_s) == "closed"


def test_a_success_ends_the_suspicion():
    destination = opened_by("bad")
    destination.attempt("good", "success", 1)
    destination.attempt("bad", "failure", 1)
    destination.attempt("bad", "success", 2)

    assert (destination.blame.failed, destination.blame.suspects, destination.blame.breakers) == (set(), set(), {})


def test_a_failure_that_no_job_can_cause_always_counts_for_the_destination():
    destination = opened_by("bad")
    destination.attempt("good", "success", 1)
    for _ in range(FAILURES_TO_OPEN):
        destination.attempt("bad", "failure", 1, by_job=False)

    assert destination.flow.state(1) == "open"


def test_a_receiver_that_is_down_again_after_one_success_opens_the_breaker_for_all():
    names = [f"db{number}" for number in range(FAILURES_TO_OPEN)]
    destination = opened_by(*names)
    destination.attempt("good", "success", 1)
    for name in names:
        destination.attempt(name, "failure", 1)

    assert destination.flow.state(1) == "open"
