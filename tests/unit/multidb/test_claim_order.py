"""`ClaimOrder`, the queue in which databases with a backlog take turns to claim jobs."""

from relay.multidb.claim_order import ClaimOrder


def lined_up(*databases):
    order = ClaimOrder(turn_s=0.1)
    for database in databases:
        order.join(database)
    return order


def test_databases_take_turns_to_claim_jobs_in_round_robin_order():
    order, turns = lined_up("a", "b", "c"), []
    for _ in range(7):
        turns.append(order.next_turn(0.0))
        order.join(turns[-1])
    assert turns == list("abcabca")


def test_no_database_may_claim_during_another_databases_turn():
    order = lined_up("a", "b")
    assert [order.next_turn(0.0), order.next_turn(0.09)] == ["a", None]


def test_database_is_removed_from_the_queue_when_its_turn_to_claim_times_out():
    order = lined_up("silent", "b")
    assert [order.next_turn(0.0), order.next_turn(0.1)] == ["silent", "b"]
    assert "silent" not in order


def test_database_that_finishes_after_its_timeout_does_not_end_the_next_databases_turn():
    order = lined_up("slow", "b")
    order.next_turn(0.0)
    order.next_turn(0.1)
    order.join("slow")
    assert (order.has_turn("b"), order.next_turn(0.15)) == (True, None)


def test_database_that_is_put_back_stays_first_in_the_queue():
    order = lined_up("a", "b")
    order.put_back(order.next_turn(0.0))
    assert order.next_turn(0.0) == "a"


def test_joining_the_queue_twice_does_not_change_a_databases_position():
    assert lined_up("a", "b", "a").next_turn(0.0) == "a"


def test_next_turn_starts_immediately_when_the_current_database_leaves():
    order = lined_up("a", "b")
    order.leave(order.next_turn(0.0))
    assert order.next_turn(0.0) == "b"
