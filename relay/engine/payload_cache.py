"""Treats a large payload in memory as a cache of its row, so that a slow or hung receiver costs no payload memory.

A statement that starts jobs returns their payloads only if there is plenty of room. Any other payload is loaded when
its attempt starts (`deliver.payload_loader`). A payload is freed once it is written to the connection. If memory is
short, a payload whose request is making no progress is evicted, and is loaded again if the request continues
(`deliver.cached_body`). All destinations and databases of a replica share one cache.
"""

import asyncio
import math
import time
import zlib
from collections import Counter
from collections.abc import Iterable

from relay.model.claim import MAX_PAYLOAD_BYTES
from relay.model.delivery import CachedPayload, Job

# Payloads up to this size are not counted. Like a job's headers, they are bounded by the number of claimed jobs.
SMALL_PAYLOAD_BYTES = 4_096
# A payload may be evicted once it has been unused for this long. Each eviction doubles the time, up to the maximum,
# because only a receiver that is still reading causes a reload.
_STALL_S, _MAX_STALL_S = 0.1, 0.8
# A job waits only briefly for a hold, because a claimed job no longer obeys a pause, a cancellation or a rate limit.
_MAX_HOLD_WAIT_S = 1.0


class PayloadCache:
    """Keeps payloads within `size` bytes.

    One statement fetches at most a quarter of `size`. Another quarter stays free, because libpq and Python each hold a
    copy of a result while it is read.
    """

    def __init__(self, size: int) -> None:
        self.size = size
        #: The bytes that are cached, or reserved for statements in progress.
        self.in_use = 0
        # Maps each cached payload to the monotonic time from which it may be evicted.
        self._evictable_s: dict[CachedPayload, float] = {}
        self._held = Counter[str]()
        self._hold_ended = asyncio.Event()

    @property
    def max_batch_bytes(self) -> int:
        """The payload bytes that one statement may fetch."""
        return self.size // 4

    def reserve_inline(self, jobs: int) -> int:
        """Returns the size of the largest payload that a statement may return, and reserves that size for each job.

        Statements share the first half of the cache, so that those stuck on a database leave room for loads.
        """
        share = (self.size // 2 - self.in_use) // 2 // max(1, jobs)
        inline_bytes = max(SMALL_PAYLOAD_BYTES, min(share, MAX_PAYLOAD_BYTES))
        self.in_use += jobs * inline_bytes
        return inline_bytes

    def try_reserve(self, size: int) -> bool:
        """Reserves room to load a payload, evicting stalled payloads if necessary. Returns whether it succeeded."""
        limit = max(size, self.size - self.max_batch_bytes)
        if (excess := self.in_use + size - limit) > 0:
            self._evict(excess)
        if self.in_use + size > limit:
            return False
        self.in_use += size
        return True

    def release(self, size: int) -> None:
        """Ends a reservation. Call this when the statement has finished, and then add its payloads."""
        self.in_use -= size

    async def begin_hold(self, name: str, payload: CachedPayload) -> int:
        """Lets a destination pin a payload for a whole request. Returns the bytes granted, or 0 if there is no room.

        A destination gets half of what the others have left. Its first payload leaves room for another of that size,
        and the rest leave room for another destination's first. Only a destination that holds nothing waits for a turn.
        """
        reserve = min(2 * MAX_PAYLOAD_BYTES, self.max_batch_bytes) if self._held[name] else 0
        limit = self.size - self.max_batch_bytes - max(2 * payload.size, reserve)
        try:
            async with asyncio.timeout(0 if self._held[name] else _MAX_HOLD_WAIT_S):
                while self._held and self._held[name] + self._held.total() > limit:
                    payload.has_waited = True
                    self._hold_ended.clear()
                    await self._hold_ended.wait()
        except TimeoutError:
            return 0
        self._held[name] += payload.size
        return payload.size

    def end_hold(self, name: str, size: int) -> None:
        """Returns the bytes that `begin_hold` granted."""
        self._held -= Counter({name: size})
        self._hold_ended.set()

    def adopt(self, jobs: Iterable[Job]) -> None:
        """Moves the large payloads of newly claimed jobs into the cache."""
        for job in jobs:
            if len(job.body) > SMALL_PAYLOAD_BYTES:
                self.add(*job.detach_body())

    def add(self, payload: CachedPayload, data: bytes) -> None:
        """Stores the data of a payload that is not in the cache."""
        payload.data, payload.size = data, len(data)
        self.in_use += payload.size
        self.touch(payload)

    def touch(self, payload: CachedPayload) -> None:
        """Records that a cached payload's request has made progress. Also ends the effect of `pin`."""
        self._evictable_s[payload] = time.monotonic() + min(_STALL_S * 2**payload.evictions, _MAX_STALL_S)

    def pin(self, payload: CachedPayload) -> None:
        """Prevents a cached payload's eviction. Use it while other references would keep the data in memory anyway."""
        self._evictable_s[payload] = math.inf

    def free(self, payload: CachedPayload) -> None:
        """Removes a payload from the cache, if it is there."""
        if self._evictable_s.pop(payload, None) is not None:
            self.in_use -= payload.size
            payload.data = None

    def _evict(self, size: int) -> None:
        now_s, stalled = time.monotonic(), []
        for payload, evictable_s in self._evictable_s.items():
            if evictable_s <= now_s:
                stalled.append(payload)
                if (size := size - payload.size) <= 0:
                    break
        for payload in stalled:
            payload.evictions += 1
            payload.checksum = zlib.crc32(payload.data or b"")
            self.free(payload)
