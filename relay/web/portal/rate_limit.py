"""Limits how many requests one process answers for a tenant."""

import math

from starlette.exceptions import HTTPException

from relay.rules.token_bucket import TokenBucket

_REMEMBERED = 10_000


class RateLimiter:
    """A token bucket for each key, which holds the requests of one minute. The key unused for longest is forgotten."""

    def __init__(self, per_minute: int) -> None:
        self._per_minute = per_minute
        self._buckets: dict[str, TokenBucket] = {}

    def take(self, key: str, now_s: float) -> None:
        """Counts a request. Raises HTTPException 429 beyond the rate."""
        bucket = self._buckets.pop(key, None) or TokenBucket(self._per_minute / 60, self._per_minute)
        if len(self._buckets) >= _REMEMBERED:
            del self._buckets[next(iter(self._buckets))]
        self._buckets[key] = bucket
        if wait_s := bucket.wait_s(now_s):
            raise HTTPException(429, "Wait a moment, then try again.", {"Retry-After": str(math.ceil(wait_s))})
        bucket.take(now_s)
