"""A round-robin queue: owners, which are destinations or tenants, take turns however many entries each has.

An owner that has had its turn goes to the back of the queue. One event for all tenants brings thousands of owners, and
an event that follows it would wait for all of them. So every second turn goes to the owner with the newest job, among
those that have had fewer than four turns since they joined. The others wait at most twice as long as in plain round
robin.
"""

from collections import OrderedDict
from collections.abc import Hashable
from typing import Generic, TypeVar

PRIORITY_TURNS = 4

_Entry = TypeVar("_Entry", bound=Hashable)


class RoundRobinQueue(Generic[_Entry]):
    """A queue in which owners take turns. The entries of one owner are served in order."""

    def __init__(self) -> None:
        self._owners: OrderedDict[str, OrderedDict[_Entry, None]] = OrderedDict()
        self._turns_had: dict[str, int] = {}
        # When the newest job was due, for each owner that may still get a turn ahead of the round-robin order.
        self._newest_s: dict[str, float] = {}
        self._newest_next = False
        self._length = 0

    def __len__(self) -> int:
        return self._length

    def add(self, owner: str, entry: _Entry, due_s: float = 0.0) -> None:
        """Adds an entry behind the owner's others, for a job that became due at `due_s` on any one clock."""
        if owner not in self._owners:
            self._owners[owner], self._turns_had[owner], self._newest_s[owner] = OrderedDict(), 0, due_s
        elif due_s > self._newest_s.get(owner, due_s):
            self._newest_s[owner] = due_s
        self._owners[owner][entry] = None
        self._length += 1

    def discard(self, owner: str, entry: _Entry) -> None:
        """Removes an entry, if it is in the queue."""
        entries = self._owners.get(owner)
        if entries is None or entry not in entries:
            return
        del entries[entry]
        self._length -= 1
        if not entries:
            del self._owners[owner], self._turns_had[owner]
            self._newest_s.pop(owner, None)

    def pop(self) -> _Entry:
        """Removes and returns the entry whose turn it is. The queue must not be empty."""
        newest = self._newest_next and bool(self._newest_s)
        self._newest_next = not newest
        owner = max(self._newest_s, key=self._newest_s.__getitem__) if newest else next(iter(self._owners))
        self._owners.move_to_end(owner)
        self._turns_had[owner] += 1
        if self._turns_had[owner] == PRIORITY_TURNS:
            del self._newest_s[owner]
        entry = next(iter(self._owners[owner]))
        self.discard(owner, entry)
        return entry
