"""Pins some busy endpoints in a full cache, so that repeated eviction cannot starve them. No I/O.

An evicted endpoint loses its place in the queue for a connection, and its claim count. The scan reloads it, but it
could be evicted again every time. Endpoints are therefore *pinned* round-robin, in name order, until each of their
index ranges (priority, first attempt or retry) has been served. Pinning all endpoints would stall the scan behind
thousands of hanging receivers.
"""

from collections.abc import Callable, Iterable

MAX_PINNED = 256


class CachePins:
    """The pinned endpoints. `waits` returns whether an endpoint is cached and still has jobs waiting to be served."""

    def __init__(self, waits: Callable[[str], bool]) -> None:
        self._waits = waits
        self._pinned: set[str] = set()
        # The name pinned last, and the next candidates from the current scan: the names after it, wrapping around.
        self._last_pinned = ""
        self._candidates: list[tuple[bool, str]] = []

    def is_pinned(self, name: str) -> bool:
        """Whether the cache must keep an endpoint."""
        return name in self._pinned and self._waits(name)

    def on_scanned(self, names: Iterable[str]) -> None:
        """Records one batch of endpoints in which the scan found due jobs, as candidates for pinning."""
        self._candidates = sorted([*self._candidates, *[(name <= self._last_pinned, name) for name in names]])[
            :MAX_PINNED
        ]

    def on_new_scan(self) -> None:
        """Reassigns unneeded pins to the next candidates. The previous scan's endpoints must already be loaded."""
        self._pinned = set(filter(self._waits, self._pinned))
        for _, name in self._candidates[: MAX_PINNED - len(self._pinned)]:
            self._pinned.add(name)
            self._last_pinned = name
        self._candidates = []
