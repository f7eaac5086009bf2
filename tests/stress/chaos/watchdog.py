"""Ends a run that hangs, and says where."""

import asyncio
import contextlib
import sys
from collections.abc import AsyncIterator, Callable

from tests.support import stacks


@contextlib.asynccontextmanager
async def watchdog(seconds: float) -> AsyncIterator[list[Callable[[], str]]]:
    """Raises TimeoutError after `seconds`. It first prints what each task waits for, since cancelling can hang too.

    It yields a list for functions whose results it then prints too.
    """
    reports: list[Callable[[], str]] = []
    async with asyncio.timeout(None) as timeout:

        def expire() -> None:
            timeout.reschedule(0)
            print(f"the run hangs after {seconds:g} s; its tasks wait at:\n{stacks.of_tasks()}", file=sys.stderr)
            for report in reports:
                print(report(), file=sys.stderr)

        timer = asyncio.get_running_loop().call_later(seconds, expire)
        try:
            yield reports
        finally:
            timer.cancel()
