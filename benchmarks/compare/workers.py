"""Compares the textbook queue with N workers to the relay with N requests in flight, with PostgreSQL on one core.

The setup follows published SKIP LOCKED experiments. The work takes 100 ms or 0 ms, simulated by the receiver's response
time. All workers share a pool of 20 connections, and use the textbook queue's own table.
"""

from collections.abc import Iterable, Iterator

from benchmarks.kit.side_runner import instrumented_postgres
from benchmarks.kit.sides import LEAN_TEXTBOOK, RELAY
from benchmarks.kit.steady import SteadyState, measure_steady_state
from relay.local.sandbox import Sandbox

WORKERS = (1, 8, 32, 128)
DELAYS_S = (0.1, 0.0)


def measure_workers(seconds: float) -> Iterator[SteadyState]:
    """Measures both systems at each concurrency and delay. Each run gets a new server, free of earlier dead tuples."""
    for delay_s in DELAYS_S:
        for side in (LEAN_TEXTBOOK, RELAY):
            for number in WORKERS:
                with Sandbox() as sandbox, instrumented_postgres(sandbox, core=0) as postgres:
                    yield measure_steady_state(sandbox, postgres, side, number, delay_s, seconds)


def print_table(found: Iterable[SteadyState]) -> None:
    """Prints throughput, its fraction of the ideal, and CPU usage, as soon as each result is available."""
    print(
        f"\nThroughput by number of workers or concurrent requests, with PostgreSQL on one core:\n"
        f"{'':24}{'response':>9}{'workers':>9}{'jobs/s':>8}"
        f"{'vs ideal':>10}{'own CPU':>10}{'PG CPU':>9}{'PG ms':>8}"
    )
    for each in found:
        ideal = f"{each.vs_ideal:10.2f}" if each.delay_s else f"{'–':>10}"
        print(
            f"{each.side:24}{1000 * each.delay_s:6.0f} ms{each.in_flight:9}{each.per_s:8.0f}{ideal}"
            f"{each.client_core:10.2f}{each.postgres_core:9.2f}{each.postgres_ms:8.3f}",
            flush=True,
        )
