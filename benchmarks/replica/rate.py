"""Measures how accurately a real replica enforces `rate_per_s`."""

import asyncio
import time

import psycopg

from benchmarks.catalog import Figures
from benchmarks.kit.arrivals import Arrivals
from benchmarks.kit.installations import running_replica, temp_installation
from benchmarks.kit.jobs import DESTINATION, connect, truncate_outbox
from tests.support.installation import Installation
from tests.support.waiting import eventually

RATES_PER_S = (5, 50, 200)
# Ignore the start, when a replica may send a burst of one second's quota before it settles to the steady rate.
_SKIPPED_S = 2.0
_BACKLOG = "INSERT INTO outbox.job (topic, destination, payload) SELECT 't', %s, '{}' FROM generate_series(1, %s)"


async def measured_per_s(installation: Installation, rate_per_s: float, seconds: float) -> float:
    """Returns the arrivals per second over `seconds`, while more jobs are due than the limit allows."""
    with connect(installation.dsn) as connection:
        truncate_outbox(connection)
    async with (
        Arrivals() as arrivals,
        await psycopg.AsyncConnection.connect(installation.dsn, autocommit=True) as connection,
    ):
        await connection.execute(_BACKLOG, (DESTINATION, int(rate_per_s * (seconds + 10 * _SKIPPED_S))))
        async with running_replica(installation, {DESTINATION: {"url": arrivals.url("/"), "rate_per_s": rate_per_s}}):
            await eventually(lambda: arrivals.at_s, "the first request", every_s=0.01)
            since_s = time.monotonic() + _SKIPPED_S
            await asyncio.sleep(_SKIPPED_S + seconds)
            counted = sum(since_s <= at_s < since_s + seconds for at_s in arrivals.at_s.values())
            await connection.execute("DELETE FROM outbox.job WHERE status = 'pending'")
    return counted / seconds


async def measure(*, seconds: float = 30.0) -> Figures:
    """Prints each measured rate as a fraction of its limit."""
    async with temp_installation() as installation:
        ratios = {str(rate): round(await measured_per_s(installation, rate, seconds) / rate, 3) for rate in RATES_PER_S}
    for rate, ratio in ratios.items():
        print(f"with rate_per_s {rate}: {ratio} times the limit")
    return {"rate_vs_limit": ratios}
