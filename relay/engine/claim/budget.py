"""How many payload bytes may be claimed for a destination."""

from typing import Protocol

from relay.model.claim import Capacity, Limit

LARGEST_PAYLOAD = 1 << 20


class Capacities(Protocol):
    """The part of the dispatcher that the claim policy uses; see `relay.engine.dispatch.dispatcher`."""

    def capacity(self, name: str) -> Capacity: ...

    def will_wake(self, name: str) -> bool: ...

    def bytes_held(self, name: str) -> int: ...

    def bytes_left(self) -> int: ...

    def report_backlog(self, name: str, *, more: bool, retries: bool, limit: Limit | None) -> None: ...


def share(dispatcher: Capacities, name: str, *, destinations: int) -> int:
    """Returns the payload bytes for one of the `destinations` of a claim.

    The free part of the budget is divided equally, with one more share kept for the next claim. A destination that
    already holds payloads gets less; one that holds none may always claim one payload. So no destination can use up the
    budget for the others.
    """
    held = dispatcher.bytes_held(name)
    return max((dispatcher.bytes_left() - held) // (destinations + 1), 0 if held else LARGEST_PAYLOAD)
