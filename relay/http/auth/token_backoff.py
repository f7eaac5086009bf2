"""Limits how often a rejected access token is replaced, because of token quotas such as Auth0's 1,000 a month."""

import math

from relay.rules.backoff import next_backoff_s

MAX_PAUSE_S = 3_600.0


class TokenBackoff:
    """Exponential backoff between replacements of a rejected token.

    The pause is `min_pause_s`, and doubles each time the replacement is rejected too. A successful request does not
    shorten the pause, because several destinations can share a token while only one of their receivers rejects it.
    """

    def __init__(self, min_pause_s: float) -> None:
        self._min_pause_s = self._pause_s = self._last_pause_s = min_pause_s
        self._replaced_s = -math.inf

    def try_replace(self, now_s: float) -> bool:
        """Returns whether a rejected token may be replaced now. If so, starts the next pause."""
        if now_s < self._replaced_s + self._pause_s:
            return False
        self._replaced_s, self._last_pause_s, self._pause_s = now_s, self._pause_s, self._min_pause_s
        return True

    def record_failure(self) -> None:
        """Doubles the pause because the new token was also rejected. Idempotent until the next replacement."""
        self._pause_s = next_backoff_s(self._last_pause_s, self._min_pause_s, MAX_PAUSE_S)
