"""Per-process rate limiting of portal requests, by token or by tenant."""

import math

from starlette.exceptions import HTTPException

from relay.rules.token_bucket import TokenBucket

_MAX_BUCKETS = 10_000


class RateLimiter:
    """An LRU cache of token buckets, one per key. Each bucket allows a burst of `per_minute` requests."""

    def __init__(self, per_minute: int) -> None:
        self._per_minute = per_minute
        self._buckets: dict[str, TokenBucket] = {}

    def take(self, key: str, now_s: float) -> None:
        """Counts a request for `key`. Raises HTTPException 429 if the rate limit is exceeded."""
        bucket = self._buckets.pop(key, None) or TokenBucket(self._per_minute / 60, self._per_minute)
        if len(self._buckets) >= _MAX_BUCKETS:
            del self._buckets[next(iter(self._buckets))]
        self._buckets[key] = bucket
        if wait_s := bucket.wait_s(now_s):
            raise HTTPException(429, "Wait a moment, then try again.", {"Retry-After": str(math.ceil(wait_s))})
        bucket.take(now_s)
