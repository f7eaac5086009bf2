"""Treats a large payload in memory as a cache of its row, so that a slow or hung receiver costs no payload memory.

A statement that starts jobs returns their payloads only if there is plenty of room. Any other payload is loaded when
its attempt starts (`deliver.payload_loader`). A payload is freed once it is written to the connection. If memory is
short, a payload whose request is making no progress is evicted, and is loaded again if the request continues
(`deliver.cached_body`). A request body that is rendered from a payload takes the payload's place, and is counted at its
own size. All destinations and databases of a replica share one cache.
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
# A job waits only briefly for a hold, because a claimed job no longer obeys a cancellation or a rate limit.
_MAX_HOLD_WAIT_S = 1.0


class PayloadCache:
    """Keeps payloads within `size` bytes.

    One statement fetches at most a quarter of `size`. Another quarter stays free, because libpq and Python each hold a
    copy of a result while it is read. Only a body that is larger than its payload may use that quarter.
    """

    def __init__(self, size: int) -> None:
        self.size = size
        #: The bytes that are cached, or reserved for statements in progress.
        self.in_use = 0
        # Maps each cached payload to the monotonic time from which it may be evicted.
        self._evictable_s: dict[CachedPayload, float] = {}
        # The bytes that are held for whole requests, by payload and by destination.
        self._holds: dict[CachedPayload, int] = {}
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

    def try_reserve(self, size: int, growth: int = 0) -> bool:
        """Reserves room to load a payload, evicting stalled payloads if necessary. Returns whether it succeeded.

        `growth` is also reserved, for a body that is known to be larger than the payload. It need not fit, because a
        body of several MiB could then wait behind hung httpx requests, and block all other loads.
        """
        if not self._make_room(size, self.size - self.max_batch_bytes):
            return False
        self.in_use += size + growth
        return True

    def release(self, size: int) -> None:
        """Ends a reservation. Call this when the statement has finished, and then add its payloads."""
        self.in_use -= size

    async def begin_hold(self, name: str, payload: CachedPayload) -> bool:
        """Lets a destination pin a payload for a whole request. Returns False if there is no room.

        Only a destination that holds nothing waits for a turn.
        """
        try:
            async with asyncio.timeout(0 if self._held[name] else _MAX_HOLD_WAIT_S):
                while not self._try_hold(name, payload, payload.size):
                    self._hold_ended.clear()
                    await self._hold_ended.wait()
        except TimeoutError:
            return False
        return True

    def hold_body(self, name: str, payload: CachedPayload, body: bytes) -> bool:
        """Replaces a held payload with its request body. Returns False if the body is larger and there is no room."""
        if len(body) != (held := self._holds[payload]):
            self.end_hold(name, payload)
            if len(body) < held:
                self._hold(name, payload, len(body))
            elif not self._try_hold(name, payload, len(body)):
                return False
        self.replace(payload, body)
        self.pin(payload)
        return True

    def end_hold(self, name: str, payload: CachedPayload) -> None:
        """Ends a payload's hold, if it has one."""
        if (size := self._holds.pop(payload, None)) is not None:
            self._held -= Counter({name: size})
            self._hold_ended.set()

    def _try_hold(self, name: str, payload: CachedPayload, size: int) -> bool:
        """Holds `size` bytes, unless the destination already has half of what the others have left.

        A destination's first hold leaves room for another payload of the same size, and the rest leave room for another
        destination's first.
        """
        reserve = min(2 * MAX_PAYLOAD_BYTES, self.max_batch_bytes) if self._held[name] else 0
        limit = self.size - self.max_batch_bytes - max(size + payload.size, reserve)
        if self._held and self._held[name] + self._held.total() > limit:
            payload.has_waited = True
            return False
        self._hold(name, payload, size)
        return True

    def _hold(self, name: str, payload: CachedPayload, size: int) -> None:
        self._holds[payload] = size
        self._held[name] += size

    def adopt(self, jobs: Iterable[Job]) -> None:
        """Moves the large payloads of newly claimed jobs into the cache."""
        for job in jobs:
            if len(job.body) > SMALL_PAYLOAD_BYTES:
                self.add(*job.detach_body())

    def add(self, payload: CachedPayload, data: bytes) -> None:
        """Stores the data of a payload that is not in the cache."""
        payload.data, payload.size = data, len(data)
        self.in_use += _counted_bytes(payload)
        self.touch(payload)

    def add_body(self, payload: CachedPayload, body: bytes) -> None:
        """Replaces a cached payload with its new request body, which is evicted immediately if it does not fit."""
        growth = len(body) - _counted_bytes(payload)
        has_room = growth <= 0 or self._make_room(growth, self.size)
        payload.checksum = None
        self.replace(payload, body)
        if not has_room:
            self._evict(payload)

    def replace(self, payload: CachedPayload, body: bytes) -> None:
        """Replaces a payload with a request body for which there is room. Also ends the effect of `pin`."""
        self.free(payload)
        payload.data, payload.body_size = body, len(body)
        self.in_use += len(body)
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
            self.in_use -= _counted_bytes(payload)
            payload.data = None

    def _make_room(self, size: int, limit: int) -> bool:
        """Evicts stalled payloads until `size` more bytes fit within `limit`. Anything fits in an empty cache."""
        limit = max(size, limit)
        if (excess := self.in_use + size - limit) > 0:
            self._evict_stalled(excess)
        return self.in_use + size <= limit

    def _evict_stalled(self, size: int) -> None:
        now_s, stalled = time.monotonic(), []
        for payload, evictable_s in self._evictable_s.items():
            if evictable_s <= now_s:
                stalled.append(payload)
                if (size := size - _counted_bytes(payload)) <= 0:
                    break
        for payload in stalled:
            self._evict(payload)

    def _evict(self, payload: CachedPayload) -> None:
        payload.evictions += 1
        payload.checksum = zlib.crc32(payload.data or b"")
        self.free(payload)


def _counted_bytes(payload: CachedPayload) -> int:
    """Returns the size of a cached payload's data. A reloaded payload keeps the room that was reserved for its body."""
    return max(len(payload.data or b""), payload.body_size)
