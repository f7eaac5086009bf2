"""Measures the time from the commit of a comment to the arrival of its issue's document, under light traffic."""

import asyncio
import random
import time

from benchmarks.catalog import Figures
from benchmarks.compare.idle import Latency
from benchmarks.kit.arrivals import Arrivals
from benchmarks.kit.installations import running_replica, temp_installation
from benchmarks.kit.jobs import connect
from tests.support.schema.queries import ISSUE_TABLES, issue_capture
from tests.support.waiting import eventually

# Longer than a poll interval, so that commits fall evenly between two polls.
_PAUSE_S = (0.1, 0.4)
_ROWS = "INSERT INTO repository VALUES (1, 'relay'); INSERT INTO issue VALUES (1, 1, 'first');"


async def measure(changes: int) -> Figures:
    """Commits one change at a time, each after a random delay, with one replica that has default settings."""
    rng, latencies_ms = random.Random(1), []
    async with temp_installation() as installation, Arrivals() as arrivals:
        with connect(installation.dsn) as connection:
            connection.execute((ISSUE_TABLES + _ROWS).encode())
            destinations = {"search": {"url": arrivals.url("/"), "topics": ["issues.*"]}}
            async with running_replica(installation, destinations, captures={"issues": issue_capture()}):
                await eventually(lambda: arrivals.at_s, "the first comparison")
                for _ in range(changes):
                    arrivals.at_s.clear()
                    await asyncio.sleep(rng.uniform(*_PAUSE_S))
                    connection.execute("INSERT INTO comment (issue_id, body) VALUES (1, 'text')")
                    committed_s = time.monotonic()
                    await eventually(lambda: arrivals.at_s, "the updated document")
                    [arrived_s] = arrivals.at_s.values()
                    latencies_ms.append(1000 * (arrived_s - committed_s))
    found = Latency("relay", sorted(latencies_ms))
    print(f"\nCommit-to-receiver latency: p50 {found.median:.0f} ms, p90 {found.percentile(90):.0f} ms")
    return {"p50_ms": round(found.median, 1), "p90_ms": round(found.percentile(90), 1)}
