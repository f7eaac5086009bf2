"""Measures the cost of idle destinations: a replica with 1 to 5,000 destinations, idle and with a single job.

When NOTIFY identifies the destination of a new job, the replica claims from that destination only. It also polls all
destinations occasionally, which accounts for the buffers and CPU time while idle. A scrape is one `/metrics` request.
"""

import asyncio
import contextlib
import statistics
import urllib.error
import urllib.request
from collections.abc import Sequence
from dataclasses import asdict, dataclass
from typing import Annotated

import psycopg

from benchmarks.catalog import Figures
from benchmarks.kit import cpu
from benchmarks.kit.counting_receiver import receiver
from benchmarks.kit.installations import installation_on, running_replica, wait_until_drained
from benchmarks.kit.jobs import DESTINATION, connect, fetch_row, truncate_outbox
from benchmarks.kit.side_runner import instrumented_postgres
from relay.local.sandbox import Sandbox
from tests.support.installation import Installation, Replica
from tests.support.ports import free_port
from tests.support.postgres import Postgres
from tests.support.waiting import eventually

DESTINATIONS = (1, 20, 1_000, 5_000)
FEW, MANY = 10, 5_000
_SCRAPES = 5
PROBES = 21
_FAST_POLL_S = 3.0  # the replica polls quickly for this long before it goes idle
# A replica counts as idle when it uses less than this fraction of a core. After a minute, it is measured regardless.
_IDLE_CORE_FRACTION, _IDLE_WITHIN_S = 0.05, 60
_POLL_STATS = """
SELECT coalesce(sum(s.calls), 0)::bigint, coalesce(sum(s.shared_blks_hit + s.shared_blks_read), 0)::bigint
  FROM pg_stat_statements s
 WHERE s.dbid = (SELECT d.oid FROM pg_database d WHERE d.datname = current_database())
   AND (s.query LIKE '%due AS MATERIALIZED%' OR s.query LIKE '%RECURSIVE front%')
   AND s.query NOT LIKE '%pg_stat_statements%'
"""
_INSERT = b"INSERT INTO outbox.job (topic, destination, payload) VALUES ('t', 'bench', '{}')"


@dataclass(frozen=True)
class IdleCost:
    """The costs for one number of destinations.

    The `_per_s` fields cover one idle second: claims and polls (`looks_per_s`), their buffers, and CPU time.
    `pages_a_job` is the buffer count for one job, and `scrape_ms` is the CPU time of one scrape.
    """

    destinations: int
    looks_per_s: float
    pages_per_s: float
    client_ms_per_s: float
    postgres_ms_per_s: float
    pages_a_job: float | None
    scrape_ms: float


def _poll_stats(connection: psycopg.Connection) -> tuple[int, int]:
    calls, pages = fetch_row(connection, _POLL_STATS)
    return calls, pages


async def _measure_idle(
    postgres: Postgres, installation: Installation, destinations: int, seconds: float, probes: int
) -> IdleCost:
    assert postgres.pid is not None
    with receiver(0) as url, connect(installation.dsn) as connection:
        truncate_outbox(connection)
        named = {DESTINATION: {"url": url}, **{f"other-{n}": {"url": url} for n in range(destinations - 1)}}
        port = free_port()
        async with running_replica(installation, named, web={"port": port}) as replica:
            await eventually(lambda: _is_ready(port), "/readyz", within_s=None, every_s=0.05)
            await _wait_until_idle(postgres, replica)
            calls, pages = _poll_stats(connection)
            meter = cpu.Meter(postgres, [replica.process])
            await asyncio.sleep(seconds)
            spent = meter.spent()
            now_calls, now_pages = _poll_stats(connection)
            scraping = cpu.Meter(postgres, [replica.process])
            for _ in range(_SCRAPES):
                _get(port, "/metrics")
            scrape_ms = 1000 * scraping.spent().client_s / _SCRAPES
        pages_a_job = None
        if probes:
            # Use a long poll interval, so that a poll of all destinations rarely coincides with a measured job.
            async with running_replica(installation, named, replica={"poll_s": 60}) as replica:
                await _wait_until_quiet(connection)
                pages_a_job = statistics.median([await _pages_per_job(connection, replica) for _ in range(probes)])
    return IdleCost(
        destinations,
        (now_calls - calls) / seconds,
        (now_pages - pages) / seconds,
        1000 * spent.client_s / seconds,
        1000 * spent.postgres_s / seconds,
        pages_a_job,
        scrape_ms,
    )


def _get(port: int, path: str) -> None:
    with urllib.request.urlopen(f"http://127.0.0.1:{port}{path}", timeout=60) as response:
        response.read()


def _is_ready(port: int) -> bool:
    """Whether the replica's `/readyz` reports that it is ready."""
    with contextlib.suppress(urllib.error.URLError, ConnectionError):
        _get(port, "/readyz")
        return True
    return False


async def _wait_until_idle(postgres: Postgres, replica: Replica) -> None:
    """Waits until the replica has finished its startup work, as shown by low CPU usage."""

    async def is_idle() -> bool:
        meter = cpu.Meter(postgres, [replica.process])
        await asyncio.sleep(2)
        return meter.spent().client_s < 2 * _IDLE_CORE_FRACTION

    await asyncio.sleep(_FAST_POLL_S)
    with contextlib.suppress(TimeoutError):
        await eventually(is_idle, within_s=_IDLE_WITHIN_S, every_s=0)


async def _wait_until_quiet(connection: psycopg.Connection) -> None:
    """Waits until the replica's polling has backed off so far that 2 s pass without a claim or poll."""

    async def is_quiet() -> bool:
        before = _poll_stats(connection)
        await asyncio.sleep(2)
        return _poll_stats(connection) == before

    await eventually(is_quiet, within_s=None, every_s=0)


async def _pages_per_job(connection: psycopg.Connection, replica: Replica) -> int:
    """Returns the buffers that claims and polls access from a job's INSERT until its delivery is recorded."""
    _, before = _poll_stats(connection)
    connection.execute(_INSERT)
    await wait_until_drained(connection, replica, every_s=0.01)
    return _poll_stats(connection)[1] - before


async def measure_destinations(
    sandbox: Sandbox,
    postgres: Postgres,
    seconds: float,
    numbers: Sequence[int] = DESTINATIONS,
    *,
    probes: int = PROBES,
) -> list[IdleCost]:
    """Measures each number of destinations in `numbers`. The buffers per job are the median of `probes` jobs."""
    async with installation_on(sandbox, postgres, "_".join(["many", *map(str, numbers)])) as installation:
        return [await _measure_idle(postgres, installation, destinations, seconds, probes) for destinations in numbers]


async def measure_scaling(sandbox: Sandbox, postgres: Postgres, seconds: float) -> dict[str, object]:
    """Returns the CPU time of an idle replica and of a scrape with 5,000 destinations, relative to 10."""
    few, many = found = await measure_destinations(sandbox, postgres, seconds, (FEW, MANY), probes=0)
    print_table(found)
    # Assume at least one clock tick (10 ms) of CPU time, to avoid dividing by zero.
    tick_ms = 10 / seconds
    return {
        "idle_cpu_5000_vs_10": round(many.client_ms_per_s / max(few.client_ms_per_s, tick_ms), 1),
        "scrape_cpu_5000_vs_10": round(many.scrape_ms / max(few.scrape_ms, 10 / _SCRAPES), 1),
    }


def print_table(found: Sequence[IdleCost]) -> None:
    """Prints one row per number of destinations."""
    print("\nCost of idle destinations per second, and the cost of one job and one scrape:")
    print(
        f"{'destinations':>13}{'polls':>8}{'pages':>8}{'client ms':>11}{'PG ms':>7}{'pages/job':>13}{'scrape ms':>11}"
    )
    for each in found:
        pages_a_job = "–" if each.pages_a_job is None else f"{each.pages_a_job:.0f}"
        print(
            f"{each.destinations:13}{each.looks_per_s:8.1f}{each.pages_per_s:8.0f}"
            f"{each.client_ms_per_s:11.1f}{each.postgres_ms_per_s:7.1f}"
            f"{pages_a_job:>13}{each.scrape_ms:11.0f}",
            flush=True,
        )


async def measure(*, seconds: Annotated[float, "duration of each idle measurement"] = 10.0) -> Figures:
    """Prints the table."""
    with Sandbox() as sandbox, instrumented_postgres(sandbox) as postgres:
        found = await measure_destinations(sandbox, postgres, seconds)
    print_table(found)
    return {"rows": [asdict(each) for each in found]}
