"""What tracing costs: deliveries per CPU second of one replica with it off, at 1 % and at 100 %, side by side.

Every job has a producer's context; at 1 % one in a hundred is sampled. In each round the three take turns, and their
ratios are taken within the round, so that what the machine does besides hits all of them. The CPU time is that of the
replica's process, its exporter included, until it has ended and exported everything.
"""

import resource
import statistics
from collections.abc import Mapping

import psycopg

from benchmarks import cpu
from benchmarks.catalog import Figures
from benchmarks.counter import arrived, receiver
from benchmarks.installed import drained, installed, serving
from benchmarks.jobs import NAME, connect, empty
from tests.support.installation import Installation
from tests.support.waiting import eventually

SHARES = {"off": 1.0, "1 %": 0.01, "100 %": 1.0}
SLOTS = 64
WARM_UP = 600  # more than the SDK's batch of 512 spans
_INSERT = b"""
INSERT INTO outbox.job (topic, destination, payload, traceparent)
SELECT 'bench', 'bench', to_json(repeat('x', 498)),
       '00-' || md5(n::text) || '-' || left(md5(n::text), 16)
       || CASE WHEN n %% 100 < 100 * %(share)s THEN '-01' ELSE '-00' END
  FROM generate_series(1, %(jobs)s) AS n
"""


def variables(side: str, collector: str) -> Mapping[str, str]:
    """OpenTelemetry's variables for a replica that exports that share."""
    if side == "off":
        return {}
    return {
        "OTEL_EXPORTER_OTLP_TRACES_ENDPOINT": collector,
        "OTEL_METRICS_EXPORTER": "none",
        "OTEL_TRACES_SAMPLER": "parentbased_traceidratio",
        "OTEL_TRACES_SAMPLER_ARG": str(SHARES[side]),
    }


async def deliveries_per_cpu_s(
    installation: Installation, connection: psycopg.Connection, url: str, side: str, jobs: int, collector: str
) -> float:
    """One replica delivers so many jobs to `url`."""
    empty(connection)
    destinations = {NAME: {"url": url, "max_in_flight": SLOTS}}
    installation.environment = {
        **{name: value for name, value in installation.environment.items() if not name.startswith("OTEL_")},
        **variables(side, collector),
    }
    async with serving(installation, destinations, log={"level": "warning"}) as replica:
        # What comes first opens connections, and the first batch that is full imports what exports it.
        connection.execute(_INSERT, {"share": 1.0, "jobs": WARM_UP})
        await drained(connection, replica)
        if side != "off":
            await eventually(lambda: arrived(collector, forget=True)[0], "the first spans", every_s=0.05)
        before_s = _ended_children_s() + cpu.process_s(replica.process.pid)
        connection.execute(_INSERT, {"share": SHARES[side], "jobs": jobs})
        await drained(connection, replica)
    return jobs / (_ended_children_s() - before_s)


def _ended_children_s() -> float:
    """CPU seconds of all child processes that have ended."""
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


async def measure(*, rounds: int = 9, jobs: int = 10_000) -> Figures:
    """Prints the table. The sides begin a round in turn."""
    found: dict[str, list[float]] = {side: [] for side in SHARES}
    order = list(SHARES)
    async with installed() as installation:
        with receiver(0) as url, receiver(0) as collector, connect(installation.dsn) as connection:
            for _ in range(rounds):
                for side in order:
                    found[side].append(await deliveries_per_cpu_s(installation, connection, url, side, jobs, collector))
                order = [*order[1:], order[0]]
    return report(found, jobs)


def report(found: Mapping[str, list[float]], jobs: int) -> Figures:
    """The medians, and of the ratios within each round the median, least and most."""
    print(f"\n{len(found['off'])} paired rounds of {jobs} jobs, {SLOTS} in flight\n")
    print(f"{'tracing':10}{'deliveries per CPU s':>22}{'of off':>9}{'least':>8}{'most':>8}")
    figures: dict[str, float] = {"rounds": len(found["off"]), "jobs": jobs}
    for side, each in found.items():
        ratios = [mine / off for mine, off in zip(each, found["off"], strict=True)]
        median, ratio = statistics.median(each), statistics.median(ratios)
        print(f"{side:10}{median:22.0f}{ratio:9.2f}{min(ratios):8.2f}{max(ratios):8.2f}")
        name = side.removesuffix(" %")
        figures[f"deliveries_per_cpu_s_{name}"] = round(median)
        figures[f"ratio_{name}"] = round(ratio, 3)
    return figures
