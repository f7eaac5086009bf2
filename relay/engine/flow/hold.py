"""The hold: the wait that a receiver has asked for by Retry-After. No outcome of an attempt shortens it."""

import math


class Hold:
    """Allows nothing before `until_s`. The wait was asked for at `since_s`, and lasts at most `cap_s`."""

    def __init__(self, cap_s: float) -> None:
        self.since_s = self.until_s = self._ended_s = -math.inf
        self._cap_s = cap_s

    def configure(self, cap_s: float, now_s: float) -> None:
        """Applies a new cap, which may shorten the wait."""
        self._cap_s, self.until_s = cap_s, min(self.until_s, now_s + cap_s)

    def extend(self, since_s: float, until_s: float, now_s: float) -> bool:
        """Takes a wait that was asked for at `since_s`, here or elsewhere. Returns whether the hold now ends later."""
        # The cap counts from the request, since a stored wait is read again and again.
        until_s = min(until_s, since_s + self._cap_s)
        if extends := since_s >= self._ended_s and until_s > max(now_s, self.until_s):
            self.since_s, self.until_s = since_s, until_s
        return extends

    def end(self, at_s: float) -> None:
        """Ends every wait that was asked for before `at_s`, also one of which this replica learns later."""
        self._ended_s = max(self._ended_s, at_s)
        if self.since_s < at_s:
            self.clear()

    def clear(self) -> None:
        """Ends the wait that applies now."""
        self.until_s = -math.inf
