"""Measures a query capture: the cost of a write, the rate and memory of a comparison, and the latency of a change."""

import asyncio
from collections.abc import Sequence

from benchmarks.catalog import Figures
from benchmarks.query import comparison, latency, writes
from tests.support.scenario import Length

PARTS = ("writes", "comparison", "latency")


async def measure(*, length: Length, only: Sequence[str] = PARTS) -> Figures:
    """Runs the selected parts, each of which prints its results."""
    found: Figures = {}
    if "writes" in only:
        found["writes"] = await asyncio.to_thread(writes.measure, rounds=length(1, 3))
    if "comparison" in only:
        found["comparison"] = await comparison.measure(sizes=length((2_000, 20_000), (100_000, 1_000_000)))
    if "latency" in only:
        found["latency"] = await latency.measure(changes=length(20, 100))
    return found
