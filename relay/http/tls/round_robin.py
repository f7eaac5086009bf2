"""A line in which owners take turns, however many places each has.

An owner that has had its turn goes to the end of the line. One event for all tenants brings thousands of owners, and an
event that follows it would wait for all of them. So every second turn goes to the owner with the newest job, among
those that have had fewer than four turns since they joined. The others wait at most twice as long as in a plain round.
"""

from collections import OrderedDict
from collections.abc import Hashable
from typing import Generic, TypeVar

EARLY_TURNS = 4

_Place = TypeVar("_Place", bound=Hashable)


class Turns(Generic[_Place]):
    """A queue in which owners take turns. The entries of one owner, its places, are served in order."""

    def __init__(self) -> None:
        self._owners: OrderedDict[str, OrderedDict[_Place, None]] = OrderedDict()
        self._turns_had: dict[str, int] = {}
        # When the newest job was due, for each owner that may still get a turn out of the round.
        self._newest_s: dict[str, float] = {}
        self._newest_next = False
        self._places = 0

    def __len__(self) -> int:
        return self._places

    def add(self, owner: str, place: _Place, due_s: float = 0.0) -> None:
        """Adds a place behind the owner's others, for a job that became due at `due_s` on any one clock."""
        if owner not in self._owners:
            self._owners[owner], self._turns_had[owner], self._newest_s[owner] = OrderedDict(), 0, due_s
        elif due_s > self._newest_s.get(owner, due_s):
            self._newest_s[owner] = due_s
        self._owners[owner][place] = None
        self._places += 1

    def discard(self, owner: str, place: _Place) -> None:
        """Removes a place, if it is in line."""
        places = self._owners.get(owner)
        if places is None or place not in places:
            return
        del places[place]
        self._places -= 1
        if not places:
            del self._owners[owner], self._turns_had[owner]
            self._newest_s.pop(owner, None)

    def pop(self) -> _Place:
        """Removes and returns the place whose turn it is. The line must not be empty."""
        newest = self._newest_next and bool(self._newest_s)
        self._newest_next = not newest
        owner = max(self._newest_s, key=self._newest_s.__getitem__) if newest else next(iter(self._owners))
        self._owners.move_to_end(owner)
        self._turns_had[owner] += 1
        if self._turns_had[owner] == EARLY_TURNS:
            del self._newest_s[owner]
        place = next(iter(self._owners[owner]))
        self.discard(owner, place)
        return place
