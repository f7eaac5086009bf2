"""What the parts of a replica learn from the destinations that it serves."""

from dataclasses import replace

from relay.model.destination import Destination
from relay.model.served import ServedDestinations

SHOP, MAIL, POST, BANK = (Destination(name, "http://127.0.0.1/") for name in ("shop", "mail", "post", "bank"))


def test_a_watcher_gets_the_names_of_added_changed_and_removed_destinations() -> None:
    served, told = ServedDestinations([SHOP, MAIL, POST]), []
    served.watch(told.append)
    served.replace([replace(SHOP), replace(MAIL, secrets=(b"new",)), BANK])
    assert told == [["mail", "bank", "post"]]


def test_every_watcher_finds_the_new_destinations() -> None:
    served, found = ServedDestinations([SHOP]), []
    for _ in range(2):
        served.watch(lambda _names: found.append(dict(served)))
    served.replace([MAIL])
    assert found == [{"mail": MAIL}] * 2
