"""Measures timer delay with a million future timers, and how fast a burst of timers fires, with default settings."""

import asyncio
import random
import statistics
from itertools import pairwise
from pprint import pp

import psycopg

from benchmarks.catalog import Figures
from benchmarks.kit.counting_receiver import receiver
from benchmarks.kit.installations import running_replica, temp_installation, wait_until_drained
from benchmarks.kit.jobs import DESTINATION, PAYLOAD, connect, fetch_row
from tests.support.installation import Installation
from tests.support.waiting import eventually

_SCHEDULE = """
SELECT max(outbox.schedule(%s, n::text, now() + %s * interval '1 s', %s::json, destination => 'bench'))
  FROM generate_series(1, %s) n
"""
_FUTURE = b"""
INSERT INTO outbox.timer (tenant, topic, name, run_at, created_at, priority, idempotency_key, payload)
SELECT '', 'future', n, now() + interval '1 day' + n * interval '1 s', now(), 1, n, '{}' FROM generate_series(1, %s) n
"""
_JOBS = b"INSERT INTO outbox.job (destination, topic, payload) SELECT 'bench', 't', '{}' FROM generate_series(1, 1000)"
_PAGES = """
SELECT sum(heap_blks_read + heap_blks_hit + idx_blks_read + idx_blks_hit)::bigint
  FROM pg_statio_user_tables
 WHERE relname = 'timer'
"""
_IS_ONLY_SESSION = "SELECT count(*) = 1 FROM pg_stat_activity WHERE datname = current_database()"
_FIRED_AT = "SELECT max(created_at) FROM outbox.job WHERE topic = %s"
_HAS_DUE = "SELECT min(run_at) <= now() FROM outbox.timer WHERE failed_at IS NULL"
# All jobs created in one transaction have the same `created_at`, which is the transaction's start time.
_FIRINGS = b"SELECT DISTINCT created_at FROM outbox.job WHERE topic = 'burst' ORDER BY 1"


async def pages_so_far(dsn: str) -> int:
    """Returns the buffer count of `outbox.timer`, after waiting for other sessions to exit and report theirs."""
    with connect(dsn) as connection:
        await eventually(lambda: fetch_row(connection, _IS_ONLY_SESSION)[0], "the other sessions to end", every_s=0.1)
        return fetch_row(connection, _PAGES)[0]


async def pages_of_other_work(installation: Installation, url: str) -> int:
    """Returns the `outbox.timer` buffers read by a replica's startup, 1,000 deliveries and `relay status`."""
    before = await pages_so_far(installation.dsn)
    with connect(installation.dsn) as connection:
        async with running_replica(installation, {DESTINATION: {"url": url}}) as replica:
            connection.execute(_JOBS)
            await wait_until_drained(connection, replica)
            await installation.succeed("status")
    return await pages_so_far(installation.dsn) - before


async def delay_s(connection: psycopg.Connection, topic: str, in_s: float) -> float:
    """Schedules one timer, and returns how many seconds late it fired."""
    (run_at,) = fetch_row(connection, _SCHEDULE, topic, in_s, PAYLOAD, 1)
    fired_at = await eventually(lambda: fetch_row(connection, _FIRED_AT, topic)[0], f"the timer {topic}", every_s=0.1)
    return (fired_at - run_at).total_seconds()


async def delays_s(connection: psycopg.Connection, in_s: float, samples: int) -> dict[str, float]:
    """Measures timer delays one at a time, at random offsets from the heartbeat, so timers do not affect each other."""
    rng, found = random.Random(0), []
    for number in range(samples):
        await asyncio.sleep(rng.uniform(0.0, 5.0) if number else 0.0)
        found.append(await delay_s(connection, f"in-{in_s}-{number}", in_s))
    return {"median_s": round(statistics.median(found), 3), "worst_s": round(max(found), 3)}


async def measure_burst(connection: psycopg.Connection, timers: int) -> dict[str, float]:
    """Measures how fast simultaneously due timers fire while the replica delivers their jobs."""
    fetch_row(connection, _SCHEDULE, "burst", 0, PAYLOAD, timers)
    await eventually(lambda: not fetch_row(connection, _HAS_DUE)[0], within_s=None, every_s=0.5)
    began = [at for (at,) in connection.execute(_FIRINGS)]
    gaps_ms = [1000 * (second - first).total_seconds() for first, second in pairwise(began)]
    return {
        "seconds": round(sum(gaps_ms) / 1000, 1),
        "transactions": len(began),
        "median_ms": round(statistics.median(gaps_ms), 1),
        "worst_ms": round(max(gaps_ms), 1),
    }


async def measure(*, future: int = 1_000_000, burst: int = 100_000, samples: int = 10) -> Figures:
    """Runs all timer measurements, and prints the results."""
    results: Figures = {"future": future, "burst": burst, "samples": samples}
    async with temp_installation() as installation:
        with connect(installation.dsn) as connection:
            connection.execute(_FUTURE, [future])
            connection.execute("VACUUM (ANALYZE) outbox.timer")
        with receiver(0) as url:
            results["pages_of_other_work"] = await pages_of_other_work(installation, url)
            with connect(installation.dsn) as connection:
                async with running_replica(installation, {DESTINATION: {"url": url}}):
                    results["due_at_commit"] = await delays_s(connection, 0, samples)
                    results["due_in_6_s"] = await delays_s(connection, 6, samples)
                    results["due_together"] = await measure_burst(connection, burst)
    pp(results)
    return results
