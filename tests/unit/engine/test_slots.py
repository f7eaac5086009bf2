"""Destinations that wait for a slot of the connection budget are woken when they get one."""

import asyncio
import time

from relay.engine.dispatch.queue import DestinationQueue
from relay.engine.dispatch.slots import SharedSlots
from relay.engine.flow.fair_slots import MASS_FAILURE_THRESHOLD, SLOTS_PER_ROUND, FairSlots
from relay.model.destination import Destination


async def test_more_slots_are_granted_during_a_mass_failure_even_if_no_request_finishes() -> None:
    slots, admitted = SharedSlots(FairSlots(1_000)), asyncio.Queue[str]()
    slots.on_admitted[""] = admitted.put_nowait
    queues = [DestinationQueue(Destination(f"d{n}", "http://127.0.0.1/")) for n in range(MASS_FAILURE_THRESHOLD + 1)]
    for queue in queues:
        slots.allocator.seed_health(queue.allocation, failures=10)
    now_s = time.monotonic()
    waiting = [queue.allocation.name for queue in queues if not slots.try_acquire(queue, now_s)]
    assert len(waiting) == len(queues) - SLOTS_PER_ROUND
    assert [await admitted.get() for _ in waiting] == waiting
