"""Aborts a chaos run that hangs, and prints stack traces."""

import asyncio
import contextlib
import sys
from collections.abc import AsyncIterator

from tests.support import stacks
from tests.support.installation import Installation, Replica
from tests.support.waiting import eventually

_PATIENCE_S = 10.0
_LAST_EVENTS = 5


@contextlib.asynccontextmanager
async def watchdog(seconds: float, installation: Installation) -> AsyncIterator[None]:
    """Raises TimeoutError after `seconds`.

    It first prints the stack of every task in this process and in each replica, because cancellation can also hang.
    """

    async def expire() -> None:
        await asyncio.sleep(seconds)
        print(f"the run hangs after {seconds:g} s; its tasks wait at:\n{stacks.format_tasks()}", file=sys.stderr)
        for replica in [each for each in installation.replicas if each.is_alive]:
            print(f"{replica.name}:", *replica.events[-_LAST_EVENTS:], sep="\n", file=sys.stderr)
            print(await _stacks(replica), file=sys.stderr)
        timeout.reschedule(0)

    async with asyncio.timeout(None) as timeout:
        expiring = asyncio.create_task(expire())
        try:
            yield
        finally:
            expiring.cancel()


async def _stacks(replica: Replica) -> str:
    before, remark = len(replica.stray), ""
    replica.signal(stacks.SIGNAL)
    try:
        await eventually(lambda: stacks.END in replica.stray[before:], within_s=_PATIENCE_S)
    except TimeoutError:
        remark = "no tasks were printed: the process is stopped, has ended, or blocks its event loop"
    return "".join(replica.stray[before:]) + remark
