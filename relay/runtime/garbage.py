"""Frees reference cycles on a schedule, because Python's own collections ignore how much memory a cycle holds.

Python collects after a number of allocations, and rarely examines old objects. Libraries leave cycles of few objects
with large buffers, such as a closed database connection, a failed trace export or a rendered page.
"""

import asyncio
import gc
import sys
import time

INTERVAL_S = 10.0
# A collection blocks the event loop. With many objects, the interval grows to keep the pauses below this share of time.
_MAX_PAUSE_SHARE = 0.002
# Garbage also lengthens the pause, so without a limit, longer intervals and pauses could reinforce each other.
_MAX_INTERVAL_S = 60.0
# The approximate pause per allocated memory block, measured with thousands of requests in flight.
_PAUSE_PER_BLOCK_S = 2e-7


async def collect_periodically() -> None:
    """Runs full collections until canceled. They skip the objects that `gc.freeze` has excluded after startup."""
    pause_s = 0.0
    while True:
        await _wait_until_due(pause_s)
        began_s = time.thread_time()  # CPU time, so that a stalled machine does not postpone the next collection
        gc.collect()
        pause_s = time.thread_time() - began_s


async def _wait_until_due(last_pause_s: float) -> None:
    """Waits for an interval that is proportional to the expected pause.

    The last pause alone would underestimate it during a burst, such as a broadcast to thousands of endpoints.
    """
    blocks = sys.getallocatedblocks()
    waited_s = 0.0
    while waited_s < _MAX_INTERVAL_S:
        await asyncio.sleep(INTERVAL_S)
        waited_s += INTERVAL_S
        new_blocks = max(0, sys.getallocatedblocks() - blocks)
        if last_pause_s + new_blocks * _PAUSE_PER_BLOCK_S <= waited_s * _MAX_PAUSE_SHARE:
            return
