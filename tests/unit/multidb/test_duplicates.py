"""Which name is used when several configured names refer to the same database."""

from relay.multidb.duplicates import Identities


def recorded(**identities):
    found = Identities(["first", "second", "third"])
    for name, identity in identities.items():
        found.record(name, identity)
    return found


def test_first_listed_name_is_used_regardless_of_which_name_connects_first():
    identities = recorded(third="1 7", second="1 8", first="1 7")

    assert [identities.duplicate_of(name) for name in ("first", "second", "third")] == [None, None, "first"]


def test_first_listed_name_of_a_database_is_unused_until_its_other_name_is_released():
    identities = recorded(second="1 7")
    identities.acquire("second")
    identities.record("first", "1 7")
    assert (identities.duplicate_of("first"), identities.duplicate_of("second")) == ("second", "first")

    identities.release("second")

    assert identities.duplicate_of("first") is None


def test_name_that_moves_to_another_server_is_no_longer_a_duplicate():
    identities = recorded(first="1 7", second="1 7")
    identities.record("second", "2 7")

    assert identities.duplicate_of("second") is None


def test_count_of_databases_in_use_per_server_survives_a_server_restart():
    identities = recorded(first="1 7", second="1 8", third="2 7")
    assert [identities.acquire(name) for name in ("first", "second", "third")] == [1, 2, 1]

    identities.record("first", "3 7")
    identities.record("second", "3 8")

    assert identities.acquire("second") == 2
