"""The line in which databases with a backlog wait for their claims."""

from relay.multidb.claim_order import ClaimOrder


def lined_up(*databases):
    order = ClaimOrder(turn_s=0.1)
    for database in databases:
        order.join(database)
    return order


def test_turns_go_round():
    order, turns = lined_up("a", "b", "c"), []
    for _ in range(7):
        turns.append(order.next_turn(0.0))
        order.join(turns[-1])
    assert turns == list("abcabca")


def test_nobody_gets_a_turn_while_one_is_running():
    order = lined_up("a", "b")
    assert [order.next_turn(0.0), order.next_turn(0.09)] == ["a", None]


def test_a_turn_lapses_and_its_database_is_out_of_the_line():
    order = lined_up("silent", "b")
    assert [order.next_turn(0.0), order.next_turn(0.1)] == ["silent", "b"]
    assert "silent" not in order


def test_the_late_end_of_a_lapsed_turn_does_not_end_the_next_one():
    order = lined_up("slow", "b")
    order.next_turn(0.0)
    order.next_turn(0.1)
    order.join("slow")
    assert (order.has_turn("b"), order.next_turn(0.15)) == (True, None)


def test_a_database_without_capacity_in_its_turn_keeps_the_first_place():
    order = lined_up("a", "b")
    order.put_back(order.next_turn(0.0))
    assert order.next_turn(0.0) == "a"


def test_joining_again_gains_and_loses_no_place():
    assert lined_up("a", "b", "a").next_turn(0.0) == "a"


def test_a_database_that_leaves_passes_its_turn_on_at_once():
    order = lined_up("a", "b")
    order.leave(order.next_turn(0.0))
    assert order.next_turn(0.0) == "b"
