"""Decides which name is used for a database that is configured under several names, in both replicas and commands.

The first name in the list wins. However, a name that is already in use keeps the database until it disconnects, so that
no work is done twice.
"""

import math
from collections import Counter
from collections.abc import Iterable


def database_oid(identity: str) -> str:
    """Returns the OID from a database identity (identity.sql). The OID survives a restart or a failover."""
    return identity.rpartition(" ")[2]


def _server_of(identity: str) -> str:
    return identity.rpartition(" ")[0]


class Identities:
    """Maps configured names to database identities. `names` lists the names in order of precedence."""

    def __init__(self, names: Iterable[str]) -> None:
        #: The identity of each database that has responded, by name.
        self.by_name: dict[str, str] = {}
        self._names_by_identity: dict[str, set[str]] = {}
        self._in_use: set[str] = set()
        self._in_use_by_server = Counter[str]()
        self.set_order(names)

    def set_order(self, names: Iterable[str]) -> None:
        """Replaces the list of names, which is in order of precedence."""
        self._positions = {name: position for position, name in enumerate(names)}

    def precedes(self, name: str, other: str) -> bool:
        """Whether `name` comes before `other` in the list. A name that is no longer listed comes last."""
        return self._positions.get(name, math.inf) < self._positions.get(other, math.inf)

    def record(self, name: str, identity: str | None) -> None:
        """Records the identity of the database that `name` refers to. An `identity` of None removes the entry."""
        was_in_use = name in self._in_use
        self.release(name)
        if (previous := self.by_name.pop(name, None)) is not None:
            self._names_by_identity[previous].remove(name)
            if not self._names_by_identity[previous]:
                del self._names_by_identity[previous]
        if identity is not None:
            self.by_name[name] = identity
            self._names_by_identity.setdefault(identity, set()).add(name)
            if was_in_use:
                self.acquire(name)

    def aliases(self, name: str) -> set[str]:
        """Returns the other names of the same database."""
        return self._names_by_identity[self.by_name[name]] - {name} if name in self.by_name else set()

    def first_name(self, identity: str) -> str | None:
        """Returns the first listed name that refers to the database with this identity."""
        listed = [name for name in self._names_by_identity.get(identity, ()) if name in self._positions]
        return min(listed, key=self._positions.__getitem__, default=None)

    def duplicate_of(self, name: str) -> str | None:
        """Returns the name under which this database is served instead of `name`, or None if `name` may be used."""
        if name not in self._in_use and (aliases_in_use := self.aliases(name) & self._in_use):
            return min(aliases_in_use)
        first = self.first_name(self.by_name[name])
        return None if first == name else first

    def acquire(self, name: str) -> int:
        """Marks a name as in use. Returns how many databases on the same server are now in use."""
        server = _server_of(self.by_name[name])
        self._in_use_by_server[server] += name not in self._in_use
        self._in_use.add(name)
        return self._in_use_by_server[server]

    def release(self, name: str) -> None:
        """Marks a name as no longer in use."""
        if name in self._in_use:
            self._in_use.remove(name)
            self._in_use_by_server -= Counter([_server_of(self.by_name[name])])
