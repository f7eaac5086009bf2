"""Records machine stalls, in which the test or a replica gets no CPU time, so that delay bounds can exclude them."""

import asyncio
import contextlib
import os
import time
from collections.abc import Callable, Iterable
from pathlib import Path

_EVERY_S = 0.25
_SLIGHT_S = 0.01


async def watch(pids: Callable[[], Iterable[int]], stalls: list[tuple[float, float]]) -> None:
    """Appends each stall to `stalls` until the task is canceled.

    A stall's length is the time by which this loop overslept, or the longest time that any of the processes waited for
    a CPU, whichever is greater. CPU wait times are only available on Linux.
    """
    before: dict[int, float] = {}
    began_s = time.monotonic()
    while True:
        await asyncio.sleep(_EVERY_S)
        waits = {pid: _waited_s(pid) for pid in (os.getpid(), *pids())}
        now_s = time.monotonic()
        stood_s = max(now_s - began_s - _EVERY_S, *(each - before.get(pid, each) for pid, each in waits.items()))
        if stood_s > _SLIGHT_S:
            stalls.append((max(began_s, now_s - stood_s), now_s))
        before, began_s = waits, now_s


def _waited_s(pid: int) -> float:
    with contextlib.suppress(OSError, IndexError):
        return int(Path(f"/proc/{pid}/schedstat").read_text().split()[1]) / 1e9
    return 0.0
