"""The queues in which databases wait for a permit to connect to their server."""

import random

import pytest

from relay.multidb.server_limits import MAX_STARVATION_S, Permits, WakeReason


class PermitQueue:
    """A `Permits` instance whose permits are all held initially, so that every new request has to wait."""

    def __init__(self, rng=None, holders=("test",)):
        self.admitted = list(holders)
        self.permits = Permits(len(holders), self.admitted.append, rng and rng.shuffle)
        assert all(self.permits.request(name, WakeReason.DUE, 0) for name in holders)

    def join(self, names, need=WakeReason.DUE, now_s=0):
        assert not any(self.permits.request(name, need, now_s) for name in names)

    def serve(self, count, now_s=0):
        """Releases the most recently granted permit `count` times, and returns the names that received it, in order."""
        for _ in range(count):
            self.permits.release(self.admitted[-1], now_s)
        return "".join(self.admitted[-count:])


def test_databases_with_wake_requests_and_databases_with_due_jobs_are_admitted_alternately():
    line = PermitQueue()
    line.join("abc")
    line.join("XY", WakeReason.REQUESTED)

    assert line.serve(5) == "XaYbc"


def test_databases_waiting_for_background_work_have_the_lowest_priority_but_do_not_starve():
    line = PermitQueue()
    line.join("st", WakeReason.BACKGROUND)
    line.join("abcd")

    assert (line.serve(2), line.serve(4, now_s=MAX_STARVATION_S)) == ("ab", "scdt")


def test_database_waiting_for_background_work_does_not_count_as_urgent():
    line = PermitQueue()
    line.join("s", WakeReason.BACKGROUND)

    assert (line.permits.has_waiters(0), line.permits.has_urgent_waiters(0)) == (True, False)


def test_replicas_admit_the_same_waiting_databases_in_different_orders():
    orders = []
    for seed in (1, 2):
        line = PermitQueue(random.Random(seed))
        line.join("abcdefgh")
        orders.append(line.serve(8))

    assert orders[0] != orders[1]
    assert sorted(orders[0]) == sorted(orders[1]) == list("abcdefgh")


def test_newly_queued_database_does_not_overtake_databases_in_the_current_round():
    line = PermitQueue(random.Random(1))
    line.join("abcdefghijklmnopqrst")
    line.serve(1)
    line.join("Z")

    assert line.serve(20)[-1] == "Z"


def test_waiting_database_changes_queues_only_for_a_more_urgent_wake_reason():
    line = PermitQueue()
    line.join("abc")
    line.join("c", WakeReason.REQUESTED)
    line.join("a", WakeReason.BACKGROUND)

    assert line.serve(3) == "cab"


def test_database_that_stops_waiting_is_not_admitted_and_frees_no_capacity():
    line = PermitQueue()
    line.join("ab")
    line.permits.release("a", 0)

    assert (line.admitted[1:], line.serve(1)) == ([], "b")


def test_database_does_not_count_as_waiting_once_another_is_about_to_release_its_permit():
    line = PermitQueue()
    assert not line.permits.has_waiters(0)
    line.join("a")
    assert line.permits.has_waiters(0)
    line.permits.mark_leaving("test", 0)

    assert not line.permits.has_waiters(0)
    assert line.serve(1) == "a"


def test_database_counts_as_waiting_again_if_another_is_slow_to_release_its_permit():
    line = PermitQueue()
    line.join("a")
    line.permits.mark_leaving("test", 0)

    assert line.permits.has_waiters(5)


@pytest.mark.parametrize(
    ("stalled_s", "respite_s", "over"),
    [(0.5, 0, []), (1, 0, ["first"]), (2, 0, ["first", "second"]), (60, 60, []), (61, 60, ["first"])],
)
def test_admitted_databases_are_preempted_one_at_a_time_while_the_wait_queue_is_stalled(stalled_s, respite_s, over):
    names = ("first", "second")
    line = PermitQueue(holders=names)
    line.join("a", now_s=10)

    assert [name for name in names if line.permits.should_preempt(name, 10 + stalled_s, extension_s=respite_s)] == over
