"""Reserves and releases the slots of the connection budget, which all destinations share."""

import asyncio
import time
from collections.abc import Callable, Iterable

from relay.engine.dispatch.queue import DestinationQueue
from relay.engine.flow.fair_slots import RECENT_S, FairSlots
from relay.model.claim import Capacity
from relay.model.signal import HealthSignal

_RESERVATION_TTL_S = 1.0
# Caps the lifetime of reserved slots at 2**6 = 64 s, which is longer than any claim.
_MAX_DOUBLINGS = 6


class SharedSlots:
    """Manages the slots of the connection budget. A destination's queue holds one slot per request in flight.

    A queue also *reserves* slots while its claim is planned and run. Otherwise, the destinations in one claim would all
    count on the same free slots, and the excess jobs would have to be returned to the database.

    Reserved slots expire after 1 s, because a claim on an unresponsive database returns only when it times out. If the
    queue had to wait for a slot, the slot's lifetime doubles with each expiry. Without that, a destination whose claims
    always take over 1 s would never get to use its slot.
    """

    def __init__(self, allocator: FairSlots) -> None:
        #: Decides which destination gets a slot. Other threads may read its counters.
        self.allocator = allocator
        #: Callbacks by dispatcher name. Each is called with the name of a waiting destination that was granted a slot.
        self.on_admitted: dict[str, Callable[[str], None]] = {}
        self._timer: asyncio.TimerHandle | None = None
        # Maps each queue that may hold reserved slots to the time at which they expire.
        self._reserved_until_s: dict[DestinationQueue, float] = {}
        self._expiry_timer: asyncio.TimerHandle | None = None

    def reserve(self, queue: DestinationQueue, now_s: float) -> Capacity:
        """Reserves as many slots for a claim as the allocator grants, and returns how many jobs may be claimed."""
        allocation = queue.allocation
        wanted = max(0, queue.flow.free(now_s) - queue.reserved_slots)
        queue.is_slot_limited = self._take(queue, wanted, now_s) < wanted
        self.schedule_expiry(queue, now_s)
        if not queue.is_slot_limited:
            return queue.capacity(now_s)
        # The claim may leave due jobs behind, so a finished request must trigger another claim.
        queue.has_backlog = True
        allow_prefetch = (
            allocation.taken > 0 and not allocation.is_failing and now_s - allocation.last_healthy_s <= RECENT_S
        )
        return queue.capacity(now_s, slots=queue.reserved_slots, allow_prefetch=allow_prefetch)

    def end_claim(self, queue: DestinationQueue) -> None:
        """Releases the queue's reserved slots that no request has used."""
        self._reserved_until_s.pop(queue, None)
        if unused := queue.reserved_slots:
            self.allocator.release(queue.allocation, unused)
            self._admit(time.monotonic())

    def schedule_expiry(self, queue: DestinationQueue, now_s: float, *, has_waited: bool = False) -> None:
        """Schedules the release of the queue's reserved slots, in case `end_claim` is not called in time."""
        if queue.reserved_slots:
            self._reserved_until_s.setdefault(
                queue, now_s + _RESERVATION_TTL_S * 2 ** (queue.slot_expiries if has_waited else 0)
            )
            if self._expiry_timer is None:
                self._expiry_timer = asyncio.get_running_loop().call_later(
                    _RESERVATION_TTL_S, self._expire_reservations
                )

    def _expire_reservations(self) -> None:
        now_s = time.monotonic()
        for queue in [queue for queue, until_s in self._reserved_until_s.items() if until_s <= now_s]:
            queue.slot_expiries = min(queue.slot_expiries + 1, _MAX_DOUBLINGS)
            self.end_claim(queue)
        loop = asyncio.get_running_loop()
        self._expiry_timer = (
            loop.call_later(_RESERVATION_TTL_S / 4, self._expire_reservations) if self._reserved_until_s else None
        )

    def try_acquire(self, queue: DestinationQueue, now_s: float) -> bool:
        """Returns whether the queue has a slot for one more request, acquiring a slot if none is reserved."""
        return queue.reserved_slots > 0 or self._take(queue, 1, now_s) > 0

    def can_acquire(self, queue: DestinationQueue, now_s: float) -> bool:
        """Whether `try_acquire` would succeed now."""
        return queue.reserved_slots > 0 or self.allocator.available(queue.allocation, now_s) > 0

    def finish(self, queue: DestinationQueue, signal: HealthSignal, now_s: float, took_s: float = 0.0) -> None:
        """Records the health signal of a request that finished after `took_s` seconds, and releases its slot."""
        allocator, queue.slot_expiries = self.allocator, 0
        allocator.record(queue.allocation, signal, now_s, took_s)
        allocator.release(queue.allocation, 1)
        if allocator.waiting:
            self._admit(now_s)

    def forget(self, queues: Iterable[DestinationQueue]) -> None:
        """Releases the slots of destinations that are no longer served, except for slots with a request in flight."""
        for queue in queues:
            self.allocator.forget(queue.allocation)
            self.allocator.release(queue.allocation, queue.reserved_slots)
        self._admit(time.monotonic())

    def _take(self, queue: DestinationQueue, wanted: int, now_s: float) -> int:
        granted = self.allocator.take(queue.allocation, wanted, now_s)
        if not granted:
            self._set_timer(now_s)
        return granted

    def _admit(self, now_s: float) -> None:
        for allocation in self.allocator.admit(now_s):
            self.on_admitted[allocation.dispatcher](allocation.name)
        self._set_timer(now_s)

    def _set_timer(self, now_s: float) -> None:
        if self._timer is None and (wait_s := self.allocator.next_round_in_s(now_s)) is not None:
            self._timer = asyncio.get_running_loop().call_later(wait_s, self._on_timer)

    def _on_timer(self) -> None:
        self._timer = None
        self._admit(time.monotonic())
