"""Measures what strict ordering costs concurrent producers, for the `lanes` benchmark."""

import statistics
import threading
import time
from dataclasses import dataclass
from itertools import product

import psycopg

from benchmarks.kit.jobs import connect, truncate_outbox

PRODUCERS = 8
_ROUNDS = 3
_PLAIN = b"INSERT INTO outbox.job (topic, entity_key, payload, destination) VALUES ('t', %s, '{}', 'bench')"
_ORDERED = b"SELECT outbox.enqueue_ordered('t', %s, '{}', 'bench')"


@dataclass(frozen=True)
class Enqueue:
    """Wall-clock µs per row, for plain INSERTs and for `outbox.enqueue_ordered`."""

    producers: int
    entities: str
    durable: bool
    plain_us: float
    ordered_us: float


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
