"""Ends a run that hangs, and says where."""

import asyncio
import contextlib
import sys
from collections import Counter
from collections.abc import AsyncIterator
from pathlib import Path


@contextlib.asynccontextmanager
async def watchdog(seconds: float) -> AsyncIterator[None]:
    """Raises TimeoutError after `seconds`. It first prints what each task waits for, since cancelling can hang too."""
    async with asyncio.timeout(None) as timeout:

        def expire() -> None:
            print(f"the run hangs after {seconds:g} s; its tasks wait at:", file=sys.stderr)
            for place, tasks in sorted(Counter(map(_place, asyncio.all_tasks())).items()):
                print(f"{tasks:4} {place}", file=sys.stderr)
            timeout.reschedule(0)

        timer = asyncio.get_running_loop().call_later(seconds, expire)
        try:
            yield
        finally:
            timer.cancel()


def _place(task: asyncio.Task[object]) -> str:
    """Returns the chain of a task's awaits. `Task.get_stack` has only the outermost one."""
    calls, coroutine = list[str](), task.get_coro()
    while frame := getattr(coroutine, "cr_frame", None):
        calls.append(f"{Path(frame.f_code.co_filename).name}:{frame.f_lineno} {frame.f_code.co_name}")
        coroutine = coroutine.cr_await
    return " > ".join(calls)
