"""Measures what NOTIFY and strict ordering cost concurrent producers.

The `producers` benchmark measures NOTIFY with a running replica. The `lanes` benchmark measures strict ordering.
"""

import random
import statistics
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import AsyncExitStack
from dataclasses import dataclass
from itertools import product
from typing import Annotated, NamedTuple

import psycopg

from benchmarks.catalog import Figures
from benchmarks.kit import cpu
from benchmarks.kit.counting_receiver import receiver
from benchmarks.kit.installations import installation_on, running_replica, wait_until_drained
from benchmarks.kit.jobs import DESTINATION, PAYLOAD, connect, fetch_row, truncate_outbox
from benchmarks.ours import INSERT_BY_TOPIC
from relay.local.sandbox import Sandbox
from tests.support.installation import Replica
from tests.support.postgres import Postgres

PRODUCERS = 8
NOTIFYING_PRODUCERS = 16
RATES_PER_S = (50, 200, 1_000)
_ROUNDS = 3
_RAMP_UP_S = 1.0
_SAMPLE_S = 0.05
# psycopg prepares a statement after five executions, and PostgreSQL caches a generic plan after five more.
_WARM_UP_ROWS = 12
_PLAIN = b"INSERT INTO outbox.job (topic, entity_key, payload, destination) VALUES ('t', %s, '{}', 'bench')"
_ORDERED = b"SELECT outbox.enqueue_ordered('t', %s, '{}', 'bench')"
_IDLE_FLAG_IS_SET = "SELECT coalesce(pg_sequence_last_value('outbox.idle'), 0) > 0"


@dataclass(frozen=True)
class Enqueue:
    """Wall-clock µs per row, for plain INSERTs and for `outbox.enqueue_ordered`."""

    producers: int
    entities: str
    durable: bool
    plain_us: float
    ordered_us: float


class Commits(NamedTuple):
    """One round's commits per second. `raised` is the fraction of time the idle flag was set, so inserts sent NOTIFY.

    `cpu_ms` is the CPU time of the producers' backends per commit, and `p50_ms` is the median commit latency.
    """

    per_s: float
    raised: float
    cpu_ms: float
    p50_ms: float


def _produce_us(dsn: str, statement: bytes, producers: int, rows: int, *, same: bool, durable: bool) -> float:
    """Returns the wall-clock µs per row over all concurrent producers."""
    barrier = threading.Barrier(producers + 1)

    def produce(n: int) -> None:
        with psycopg.connect(dsn, autocommit=True, prepare_threshold=1) as connection:
            connection.execute(b"SET synchronous_commit = on" if durable else b"SET synchronous_commit = off")
            barrier.wait()
            for k in range(rows):
                connection.execute(statement, ("e" if same else f"e-{n}-{k}",))
            barrier.wait()

    threads = [threading.Thread(target=produce, args=(n,)) for n in range(producers)]
    for thread in threads:
        thread.start()
    barrier.wait()
    started_s = time.monotonic()
    barrier.wait()
    took_s = time.monotonic() - started_s
    for thread in threads:
        thread.join()
    return 1e6 * took_s / (rows * producers)


def strict_order(dsn: str, rows: int) -> list[Enqueue]:
    """Measures each combination of one or many producers, shared or distinct entities, and sync or async commit."""
    found = []
    with connect(dsn) as connection:
        for producers, durable, same in product((1, PRODUCERS), (False, True), (False, True)):
            truncate_outbox(connection)
            # Alternate the two statements, so that background load affects both equally.
            rounds = [
                [
                    _produce_us(dsn, statement, producers, rows // producers, same=same, durable=durable)
                    for statement in (_PLAIN, _ORDERED)
                ]
                for _ in range(_ROUNDS)
            ]
            plain_us, ordered_us = (statistics.median(each) for each in zip(*rounds, strict=True))
            found.append(Enqueue(producers, "same" if same else "different", durable, plain_us, ordered_us))
    return found


def _commit_at_rate(
    connections: Sequence[psycopg.Connection], per_s: int, seconds: float, sample: Callable[[], object]
) -> list[float]:
    """Commits rows at random times, at a combined rate of `per_s`. Returns each commit's latency in ms."""
    ends_s = time.monotonic() + seconds

    def produce(connection: psycopg.Connection) -> list[float]:
        rng, took_ms, due_s = random.Random(), [], time.monotonic()
        while max(due_s := due_s + rng.expovariate(per_s / len(connections)), time.monotonic()) < ends_s:
            time.sleep(max(0.0, due_s - time.monotonic()))
            began_s = time.monotonic()
            connection.execute(INSERT_BY_TOPIC, (PAYLOAD, f"order-{rng.getrandbits(48)}"))
            took_ms.append(1000 * (time.monotonic() - began_s))
        return took_ms

    with ThreadPoolExecutor(len(connections)) as threads:
        producing = [threads.submit(produce, connection) for connection in connections]
        while wait(producing, timeout=_SAMPLE_S).not_done:
            sample()
        return [ms for each in producing for ms in each.result()]


async def _run_round(
    replica: Replica, watcher: psycopg.Connection, connections: Sequence[psycopg.Connection], per_s: int, seconds: float
) -> Commits:
    """Measures one round after the idle flag has adapted to the rate, and then waits until all jobs are delivered."""

    def backends_s() -> float:
        return sum(cpu.process_cpu_s(connection.info.backend_pid) for connection in connections)

    _commit_at_rate(connections, per_s, _RAMP_UP_S, lambda: None)
    raised: list[bool] = []
    before_s = backends_s()
    took_ms = _commit_at_rate(
        connections, per_s, seconds, lambda: raised.append(fetch_row(watcher, _IDLE_FLAG_IS_SET)[0])
    )
    cpu_ms = 1000 * (backends_s() - before_s) / len(took_ms)
    await wait_until_drained(watcher, replica)
    return Commits(len(took_ms) / seconds, statistics.mean(raised), cpu_ms, statistics.median(took_ms))


async def notify(seconds: float = 2.0, turns: int = 5) -> dict[int, dict[bool, list[Commits]]]:
    """Alternates rounds with `replica.notify` on and off at each rate, each with its own database and replica."""
    found: dict[int, dict[bool, list[Commits]]] = {per_s: {True: [], False: []} for per_s in RATES_PER_S}
    with Sandbox() as sandbox, Postgres(sandbox, tcp=True) as postgres, receiver(0) as url:
        async with AsyncExitStack() as stack:
            sides, destinations = {}, {DESTINATION: {"url": url, "topics": ["bench"]}}
            for is_on in (True, False):
                installation = await stack.enter_async_context(installation_on(sandbox, postgres, f"notify_{is_on:d}"))
                replica = await stack.enter_async_context(
                    running_replica(installation, destinations, replica={"notify": is_on})
                )
                watcher, *connections = (
                    stack.enter_context(connect(installation.dsn)) for _ in range(1 + NOTIFYING_PRODUCERS)
                )
                for connection in connections * _WARM_UP_ROWS:
                    connection.execute(INSERT_BY_TOPIC, (PAYLOAD, None))
                sides[is_on] = replica, watcher, connections
            for per_s, round_index in product(RATES_PER_S, range(turns)):
                for is_on in (True, False) if round_index % 2 else (False, True):
                    found[per_s][is_on].append(await _run_round(*sides[is_on], per_s, seconds))
    return found


def print_table(found: Mapping[int, Mapping[bool, Sequence[Commits]]]) -> None:
    """Prints the medians of the rounds, and the median and range of the NOTIFY overhead in paired rounds."""
    print(f"\nCost of NOTIFY for {NOTIFYING_PRODUCERS} producers that commit one job at a time:")
    print(f"{'offered/s':>10}{'notify':>8}{'commits/s':>11}{'idle flag on':>13}{'CPU ms':>8}{'p50 ms':>8}")
    for per_s, sides in found.items():
        for is_on, rounds in sides.items():
            each = Commits(*map(statistics.median, zip(*rounds, strict=True)))
            print(f"{per_s:10}{'on' if is_on else 'off':>8}{each.per_s:11.0f}{each.raised:13.0%}", end="")
            print(f"{each.cpu_ms:8.3f}{each.p50_ms:8.2f}")
        for name in ("cpu_ms", "p50_ms"):
            added = [getattr(on, name) - getattr(off, name) for on, off in zip(sides[True], sides[False], strict=True)]
            print(f"{'':12}NOTIFY adds {statistics.median(added):.3f} to {name} ({min(added):.3f} to {max(added):.3f})")


async def measure(*, seconds: Annotated[float, "duration of each round"] = 2.0, turns: int = 5) -> Figures:
    """Measures and prints the cost of NOTIFY."""
    found = await notify(seconds, turns)
    print_table(found)
    rows = [
        {"offered_per_s": per_s, "notify": is_on, **each._asdict()}
        for per_s, sides in found.items()
        for is_on, commits in sides.items()
        for each in commits
    ]
    return {"turns": rows}
