"""A rate limit that allows short bursts."""

import math

_ROUNDING = 1e-6  # of a token; without it, a wait that was computed exactly could end slightly too early


class TokenBucket:
    """Gets `rate_per_s` tokens a second, at most `burst`; each request takes one.

    The bucket starts full, or empty at the time `empty_s`. `now_s` is any monotonic clock in seconds, and never
    decreases.
    """

    __slots__ = ("_burst", "_rate_per_s", "_refilled_s", "_tokens", "_until_s")

    def __init__(self, rate_per_s: float, burst: float, *, empty_s: float | None = None) -> None:
        self._rate_per_s = rate_per_s
        self._burst = burst
        self._tokens = burst if empty_s is None else 0.0
        self._refilled_s = -math.inf if empty_s is None else empty_s
        self._until_s = math.inf

    def configure(self, rate_per_s: float, burst: float, now_s: float, *, until_s: float = math.inf) -> None:
        """Takes another rate, which is valid until `until_s`; then the bucket is empty and stays so."""
        tokens = self._refill(now_s)
        self._rate_per_s, self._burst, self._until_s = rate_per_s, burst, until_s
        self._tokens = min(tokens, burst)

    def available(self, now_s: float) -> int:
        """How many tokens can be taken now; negative if too many were."""
        return math.floor(self._refill(now_s) + _ROUNDING)

    def wait_s(self, now_s: float) -> float:
        """Seconds until a token can be taken at this rate; infinite if the rate is 0 or no longer valid."""
        missing = 1.0 - _ROUNDING - self._refill(now_s)
        if not self._rate_per_s or now_s >= self._until_s:
            return math.inf
        return max(0.0, missing / self._rate_per_s)

    def take(self, now_s: float, tokens: int = 1) -> None:
        """Takes tokens, even if there are none: the next ones make up for it."""
        self._tokens = self._refill(now_s) - tokens

    def put_back(self) -> None:
        """Returns a token of a request that was not sent."""
        self._tokens = min(self._burst, self._tokens + 1.0)

    def _refill(self, now_s: float) -> float:
        if now_s >= self._until_s:
            self._tokens, self._refilled_s = min(self._tokens, 0.0), now_s
        elif now_s > self._refilled_s:
            since_s = now_s - self._refilled_s  # infinite the first time, which fills the bucket
            self._tokens = min(self._burst, self._tokens + since_s * self._rate_per_s)
            self._refilled_s = now_s
        return self._tokens
