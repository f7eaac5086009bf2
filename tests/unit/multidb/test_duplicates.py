"""Which of a database's names stands for it."""

from relay.multidb.duplicates import Identities


def noted(**identities):
    found = Identities(["first", "second", "third"])
    for name, identity in identities.items():
        found.record(name, identity)
    return found


def test_the_first_name_in_the_list_stands_for_a_database_whichever_answers_first():
    identities = noted(third="1 7", second="1 8", first="1 7")

    assert [identities.duplicate_of(name) for name in ("first", "second", "third")] == [None, None, "first"]


def test_a_later_name_that_is_working_keeps_the_database_until_it_lets_go():
    identities = noted(second="1 7")
    identities.acquire("second")
    identities.record("first", "1 7")
    assert (identities.duplicate_of("first"), identities.duplicate_of("second")) == ("second", "first")

    identities.release("second")

    assert identities.duplicate_of("first") is None


def test_a_name_that_has_moved_is_no_duplicate():
    identities = noted(first="1 7", second="1 7")
    identities.record("second", "2 7")

    assert identities.duplicate_of("second") is None


def test_the_databases_in_use_are_counted_for_each_server_through_its_restart():
    identities = noted(first="1 7", second="1 8", third="2 7")
    assert [identities.acquire(name) for name in ("first", "second", "third")] == [1, 2, 1]

    identities.record("first", "3 7")
    identities.record("second", "3 8")

    assert identities.acquire("second") == 2
