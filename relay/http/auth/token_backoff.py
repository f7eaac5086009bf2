"""Decides when to fetch a new token after a receiver has refused one. Auth0 may allow only 1,000 a month."""

import math

from relay.rules.backoff import next_backoff_s

MAX_PAUSE_S = 3_600.0


class TokenBackoff:
    """Allows a new token after `shortest_s`, or after twice the last pause if the last new one was refused too.

    An accepted request does not shorten a pause, since destinations share a token, and only one of them may refuse it.
    """

    def __init__(self, min_pause_s: float) -> None:
        self._shortest_s = self._pause_s = self._last_pause_s = min_pause_s
        self._replaced_s = -math.inf

    def try_replace(self, now_s: float) -> bool:
        """Return whether to replace a token that is refused now. If so, the next pause begins."""
        if now_s < self._replaced_s + self._pause_s:
            return False
        self._replaced_s, self._last_pause_s, self._pause_s = now_s, self._pause_s, self._shortest_s
        return True

    def record_failure(self) -> None:
        """Record that the replacement was refused too. Any number of requests may report that."""
        self._pause_s = next_backoff_s(self._last_pause_s, self._shortest_s, MAX_PAUSE_S)
