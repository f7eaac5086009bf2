"""Pins some busy endpoints in a full cache, so that repeated eviction cannot starve them. No I/O.

An evicted endpoint loses its place in the queue for a connection, and its claim count. The background scan reloads the
endpoint, but it could be evicted again every time. Endpoints therefore take turns at being *pinned*, in name order. A
pin lasts until claims have served every kind of due job: first attempts and retries of each priority. If all endpoints
were pinned, thousands of hanging receivers could stall the scan.
"""

from collections.abc import Callable, Iterable

MAX_PINNED = 256


class CachePins:
    """The pinned endpoints. `waits` returns whether an endpoint is cached and still has jobs waiting to be served."""

    def __init__(self, waits: Callable[[str], bool]) -> None:
        self._waits = waits
        self._pinned: set[str] = set()
        # The endpoint that was pinned last, and the endpoints to pin next. These are the names from the current scan
        # that follow it in name order, wrapping around at the end.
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
        """Unpins the endpoints that no longer wait to be served, and pins the next candidates in their place.

        The endpoints that the previous scan found must already be loaded.
        """
        self._pinned = set(filter(self._waits, self._pinned))
        for _, name in self._candidates[: MAX_PINNED - len(self._pinned)]:
            self._pinned.add(name)
            self._last_pinned = name
        self._candidates = []
