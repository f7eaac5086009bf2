"""Decides which name serves a database that is configured under several. Replicas and commands share this rule.

The first name in the list serves it. But a name that is already working on the database keeps it until it disconnects,
so that no work is done twice.
"""

import math
from collections import Counter
from collections.abc import Iterable


def database_oid(identity: str) -> str:
    """Returns the part of an identity (identity.sql) that stays through a restart or a failover."""
    return identity.rpartition(" ")[2]


def _server_of(identity: str) -> str:
    return identity.rpartition(" ")[0]


class Identities:
    """The identity of the database behind each name. `names` are those in the list, in its order."""

    def __init__(self, names: Iterable[str]) -> None:
        #: The identity of each name that has answered.
        self.by_name: dict[str, str] = {}
        self._names: dict[str, set[str]] = {}
        self._in_use: set[str] = set()
        self._in_use_at = Counter[str]()
        self.set_order(names)

    def set_order(self, names: Iterable[str]) -> None:
        """Replaces the list of names, whose order decides which name comes first."""
        self._positions = {name: position for position, name in enumerate(names)}

    def precedes(self, name: str, other: str) -> bool:
        """Whether a name comes before another. One that has left the list comes last."""
        return self._positions.get(name, math.inf) < self._positions.get(other, math.inf)

    def record(self, name: str, identity: str | None) -> None:
        """Records the identity of the database behind a name; None forgets it."""
        was_in_use = name in self._in_use
        self.release(name)
        if (before := self.by_name.pop(name, None)) is not None:
            self._names[before].remove(name)
            if not self._names[before]:
                del self._names[before]
        if identity is not None:
            self.by_name[name] = identity
            self._names.setdefault(identity, set()).add(name)
            if was_in_use:
                self.acquire(name)

    def aliases(self, name: str) -> set[str]:
        """Returns the other names of the same database."""
        return self._names[self.by_name[name]] - {name} if name in self.by_name else set()

    def first_name(self, identity: str) -> str | None:
        """Returns the first name in the list that leads to this database."""
        listed = [each for each in self._names.get(identity, ()) if each in self._positions]
        return min(listed, key=self._positions.__getitem__, default=None)

    def duplicate_of(self, name: str) -> str | None:
        """Returns the other name that serves this name's database; None if this name may serve it."""
        if name not in self._in_use and (working := self.aliases(name) & self._in_use):
            return min(working)
        first = self.first_name(self.by_name[name])
        return None if first == name else first

    def acquire(self, name: str) -> int:
        """Records that a name works on its database. Returns how many databases of that server are now in use."""
        server = _server_of(self.by_name[name])
        self._in_use_at[server] += name not in self._in_use
        self._in_use.add(name)
        return self._in_use_at[server]

    def release(self, name: str) -> None:
        """Records that a name no longer works on its database."""
        if name in self._in_use:
            self._in_use.remove(name)
            self._in_use_at -= Counter([_server_of(self.by_name[name])])
