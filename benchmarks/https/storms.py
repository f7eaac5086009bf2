"""Measures the latency of a low-traffic ("quiet") destination during a storm of TLS handshakes to other hosts.

The receiver of the storm's requests runs in a separate process.
"""

import asyncio
import contextlib
import statistics
import time
from collections.abc import AsyncIterator, Sequence
from dataclasses import dataclass

import httpx

from benchmarks.kit import cpu
from benchmarks.kit.counting_receiver import fetch_arrivals, receiver
from benchmarks.kit.tls import CertChain
from benchmarks.tenants.database import QUIET, Template, Tenants, template
from benchmarks.tenants.load import EACH_HOST, waits_ms
from benchmarks.tenants.receivers import receivers
from benchmarks.tenants.seed import TOPIC, Population
from relay.local.sandbox import Sandbox
from tests.support.percentile import p99
from tests.support.postgres import Postgres
from tests.support.queries import value
from tests.support.waiting import WAIT_TIMEOUT_S, eventually

HOSTS = 5_000
IN_FLIGHT = 512
_QUIET_PER_S = 50
_BASELINE_JOBS = 3 * _QUIET_PER_S
_SAMPLE_INTERVAL_S = 0.25
_BACKLOG = "INSERT INTO outbox.job (topic, payload) SELECT 'storm.paid', '{}' FROM generate_series(1, %(jobs)s)"
_AGES = """
SELECT ARRAY[(SELECT extract(epoch FROM now() - min(seen_at)) FROM outbox.replica),
             (SELECT extract(epoch FROM min(locked_until) - now()) FROM outbox.job WHERE status = 'running')]::float[]
"""
_FAILED = "SELECT (SELECT count(*) FROM outbox.attempt) + (SELECT count(*) FROM outbox.endpoint WHERE failures > 0)"


@dataclass(frozen=True)
class StormResult:
    """The result of one storm. The p99 values are the quiet destination's commit-to-receiver latencies.

    `failed` counts failed attempts plus endpoints with a failure. The CPU time includes the quiet destination's jobs.
    """

    p99_ms: float
    calm_p99_ms: float
    per_s: float
    ms_a_job: float
    slowest_health_check_ms: float
    oldest_beat_s: float
    shortest_lease_s: float
    memory_mib: float
    lost: int
    failed: int


@dataclass(frozen=True)
class Storms:
    """Runs handshake storms, caused by a receiver that closes every connection or by endpoints on distinct hosts."""

    template: Template
    closing_url: str
    hosts_url: str

    async def from_destination(self, jobs: int) -> StormResult:
        """Runs a storm in which one destination drains a backlog, with a new connection per job."""
        return await self._storm(self.closing_url, _BACKLOG, jobs)

    async def from_endpoints(self) -> StormResult:
        """Runs a storm in which every endpoint receives one event."""
        return await self._storm(self.hosts_url, EACH_HOST, HOSTS)

    async def _storm(self, url: str, insert: str, jobs: int) -> StormResult:
        # Plain HTTP needs no CA certificates. The client's first request is slow and blocks this process's receivers,
        # so it is sent before the measurement.
        client = httpx.AsyncClient(trust_env=False, verify=False, timeout=WAIT_TIMEOUT_S)  # noqa: S501
        async with self.template.copy() as side, client:
            await side.start()
            await _check_health(client, side)
            # Warm up the quiet destination's connection.
            await waits_ms(side, [QUIET], _QUIET_PER_S, until=lambda jobs: jobs >= 10)
            [baseline_ms] = await waits_ms(side, [QUIET], _QUIET_PER_S, until=lambda jobs: jobs >= _BASELINE_JOBS)
            await asyncio.to_thread(fetch_arrivals, url, forget=True)
            began_s, before_s = time.monotonic(), cpu.process_cpu_s(side.replica.process.pid)
            await side.connection.execute(insert.encode(), {"jobs": jobs, "first": 0, "topic": TOPIC})
            monitor = _Monitor()
            monitoring = asyncio.create_task(monitor.until_arrived(client, side, url, jobs))
            [storm_ms] = await waits_ms(side, [QUIET], _QUIET_PER_S, until=lambda _: monitoring.done())
            await monitoring
            spent_s = cpu.process_cpu_s(side.replica.process.pid) - before_s
            failed = await value(side.connection, _FAILED)
        return StormResult(
            p99_ms=round(p99(storm_ms), 1),
            calm_p99_ms=round(p99(baseline_ms), 1),
            per_s=round(monitor.arrived / (monitor.last_s - began_s)),
            ms_a_job=round(1000 * spent_s / jobs, 2),
            slowest_health_check_ms=round(max(monitor.health_checks_ms), 1),
            oldest_beat_s=round(max(monitor.beats_s), 1),
            shortest_lease_s=round(min(monitor.leases_s), 1),
            memory_mib=round(side.peak_mib),
            lost=jobs - monitor.arrived + side.ledger.counts()["lost"],
            failed=failed,
        )


class _Monitor:
    """Samples health check latency, heartbeat age, remaining lease time and the storm's progress."""

    def __init__(self) -> None:
        self.arrived, self.last_s = 0, time.monotonic()
        self.health_checks_ms: list[float] = []
        self.beats_s: list[float] = []
        self.leases_s: list[float] = []

    async def until_arrived(self, client: httpx.AsyncClient, side: Tenants, url: str, jobs: int) -> None:
        """Samples until all jobs have arrived, or until no job has arrived for `WAIT_TIMEOUT_S`."""
        counting = asyncio.create_task(
            eventually(lambda: self._is_done(url, jobs), within_s=None, every_s=_SAMPLE_INTERVAL_S)
        )
        while not counting.done():
            self.health_checks_ms.append(await _check_health(client, side))
            beat_s, lease_s = await value(side.connection, _AGES)
            self.beats_s.append(beat_s)
            self.leases_s += [lease_s] * (lease_s is not None)
            await asyncio.wait([counting], timeout=_SAMPLE_INTERVAL_S)
        await counting

    async def _is_done(self, url: str, jobs: int) -> bool:
        _, keys = await asyncio.to_thread(fetch_arrivals, url)
        if keys > self.arrived:
            self.arrived, self.last_s = keys, time.monotonic()
        return self.arrived >= jobs or time.monotonic() > self.last_s + WAIT_TIMEOUT_S


@contextlib.asynccontextmanager
async def storms(sandbox: Sandbox, postgres: Postgres, chain: CertChain) -> AsyncIterator[Storms]:
    """Sets up the storms. The endpoint hosts support tickets and keep-alive, but each gets only one request."""
    with receiver(0, chain) as closing_url, receiver(0, chain, resumes=True) as hosts_url:
        async with receivers(chain) as served:
            served.hosts_port = httpx.URL(hosts_url).port or 0
            served.destinations["storm"] = {"url": f"{closing_url}close", "max_in_flight": IN_FLIGHT}
            population = Population(tenants=0, solos=1, broken=False, hosts=HOSTS)
            yield Storms(await template(sandbox, postgres, "storms", population, served), closing_url, hosts_url)


def summarize(rounds: Sequence[StormResult]) -> StormResult:
    """Combines the rounds, using the sum for `lost` and `failed` and the median for all other fields."""
    columns = {name: [getattr(each, name) for each in rounds] for name in StormResult.__dataclass_fields__}
    return StormResult(
        **{name: (sum if name in {"lost", "failed"} else statistics.median)(c) for name, c in columns.items()}
    )


async def _check_health(client: httpx.AsyncClient, side: Tenants) -> float:
    """Returns the response time of `/livez` in milliseconds."""
    started_s = time.monotonic()
    (await client.get(f"http://127.0.0.1:{side.port}/livez")).raise_for_status()
    return 1000 * (time.monotonic() - started_s)
