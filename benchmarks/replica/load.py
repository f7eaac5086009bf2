"""Measures delivery latency at fractions of a replica's maximum throughput, with NOTIFY, polling and PgBouncer."""

import asyncio
import contextlib
import json
import time
from collections.abc import Iterator
from dataclasses import dataclass, replace

import psycopg

from benchmarks.kit.arrivals import Arrivals
from benchmarks.kit.running import in_thread
from benchmarks.kit.side_runner import SideRunner
from benchmarks.kit.sides import RELAY, Side
from relay.local.sandbox import Sandbox
from tests.support.pooler import pgbouncer
from tests.support.postgres import Postgres
from tests.support.waiting import eventually

SHARES = (0.25, 0.5, 0.75)
_TICK_S = 0.01
_INSERT = (
    "INSERT INTO outbox.job (topic, destination, payload)"
    " SELECT 'bench', 'bench', to_json(repeat('x', 498)) FROM generate_series(1, %s) RETURNING id"
)


@dataclass(frozen=True)
class LoadResult:
    """Sorted commit-to-receiver latencies in ms, at the fraction `share` of the maximum throughput `max_per_s`."""

    mode: str
    share: float
    max_per_s: float
    ms: list[float]

    def percentile(self, share: float) -> float:
        """Returns the latency at the percentile `share`, from 0 to 100."""
        return self.ms[min(len(self.ms) - 1, int(share / 100 * len(self.ms)))]


async def _max_per_s(arrivals: Arrivals, connection: psycopg.AsyncConnection, jobs: int) -> float:
    arrivals.at_s.clear()
    await connection.execute(_INSERT, (jobs,))
    await eventually(lambda: len(arrivals.at_s) >= jobs, within_s=None, every_s=_TICK_S)
    at_s = sorted(arrivals.at_s.values())
    return jobs / (at_s[-1] - at_s[0])


async def _latencies_ms(
    arrivals: Arrivals, connection: psycopg.AsyncConnection, rate_per_s: float, seconds: float
) -> list[float]:
    """Commits a few jobs every 10 ms to imitate several producers, and returns the sorted latencies in ms."""
    committed_s: dict[int, float] = {}
    began_s, inserted = time.monotonic(), 0
    while (since_s := time.monotonic() - began_s) < seconds:
        if (due := int(since_s * rate_per_s) - inserted) > 0:
            rows = await (await connection.execute(_INSERT, (due,))).fetchall()
            committed_s |= dict.fromkeys((row[0] for row in rows), time.monotonic())
            inserted += due
        await asyncio.sleep(_TICK_S)
    await eventually(lambda: committed_s.keys() <= arrivals.at_s.keys(), within_s=None, every_s=_TICK_S)
    # Clamp at zero: this event loop may read a request before the reply to the commit that caused it.
    return sorted(max(0.0, 1000 * (arrivals.at_s[job] - at_s)) for job, at_s in committed_s.items())


async def _measure_mode(runner: SideRunner, mode: str, seconds: float) -> list[LoadResult]:
    async with (
        Arrivals() as arrivals,
        in_thread(runner.running(arrivals.url("/"))),
        await psycopg.AsyncConnection.connect(runner.dsn, autocommit=True) as connection,
    ):
        max_per_s = await _max_per_s(arrivals, connection, 5_000)
        return [
            LoadResult(mode, share, max_per_s, await _latencies_ms(arrivals, connection, share * max_per_s, seconds))
            for share in SHARES
        ]


@contextlib.contextmanager
def _modes(sandbox: Sandbox, postgres: Postgres) -> Iterator[dict[str, SideRunner]]:
    """Yields a runner for each way of detecting new jobs. With PgBouncer, LISTEN bypasses the pooler or is off."""

    def runner(settings: dict[str, object]) -> SideRunner:
        side: Side = replace(RELAY, environment={"BENCH_SETTINGS": json.dumps(settings)})
        return SideRunner(sandbox, postgres, side)

    pooled, polling = SideRunner(sandbox, postgres, RELAY), SideRunner(sandbox, postgres, RELAY)
    with pgbouncer(sandbox, pooled.dsn) as dsn, pgbouncer(sandbox, polling.dsn) as polled_dsn:
        database = {"dsn": dsn, "listen_dsn": pooled.dsn, "prepared_statements": False}
        pooled.environment["BENCH_SETTINGS"] = json.dumps({"database": database})
        database = {"dsn": polled_dsn, "prepared_statements": False}
        polling.environment["BENCH_SETTINGS"] = json.dumps({"database": database, "replica": {"notify": False}})
        yield {
            "NOTIFY": runner({}),
            "polling": runner({"replica": {"notify": False}}),
            "PgBouncer, direct LISTEN": pooled,
            "PgBouncer, polling": polling,
        }


def measure_under_load(sandbox: Sandbox, postgres: Postgres, seconds: float) -> list[LoadResult]:
    """Measures each way of detecting jobs at each fraction in `SHARES` of its own maximum throughput."""
    with _modes(sandbox, postgres) as modes:
        return [each for mode, runner in modes.items() for each in asyncio.run(_measure_mode(runner, mode, seconds))]
