"""Measures how throughput and PostgreSQL's cost per job scale with replicas that are each limited by their slots.

Each replica has few slots, so that the replicas, PostgreSQL and the receiver together do not saturate the machine.
"""

import contextlib
import signal
import time
from dataclasses import asdict, dataclass

from benchmarks.catalog import Figures
from benchmarks.kit import cpu
from benchmarks.kit.counting_receiver import fetch_arrivals, receiver
from benchmarks.kit.jobs import fetch_row
from benchmarks.kit.side_runner import SideRunner, instrumented_postgres
from benchmarks.kit.sides import ONE_JOB_PER_LANE
from relay.local.sandbox import Sandbox
from tests.support.waiting import eventually_sync

REPLICAS = (1, 2, 4, 8)
SLOTS = 16
RESPONSE_S = 0.1
_RAMP_UP_S = 2.0
_STARTED = "SELECT count(*) FROM outbox.replica"


@dataclass(frozen=True)
class ScalingResult:
    """The combined throughput of all replicas, and the CPU time per job of PostgreSQL and of the replicas."""

    per_s: float
    postgres_ms: float
    client_ms: float


def measure_replicas(replicas: int, seconds: float) -> ScalingResult:
    """Measures `replicas` replicas on a backlog of ordered jobs, on a new server without earlier runs' dead tuples."""
    with Sandbox() as sandbox, instrumented_postgres(sandbox) as postgres, receiver(1000 * RESPONSE_S) as url:
        runner = SideRunner(sandbox, postgres, ONE_JOB_PER_LANE)
        with runner.connect() as connection, contextlib.ExitStack() as stack:
            processes = [stack.enter_context(runner.running(url, SLOTS)) for _ in range(replicas)]
            eventually_sync(
                lambda: fetch_row(connection, _STARTED) == (replicas,), "the start of all replicas", every_s=0.05
            )
            for process in processes:
                process.send_signal(signal.SIGSTOP)
            runner.insert(int(replicas * SLOTS / RESPONSE_S * (_RAMP_UP_S + seconds + 1)), 500)
            connection.execute("ANALYZE")
            for process in processes:
                process.send_signal(signal.SIGCONT)
            time.sleep(_RAMP_UP_S)
            before, meter = fetch_arrivals(url)[1], cpu.Meter(postgres, processes)
            time.sleep(seconds)
            jobs, spent = fetch_arrivals(url)[1] - before, meter.spent()
    return ScalingResult(jobs / spent.wall_s, 1000 * spent.postgres_s / jobs, 1000 * spent.client_s / jobs)


def table(seconds: float) -> dict[int, ScalingResult]:
    """Measures and prints a row for each number of replicas."""
    print(f"\nScaling with {SLOTS} slots per replica and a receiver that responds in {1000 * RESPONSE_S:g} ms:")
    print(f"{'replicas':>9}{'jobs/s':>8}{'speedup':>11}{'PG ms':>7}{'client ms':>11}")
    found = {}
    for number in REPLICAS:
        each = found[number] = measure_replicas(number, seconds)
        speedup = each.per_s / found[1].per_s
        print(f"{number:9}{each.per_s:8.0f}{speedup:11.2f}{each.postgres_ms:7.2f}{each.client_ms:11.2f}", flush=True)
    return found


def measure(*, seconds: float = 20) -> Figures:
    """Prints the table."""
    return {str(number): asdict(each) for number, each in table(seconds).items()}
