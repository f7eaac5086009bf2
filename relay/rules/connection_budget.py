"""How many connections to receivers a replica may have, open or idle, given its limits of files and memory."""

from collections.abc import Iterable
from dataclasses import dataclass
from typing import Literal

from relay.model.destination import Destination

MIN_CONNECTIONS = 8
# Enough for the largest `max_in_flight`, and below the 28,232 local ports that Linux has by default.
MAX_CONNECTIONS = 16_384
# Connections may take a quarter of the memory. Each counts with its buffers for TLS, or the thread of its look-up.
BYTES_PER_CONNECTION = 65_536
_MEMORY_PARTS = 4
# The log, the event loop, the clients of the web server, files that are read, and the database beyond its pool.
_OTHER_FILES = 64
# For each so many connections, one more socket may try a further address of a name.
_FOR_EACH_EXTRA_SOCKET = 16


@dataclass(frozen=True, slots=True)
class ConnectionBudget:
    """`size` connections, and what keeps it from being larger. `wanted` is the size if there were enough files.

    If it is `halved`, endpoints have one half, and can take nothing of the other.
    """

    size: int
    limited_by: Literal["setting", "memory", "files", "most"]
    wanted: int
    files_wanted: int
    halved: bool

    @property
    def group_size(self) -> int:
        """The connections of the configured destinations. If it is halved, the endpoints have as many."""
        return max(MIN_CONNECTIONS, self.size // 2) if self.halved else self.size

    @property
    def description(self) -> str:
        """The size, its reason, and how to get more."""
        reason = {
            "setting": "set by replica.connection_budget",
            "memory": "sized to fit in 25% of memory; set replica.connection_budget to override this",
            "most": "the maximum unless replica.connection_budget is set",
            "files": (
                f"capped by the open file limit; {self.wanted} connections need a hard limit of {self.files_wanted} "
                "(`ulimit -Hn`, or LimitNOFILE in systemd)"
            ),
        }[self.limited_by]
        halves = f"; destinations and endpoints have {self.group_size} each" if self.halved else ""
        return f"a budget of {self.size} connections to receivers, {reason}{halves}"

    def warnings(
        self, setting: int | None, destinations: Iterable[Destination], *, endpoint_in_flight: int = 0
    ) -> list[str]:
        """A sentence for each kind of setting that cannot be kept with this budget."""
        found, most = [], max_per_destination(self.group_size)
        if setting is not None and self.size < setting:
            found.append(f"replica.connection_budget is {setting}, but there is only {self.description}")
        widest = max(destinations, key=lambda each: each.max_in_flight, default=None)
        if widest is not None and widest.max_in_flight > most:
            found.append(
                f"{widest.name} has a max_in_flight of {widest.max_in_flight}, but one destination gets at most "
                f"{most} of {self.description}"
            )
        if self.halved and endpoint_in_flight > most:
            found.append(
                f"endpoints.max_in_flight is {endpoint_in_flight}, but one endpoint gets at most {most} of "
                f"{self.description}"
            )
        return found


def extra_sockets(size: int) -> int:
    """How many sockets beyond a budget of `size` may try further addresses of names at the same time."""
    return size // _FOR_EACH_EXTRA_SOCKET


def default_connections(memory_bytes: int) -> int:
    """Returns the default budget for this much memory, provided that the open file limit allows it."""
    return min(MAX_CONNECTIONS, max(MIN_CONNECTIONS, memory_bytes // _MEMORY_PARTS // BYTES_PER_CONNECTION))


def connection_budget(
    setting: int | None, *, files: int | None, memory_bytes: int, pool_size: int, endpoints: bool = False
) -> ConnectionBudget:
    """Returns the budget of a process that may open so many `files`; None if any number."""
    by_memory = default_connections(memory_bytes)
    wanted = setting or by_memory
    others = _OTHER_FILES + pool_size
    files_wanted = wanted + extra_sockets(wanted) + others
    if files is not None and files < files_wanted:
        sockets = files - min(others, files // 2)
        size = sockets * _FOR_EACH_EXTRA_SOCKET // (_FOR_EACH_EXTRA_SOCKET + 1)
        if size < wanted:
            return ConnectionBudget(max(MIN_CONNECTIONS, size), "files", wanted, files_wanted, endpoints)
    if setting:
        return ConnectionBudget(wanted, "setting", wanted, files_wanted, endpoints)
    return ConnectionBudget(
        wanted, "memory" if by_memory < MAX_CONNECTIONS else "most", wanted, files_wanted, endpoints
    )


def max_per_destination(size: int) -> int:
    """The slots that a destination can hold of a budget of `size`, if no other needs any."""
    return size - size // 8
