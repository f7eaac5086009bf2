"""Stops serving a database: the replica starts no more jobs, waits for open requests, and writes the last outcomes.

Every wait has a limit, so that a silent database leaves time for the steps after it.
"""

import asyncio
import contextlib
import logging
import time
from collections.abc import Collection

from relay.database.connection.errors import DATABASE_ERRORS
from relay.engine.settle.settler import Settler
from relay.runtime.outbox import Outbox
from relay.runtime.process import Process
from relay.tasks import cancel, race
from relay.telemetry import event

# How long writing the last outcomes may take after the drain.
_SETTLE_S = 8.0
_SAMPLE_S = 1.0


async def stop_outbox(process: Process, outbox: Outbox, tasks: Collection[asyncio.Task[None]]) -> None:
    """Stops an outbox and cancels its `tasks`. Open requests may finish within the drain; then they are cut off."""
    began_s = time.monotonic()
    drain_s, settle_s = process.settings.stop_times()
    outbox.stop()
    if cut_off := await outbox.drain(began_s + drain_s):
        event(logging.WARNING, "drain_cut_off", jobs=cut_off, drain_s=drain_s)
    deadline_s = min(time.monotonic() + _SETTLE_S, began_s + settle_s)
    await _write_last_outcomes(outbox.engine.settler, deadline_s)
    await cancel(tasks)


async def _write_last_outcomes(settler: Settler, deadline_s: float) -> None:
    while not settler.is_empty and time.monotonic() < deadline_s:
        await asyncio.sleep(0.01)
    if not settler.is_empty:
        advice = "the database was unreachable or locked; these jobs will be sent again when their leases expire"
        event(logging.ERROR, "outcomes_not_written", advice=advice)


async def write_last_reports(outbox: Outbox, *, until_idle: bool) -> None:
    """Writes the last attempts to outbox.traffic, and what they say about their destinations."""

    async def write() -> None:
        with contextlib.suppress(*DATABASE_ERRORS):
            await outbox.configured.heartbeat.save_state(until_idle=until_idle)
            await outbox.sampler.flush()
            await outbox.configured.heartbeat.report_health()
            if until_idle:
                # Runs that always reach a short time limit have no other opportunity.
                await outbox.sampler.check_incidents(before_sleep=True)

    task, _ = await race(write(), asyncio.sleep(_SAMPLE_S))
    if not task.cancelled():
        task.result()
