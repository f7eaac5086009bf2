"""Frees reference cycles on a schedule, because Python's own collections ignore how much memory a cycle holds.

Python collects after a number of allocations, and rarely examines old objects. Libraries leave cycles of few objects
with large buffers, such as a closed database connection, a failed trace export or a rendered page.
"""

import asyncio
import gc
import time

INTERVAL_S = 10.0
# A collection blocks the event loop. With many objects, the interval grows to keep the pauses below this share of time.
_MAX_PAUSE_SHARE = 0.002
# Garbage also lengthens the pause, so without a limit, longer intervals and pauses could reinforce each other.
_MAX_INTERVAL_S = 60.0


async def collect_periodically() -> None:
    """Runs full collections until canceled. They skip the objects that `gc.freeze` has excluded after startup."""
    pause_s = 0.0
    while True:
        await asyncio.sleep(min(max(INTERVAL_S, pause_s / _MAX_PAUSE_SHARE), _MAX_INTERVAL_S))
        began_s = time.thread_time()  # CPU time, so that a stalled machine does not postpone the next collection
        gc.collect()
        pause_s = time.thread_time() - began_s
