"""The line in which databases with a backlog wait for their claims."""

from relay.databases.claim_order import Rota


def lined_up(*databases):
    rota = Rota(lapse_s=0.1)
    for database in databases:
        rota.join(database)
    return rota


def test_turns_go_round():
    rota, turns = lined_up("a", "b", "c"), []
    for _ in range(7):
        turns.append(rota.next_turn(0.0))
        rota.join(turns[-1])
    assert turns == list("abcabca")


def test_nobody_gets_a_turn_while_one_is_running():
    rota = lined_up("a", "b")
    assert [rota.next_turn(0.0), rota.next_turn(0.09)] == ["a", None]


def test_a_turn_lapses_and_its_database_is_out_of_the_line():
    rota = lined_up("silent", "b")
    assert [rota.next_turn(0.0), rota.next_turn(0.1)] == ["silent", "b"]
    assert "silent" not in rota


def test_the_late_end_of_a_lapsed_turn_does_not_end_the_next_one():
    rota = lined_up("slow", "b")
    rota.next_turn(0.0)
    rota.next_turn(0.1)
    rota.join("slow")
    assert (rota.has_turn("b"), rota.next_turn(0.15)) == (True, None)


def test_a_database_without_capacity_in_its_turn_keeps_the_first_place():
    rota = lined_up("a", "b")
    rota.put_back(rota.next_turn(0.0))
    assert rota.next_turn(0.0) == "a"


def test_joining_again_gains_and_loses_no_place():
    assert lined_up("a", "b", "a").next_turn(0.0) == "a"


def test_a_database_that_leaves_passes_its_turn_on_at_once():
    rota = lined_up("a", "b")
    rota.leave(rota.next_turn(0.0))
    assert rota.next_turn(0.0) == "b"
