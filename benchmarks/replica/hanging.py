"""Measures, with a real replica, how one hanging destination affects the latency of 19 others.

Each pair consists of two runs. In one, the destination has a backlog and never responds before its deadline. In the
other, nothing hangs. The ratio of the other destinations' median commit-to-receiver latencies is taken within each
pair, because the machine's speed can change within a minute. The result is the median of these ratios.
"""

import asyncio
import statistics
import time
from pprint import pp
from typing import Annotated

import psycopg

from benchmarks.catalog import Figures
from benchmarks.kit.arrivals import HANGING_PATH, Arrivals
from benchmarks.kit.installations import running_replica, temp_installation
from benchmarks.kit.jobs import connect, truncate_outbox
from tests.support.installation import Installation
from tests.support.queries import value
from tests.support.waiting import eventually

OTHERS = tuple(f"other-{number}" for number in range(19))
SLOTS = 64
BACKLOG = 2_000
_EVERY_S = 0.01
_INSERT = "INSERT INTO outbox.job (topic, destination, payload) VALUES ('t', %s, '{}') RETURNING id"
_BACKLOG = (
    "INSERT INTO outbox.job (topic, destination, payload) SELECT 't', 'hanging', '{}' FROM generate_series(1, %s)"
)


async def _waits_ms(arrivals: Arrivals, connection: psycopg.AsyncConnection, seconds: float) -> list[float]:
    """Commits a job to a healthy destination every 10 ms, and returns the commit-to-receiver latencies."""
    committed_s: dict[int, float] = {}
    for n in range(int(seconds / _EVERY_S)):
        job = await value(connection, _INSERT, OTHERS[n % len(OTHERS)])
        committed_s[job] = time.monotonic()
        await asyncio.sleep(_EVERY_S)
    await eventually(
        lambda: committed_s.keys() <= arrivals.at_s.keys(), "the healthy destinations' jobs", every_s=_EVERY_S
    )
    # Skip each destination's first job, which has to open a connection.
    counted = list(committed_s.items())[len(OTHERS) :]
    return [1000 * (arrivals.at_s[job] - at_s) for job, at_s in counted]


async def _run(installation: Installation, seconds: float, *, hang: bool) -> float:
    """Returns the healthy destinations' median latency in ms for one run."""
    with connect(installation.dsn) as connection:
        truncate_outbox(connection)
    async with (
        Arrivals() as arrivals,
        await psycopg.AsyncConnection.connect(installation.dsn, autocommit=True) as connection,
    ):
        arrivals.hang = hang
        urls = {"hanging": arrivals.url(HANGING_PATH), **dict.fromkeys(OTHERS, arrivals.url("/"))}
        async with running_replica(
            installation, {name: {"url": url, "max_in_flight": SLOTS} for name, url in urls.items()}
        ):
            if hang:
                await connection.execute(_BACKLOG, (BACKLOG,))
                await eventually(lambda: arrivals.hung >= SLOTS, "a request in each slot", every_s=_EVERY_S)
            waits_ms = await _waits_ms(arrivals, connection, seconds)
            # Drop the backlog and release the hanging requests, so that the replica can shut down quickly.
            await connection.execute("DELETE FROM outbox.job WHERE status = 'pending'")
            arrivals.release()
    return statistics.median(waits_ms)


async def measure(
    *, pairs: int = 5, seconds: Annotated[float, "duration of each run, which must be below the 15 s deadline"] = 8.0
) -> Figures:
    """Prints each pair's median latencies in ms, alternating which of the two runs goes first."""
    medians: dict[bool, list[float]] = {True: [], False: []}
    async with temp_installation() as installation:
        for number in range(pairs):
            for hang in (True, False) if number % 2 else (False, True):
                medians[hang].append(await _run(installation, seconds, hang=hang))
    ratio = statistics.median(hanging / usual for hanging, usual in zip(medians[True], medians[False], strict=True))
    results = {
        "others_latency_beside_a_hanging_destination": round(ratio, 3),
        "hanging_ms": [round(each, 2) for each in medians[True]],
        "usual_ms": [round(each, 2) for each in medians[False]],
    }
    pp(results)
    return results
