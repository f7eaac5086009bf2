"""Which busy endpoints a full cache must keep. No I/O.

An endpoint that is dropped loses its place in the queue for a connection, and its count of claims. The walk loads it
again, but the same could happen each time. So the endpoints take turns, by name, at being *pinned* until each of their
ranges has been served. Pinning all would stop the walk behind thousands of receivers that hang.
"""

from collections.abc import Callable, Iterable

MAX_PINNED = 256


class CachePins:
    """The pinned endpoints. `waits` returns whether an endpoint is in the cache, and has a range to be served."""

    def __init__(self, waits: Callable[[str], bool]) -> None:
        self._waits = waits
        self._pinned: set[str] = set()
        # The name that was pinned last, and those of the current walk that follow it in a circle.
        self._last = ""
        self._next: list[tuple[bool, str]] = []

    def is_pinned(self, name: str) -> bool:
        """Whether the cache must keep an endpoint."""
        return name in self._pinned and self._waits(name)

    def on_scanned(self, names: Iterable[str]) -> None:
        """Records the endpoints with due jobs that a step of the walk has found."""
        self._next = sorted([*self._next, *[(name <= self._last, name) for name in names]])[:MAX_PINNED]

    def on_new_scan(self) -> None:
        """Passes on the pins that are no longer needed. The endpoints of the last walk must have been loaded."""
        self._pinned = set(filter(self._waits, self._pinned))
        for _, name in self._next[: MAX_PINNED - len(self._pinned)]:
            self._pinned.add(name)
            self._last = name
        self._next = []
