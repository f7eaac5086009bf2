"""`ServedDestinations` notifies its watchers when a replica's destinations change."""

from dataclasses import replace

from relay.model.destination import Destination
from relay.model.served import ServedDestinations

SHOP, MAIL, POST, BANK = (Destination(name, "http://127.0.0.1/") for name in ("shop", "mail", "post", "bank"))


def test_watcher_gets_the_names_of_added_changed_and_removed_destinations() -> None:
    served, notified = ServedDestinations([SHOP, MAIL, POST]), []
    served.watch(notified.append)
    served.replace([replace(SHOP), replace(MAIL, secrets=(b"new",)), BANK])
    assert notified == [["mail", "bank", "post"]]


def test_watchers_are_called_after_the_destinations_are_replaced() -> None:
    served, found = ServedDestinations([SHOP]), []
    for _ in range(2):
        served.watch(lambda _names: found.append(dict(served)))
    served.replace([MAIL])
    assert found == [{"mail": MAIL}] * 2
