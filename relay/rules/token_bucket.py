"""A token bucket: a rate limit that allows short bursts."""

import math

# Tolerance for floating-point error, in tokens. Without it, a computed wait could end just before a token is available.
_EPSILON = 1e-6


class TokenBucket:
    """Refills at `rate_per_s` tokens per second, up to `burst` tokens. Each request takes one token.

    The bucket starts full, unless `empty_s` gives a time at which it was empty. `now_s` is monotonic time in seconds.
    """

    __slots__ = ("_burst", "_rate_per_s", "_refilled_s", "_tokens", "_until_s")

    def __init__(self, rate_per_s: float, burst: float, *, empty_s: float | None = None) -> None:
        self._rate_per_s = rate_per_s
        self._burst = burst
        self._tokens = burst if empty_s is None else 0.0
        self._refilled_s = -math.inf if empty_s is None else empty_s
        self._until_s = math.inf

    def configure(self, rate_per_s: float, burst: float, now_s: float, *, until_s: float = math.inf) -> None:
        """Sets a new rate and burst size. From the time `until_s`, the bucket stays empty until it is reconfigured."""
        tokens = self._refill(now_s)
        self._rate_per_s, self._burst, self._until_s = rate_per_s, burst, until_s
        self._tokens = min(tokens, burst)

    def available(self, now_s: float) -> int:
        """Returns the number of whole tokens available, which is negative if the bucket is overdrawn."""
        return math.floor(self._refill(now_s) + _EPSILON)

    def wait_s(self, now_s: float) -> float:
        """Returns the seconds until a token is available, or infinity if the rate is 0 or `until_s` has passed."""
        missing = 1.0 - _EPSILON - self._refill(now_s)
        if not self._rate_per_s or now_s >= self._until_s:
            return math.inf
        return max(0.0, missing / self._rate_per_s)

    def take(self, now_s: float, tokens: int = 1) -> None:
        """Takes tokens even if none are available. Later refills pay off the deficit."""
        self._tokens = self._refill(now_s) - tokens

    def put_back(self) -> None:
        """Refunds the token of a request that was not sent."""
        self._tokens = min(self._burst, self._tokens + 1.0)

    def _refill(self, now_s: float) -> float:
        if now_s >= self._until_s:
            self._tokens, self._refilled_s = min(self._tokens, 0.0), now_s
        elif now_s > self._refilled_s:
            since_s = now_s - self._refilled_s  # infinite the first time, which fills the bucket
            self._tokens = min(self._burst, self._tokens + since_s * self._rate_per_s)
            self._refilled_s = now_s
        return self._tokens
