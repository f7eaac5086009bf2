"""The lines for the places at a server."""

import random

import pytest

from relay.multidb.server_limits import MAX_STARVATION_S, Permits, WakeReason


class Line:
    """Places that the test holds while others line up."""

    def __init__(self, rng=None, holders=("test",)):
        self.admitted = list(holders)
        self.permits = Permits(len(holders), self.admitted.append, rng and rng.shuffle)
        assert all(self.permits.request(name, WakeReason.DUE, 0) for name in holders)

    def join(self, names, need=WakeReason.DUE, now_s=0):
        assert not any(self.permits.request(name, need, now_s) for name in names)

    def serve(self, count, now_s=0):
        """Lets so many leave in turn, and returns those who got the place."""
        for _ in range(count):
            self.permits.release(self.admitted[-1], now_s)
        return "".join(self.admitted[-count:])


def test_those_with_a_wake_request_and_others_alternate():
    line = Line()
    line.join("abc")
    line.join("XY", WakeReason.REQUESTED)

    assert line.serve(5) == "XaYbc"


def test_the_third_line_waits_for_the_others_but_not_for_ever():
    line = Line()
    line.join("st", WakeReason.BACKGROUND)
    line.join("abcd")

    assert (line.serve(2), line.serve(4, now_s=MAX_STARVATION_S)) == ("ab", "scdt")


def test_the_third_line_wants_a_place_but_does_not_press():
    line = Line()
    line.join("s", WakeReason.BACKGROUND)

    assert (line.permits.has_waiters(0), line.permits.has_urgent_waiters(0)) == (True, False)


def test_replicas_take_the_same_line_in_different_orders():
    orders = []
    for seed in (1, 2):
        line = Line(random.Random(seed))
        line.join("abcdefgh")
        orders.append(line.serve(8))

    assert orders[0] != orders[1]
    assert sorted(orders[0]) == sorted(orders[1]) == list("abcdefgh")


def test_none_that_comes_during_a_round_overtakes_those_of_the_round():
    line = Line(random.Random(1))
    line.join("abcdefghijklmnopqrst")
    line.serve(1)
    line.join("Z")

    assert line.serve(20)[-1] == "Z"


def test_one_that_waits_changes_lines_only_for_a_more_urgent_need():
    line = Line()
    line.join("abc")
    line.join("c", WakeReason.REQUESTED)
    line.join("a", WakeReason.BACKGROUND)

    assert line.serve(3) == "cab"


def test_one_that_leaves_the_line_gets_no_place_and_frees_none():
    line = Line()
    line.join("ab")
    line.permits.release("a", 0)

    assert (line.admitted[1:], line.serve(1)) == ([], "b")


def test_only_one_holder_has_to_leave_for_each_that_waits():
    line = Line()
    assert not line.permits.has_waiters(0)
    line.join("a")
    assert line.permits.has_waiters(0)
    line.permits.mark_leaving("test", 0)

    assert not line.permits.has_waiters(0)
    assert line.serve(1) == "a"


def test_the_line_does_not_count_on_a_holder_that_is_slow_to_leave():
    line = Line()
    line.join("a")
    line.permits.mark_leaving("test", 0)

    assert line.permits.has_waiters(5)


@pytest.mark.parametrize(
    ("stalled_s", "respite_s", "over"),
    [(0.5, 0, []), (1, 0, ["first"]), (2, 0, ["first", "second"]), (60, 60, []), (61, 60, ["first"])],
)
def test_turns_end_one_after_another_while_the_line_stands_still(stalled_s, respite_s, over):
    names = ("first", "second")
    line = Line(holders=names)
    line.join("a", now_s=10)

    assert [name for name in names if line.permits.should_preempt(name, 10 + stalled_s, extension_s=respite_s)] == over
