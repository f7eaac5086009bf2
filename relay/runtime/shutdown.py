"""Shuts down an outbox: stops starting jobs, waits for requests in flight, and writes the last outcomes.

Every wait has a time limit, so that an unresponsive database leaves time for the remaining steps.
"""

import asyncio
import contextlib
import logging
import time
from collections.abc import Awaitable, Collection

from relay.database.connection.errors import DATABASE_ERRORS
from relay.engine.settle.settler import Settler
from relay.runtime.outbox import Outbox
from relay.runtime.process import Process
from relay.tasks import cancel, race
from relay.telemetry import event

# How long writing the last outcomes may take after the drain.
_SETTLE_TIMEOUT_S = 8.0
_SAMPLE_S = 1.0


async def stop_outbox(process: Process, outbox: Outbox, tasks: Collection[asyncio.Task[None]]) -> None:
    """Stops an outbox and cancels its `tasks`. Requests still in flight after the drain timeout are aborted."""
    began_s = time.monotonic()
    drain_s, settle_s = process.settings.shutdown_deadlines()
    outbox.stop()
    if aborted := await outbox.drain(began_s + drain_s):
        event(logging.WARNING, "drain_cut_off", jobs=aborted, drain_s=drain_s)
    deadline_s = min(time.monotonic() + _SETTLE_TIMEOUT_S, began_s + settle_s)
    await _write_last_outcomes(outbox.engine.settler, deadline_s)
    await cancel(tasks)


async def _write_last_outcomes(settler: Settler, deadline_s: float) -> None:
    while not settler.is_empty and time.monotonic() < deadline_s:
        await asyncio.sleep(0.01)
    if not settler.is_empty:
        advice = "the database was unreachable or locked; these jobs will be sent again when their leases expire"
        event(logging.ERROR, "outcomes_not_written", advice=advice)


async def write_last_reports(outbox: Outbox, *, until_idle: bool) -> None:
    """Makes a time-limited attempt to save flow control state, traffic statistics and destination health."""

    async def write() -> None:
        await outbox.configured.heartbeat.save_state(until_idle=until_idle)
        await outbox.sampler.flush()
        await outbox.configured.heartbeat.report_health()
        if until_idle:
            # Check incidents here too, because a run that always hits its time limit would otherwise never do so.
            await outbox.sampler.check_incidents(before_sleep=True)

    await try_briefly(write())


async def try_briefly(work: Awaitable[None]) -> None:
    """Runs optional work during a shutdown, and abandons it if the database fails or is slow."""
    task, _ = await race(work, asyncio.sleep(_SAMPLE_S))
    if not task.cancelled():
        with contextlib.suppress(*DATABASE_ERRORS):
            task.result()
