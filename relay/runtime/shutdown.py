"""Stops a replica: it starts no more jobs, waits for the open requests, and then writes the last outcomes.

Every wait has a limit, so that a silent database leaves time for the steps after it.
"""

import asyncio
import contextlib
import logging
import time
from collections.abc import Awaitable, Callable, Collection, Mapping

from relay.database.connection.faults import ERRORS
from relay.http.sender import Sender
from relay.pipeline.dispatch import Dispatcher
from relay.pipeline.settle import Settler
from relay.runtime.loop import Loop
from relay.telemetry import event

# How long writing the last outcomes may take after the drain.
_SETTLE_S = 8.0
# The end of the grace period is kept for the last sample, the last exports and closing the connections.
_CLOSING_S = 5.0
_SAMPLE_S = 1.0
# How long the server may take to cancel a statement before its connection is closed.
_CANCEL_S = 0.5


async def stop(
    loops: Mapping[str, Loop],
    tasks: Mapping[str, asyncio.Task[None]],
    *,
    dispatchers: Collection[Dispatcher],
    senders: Collection[Sender],
    settler: Settler,
    sample: Callable[[], Awaitable[object]],
    drain_s: float,
    grace_s: float,
) -> None:
    """Ends the loops and all `tasks`. Open requests may finish within `drain_s` seconds; then they are cut off.

    `sample` writes the last attempts to outbox.traffic.
    """
    began_s = time.monotonic()
    # The loops that renew leases and write outcomes keep running until the end.
    for name in loops.keys() - {"settle", "renew"}:
        loops[name].stop()
    if "listen" in tasks:
        tasks["listen"].cancel()
    for dispatcher in dispatchers:
        dispatcher.stop()
    # A request that got its connection only late in the drain might be cut off, and then be sent twice.
    for sender in senders:
        sender.handshakes.stop()
    # The claim under way may still bring jobs, which the dispatcher releases.
    await asyncio.wait([tasks["claim"]], timeout=drain_s)
    tasks["claim"].cancel()
    cut_off = sum([await each.drain(max(0.0, began_s + drain_s - time.monotonic())) for each in dispatchers])
    if cut_off:
        event(logging.WARNING, "drain_cut_off", jobs=cut_off, drain_s=drain_s)
    await _write_last_outcomes(settler, min(time.monotonic() + _SETTLE_S, began_s + grace_s - _CLOSING_S))
    await _cancel(tasks.values())
    await _write_last_sample(sample)


async def _write_last_outcomes(settler: Settler, deadline_s: float) -> None:
    while not settler.empty and time.monotonic() < deadline_s:
        await asyncio.sleep(0.01)
    if not settler.empty:
        advice = "the database was unreachable; these jobs are sent again when their leases expire"
        event(logging.ERROR, "outcomes_not_written", advice=advice)


async def _write_last_sample(sample: Callable[[], Awaitable[object]]) -> None:
    async def write() -> None:
        with contextlib.suppress(*ERRORS):
            await sample()

    task = asyncio.create_task(write(), name="last sample")
    await asyncio.wait([task], timeout=_SAMPLE_S)
    await _cancel([task])
    if not task.cancelled():
        task.result()


async def _cancel(tasks: Collection[asyncio.Task[None]]) -> None:
    """Cancels the tasks until they have ended.

    After the first cancellation psycopg asks the server to cancel the statement, and waits up to 10 s. The second ends
    that wait and closes the connection.
    """
    while running := [task for task in tasks if task.cancel()]:
        await asyncio.wait(running, timeout=_CANCEL_S)
