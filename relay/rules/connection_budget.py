"""Computes a replica's limit on connections to receivers, active or idle, from its open file and memory limits."""

from collections.abc import Iterable
from dataclasses import dataclass
from typing import Literal

from relay.model.destination import Destination

MIN_CONNECTIONS = 8
# Enough for the largest `max_in_flight`, and below the 28,232 local ports that Linux has by default.
MAX_CONNECTIONS = 16_384
# The estimated memory per connection, for TLS buffers or a DNS lookup thread. Connections may use 25% of memory.
BYTES_PER_CONNECTION = 65_536
_MEMORY_DIVISOR = 4
# File descriptors reserved for logging, the event loop, web server clients, file reads and unpooled database
# connections.
_RESERVED_FILES = 64
# One extra socket is allowed per this many connections, for trying a host's other addresses in parallel.
_CONNECTIONS_PER_EXTRA_SOCKET = 16


@dataclass(frozen=True, slots=True)
class ConnectionBudget:
    """A replica's connection limit (`size`), and what determined it.

    `wanted` is what `size` would be if open files were unlimited, and `files_wanted` is the open file limit that
    `wanted` connections need. If `halved` is true, configured destinations and tenant endpoints each get half of the
    budget, and neither can use the other's half.
    """

    size: int
    limited_by: Literal["setting", "memory", "files", "most"]
    wanted: int
    files_wanted: int
    halved: bool

    @property
    def group_size(self) -> int:
        """The connection limit for configured destinations. If the budget is halved, endpoints get the same number."""
        return max(MIN_CONNECTIONS, self.size // 2) if self.halved else self.size

    @property
    def description(self) -> str:
        """A message that states the budget, what limits it, and how to raise it."""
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
        """Returns a warning for each kind of setting that this budget is too small to honor."""
        messages, limit = [], max_per_destination(self.group_size)
        if setting is not None and self.size < setting:
            messages.append(f"replica.connection_budget is {setting}, but there is only {self.description}")
        largest = max(destinations, key=lambda destination: destination.max_in_flight, default=None)
        if largest is not None and largest.max_in_flight > limit:
            messages.append(
                f"{largest.name} has a max_in_flight of {largest.max_in_flight}, but one destination gets at most "
                f"{limit} of {self.description}"
            )
        if self.halved and endpoint_in_flight > limit:
            messages.append(
                f"endpoints.max_in_flight is {endpoint_in_flight}, but one endpoint gets at most {limit} of "
                f"{self.description}"
            )
        return messages


def extra_sockets(size: int) -> int:
    """Returns how many sockets beyond the budget may be used to try a host's other addresses in parallel."""
    return size // _CONNECTIONS_PER_EXTRA_SOCKET


def default_connections(memory_bytes: int) -> int:
    """Returns the default budget for this much memory, provided that the open file limit allows it."""
    return min(MAX_CONNECTIONS, max(MIN_CONNECTIONS, memory_bytes // _MEMORY_DIVISOR // BYTES_PER_CONNECTION))


def connection_budget(
    setting: int | None, *, files: int | None, memory_bytes: int, pool_size: int, endpoints: bool = False
) -> ConnectionBudget:
    """Returns a replica's connection budget. `files` is the open file limit, or None if unlimited."""
    by_memory = default_connections(memory_bytes)
    wanted = setting or by_memory
    reserved = _RESERVED_FILES + pool_size
    files_wanted = wanted + extra_sockets(wanted) + reserved
    if files is not None and files < files_wanted:
        sockets = files - min(reserved, files // 2)
        size = sockets * _CONNECTIONS_PER_EXTRA_SOCKET // (_CONNECTIONS_PER_EXTRA_SOCKET + 1)
        if size < wanted:
            return ConnectionBudget(max(MIN_CONNECTIONS, size), "files", wanted, files_wanted, endpoints)
    if setting:
        return ConnectionBudget(wanted, "setting", wanted, files_wanted, endpoints)
    return ConnectionBudget(
        wanted, "memory" if by_memory < MAX_CONNECTIONS else "most", wanted, files_wanted, endpoints
    )


def max_per_destination(size: int) -> int:
    """Returns the maximum number of connections that a single destination can use, out of a total of `size`."""
    return size - size // 8
