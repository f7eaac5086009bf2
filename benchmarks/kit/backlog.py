"""Runs one time-limited round of a sender on a backlog, with a receiver that checks for loss and ordering."""

import asyncio
import json
import random
import re
import signal
import statistics
import subprocess
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass

import psycopg

from benchmarks.kit import cpu
from benchmarks.kit.payloads import order_json
from benchmarks.kit.side_runner import SideRunner
from benchmarks.kit.sides import SLOTS, Side
from benchmarks.peers.commands import Job
from relay.local.sandbox import Sandbox
from tests.support import oracle
from tests.support.postgres import Postgres
from tests.support.sink import RESPONSE_WITH_LENGTH, Sink, listening
from tests.support.waiting import eventually_sync

_PAYLOAD_BYTES = 500
_BATCH_SIZE = 1_000
# PostgreSQL compresses each value separately, so reusing orders shortens the setup without changing any cost.
_DISTINCT_ORDERS = 500
# Senders may wrap or reformat a payload, but none changes the contents of a JSON string.
_NUMBER = re.compile(rb'"job (\d+) ')


@dataclass(frozen=True)
class Sender:
    """A running, warmed-up system. `load` commits a backlog, which the system does not process until `release`.

    `left` is a query that counts undelivered jobs. `clients` are the system's processes other than PostgreSQL.
    """

    postgres: Postgres
    connection: psycopg.Connection
    left: str
    clients: Sequence[subprocess.Popen[bytes]]
    load: Callable[[Sequence[Job]], object]
    release: Callable[[], object]
    is_relay: bool = False


#: Starts a sender that delivers to the given URL.
SenderFactory = Callable[[str], AbstractContextManager[Sender]]


@dataclass(frozen=True)
class RoundResult:
    """One round's throughput, CPU time per job and error counts.

    `out_of_order` is computed by `count_inversions`.
    """

    per_s: float
    client_ms: float
    postgres_ms: float
    missing: int
    repeated: int
    unsigned: int
    out_of_order: int


def summarize(rounds: Sequence[RoundResult]) -> RoundResult:
    """Combines the rounds, using the median for rates and times and the sum for counts."""
    return RoundResult(
        per_s=round(statistics.median(each.per_s for each in rounds), 1),
        client_ms=round(statistics.median(each.client_ms for each in rounds), 3),
        postgres_ms=round(statistics.median(each.postgres_ms for each in rounds), 3),
        missing=sum(each.missing for each in rounds),
        repeated=sum(each.repeated for each in rounds),
        unsigned=sum(each.unsigned for each in rounds),
        out_of_order=sum(each.out_of_order for each in rounds),
    )


def numbered_jobs(count: int, entities: int, *, order_bytes: int | None = None) -> list[Job]:
    """Returns jobs whose payloads contain their index. The jobs are unordered if `entities` is 0.

    A payload is a 500-byte string, or a realistic order of about `order_bytes` bytes if that is given.

    Entities are chosen at random, so that some jobs of an entity are close enough for a sender to swap them.
    """
    choose = random.Random(0).randrange  # a fixed seed gives every system the same jobs
    if order_bytes:
        orders = [order_json(random.Random(seed), order_bytes) for seed in range(_DISTINCT_ORDERS)]
        payloads = (f'{{"label": "job {n} ", "order": {orders[n % len(orders)]}}}' for n in range(count))
    else:
        payloads = (json.dumps(f"job {number} ".ljust(_PAYLOAD_BYTES - 2, "x")) for number in range(count))
    return [(payload, f"entity-{choose(entities)}" if entities else None) for payload in payloads]


@contextmanager
def start_sender(sandbox: Sandbox, postgres: Postgres, side: Side, url: str, slots: int = SLOTS) -> Iterator[Sender]:
    """Starts a system in its own database. Its process is suspended while the backlog is inserted."""
    runner = SideRunner(sandbox, postgres, side)
    with runner.running(url, slots) as process, runner.connect() as connection:

        def load(jobs: Sequence[Job]) -> None:
            process.send_signal(signal.SIGSTOP)
            with runner.producer() as put:
                for start in range(0, len(jobs), _BATCH_SIZE):
                    put(jobs[start : start + _BATCH_SIZE])

        def release() -> None:
            process.send_signal(signal.SIGCONT)

        yield Sender(postgres, connection, side.left, [process], load, release, side.is_relay)


def run_round(start: SenderFactory, jobs: Sequence[Job], *, response_ms: float, seconds: float) -> RoundResult:
    """Measures from the release of the backlog until every job is delivered and recorded, or for `seconds`."""
    requests: list[bytes] = []

    def handle(sink: Sink, _head: bytes, request: bytes) -> None:
        requests.append(request)
        if response_ms:
            asyncio.get_running_loop().call_later(response_ms / 1000, respond, sink)
        else:
            respond(sink)

    def respond(sink: Sink) -> None:
        if not sink.transport.is_closing():
            sink.transport.write(RESPONSE_WITH_LENGTH)

    def send(url: str) -> RoundResult:
        with start(url) as sender:
            sender.load(jobs)
            sender.connection.execute("ANALYZE")
            requests.clear()
            meter, end_s = cpu.Meter(sender.postgres, sender.clients), time.monotonic() + seconds
            sender.release()
            # Query the database only after enough requests have arrived, because the query's CPU time is charged to the
            # sender.
            eventually_sync(
                lambda: time.monotonic() >= end_s or (len(requests) >= len(jobs) and not _has_jobs(sender)),
                within_s=None,
                every_s=0.02,
            )
            arrived, spent = requests.copy(), meter.spent()
        return _check_round(jobs, arrived, spent, is_relay=sender.is_relay)

    async def receive() -> RoundResult:
        async with listening(handle) as port:
            return await asyncio.to_thread(send, f"http://127.0.0.1:{port}/")

    return asyncio.run(receive())


def _has_jobs(sender: Sender) -> bool:
    return sender.connection.execute(sender.left.encode()).fetchone() != (0,)


def count_inversions(numbers: Sequence[int], entity_of: Callable[[int], str | None], *, is_relay: bool) -> int:
    """Counts requests that arrived after a later job of the same entity. For a peer, duplicates are ignored."""
    counted = numbers if is_relay else dict.fromkeys(numbers)
    return len(oracle.inversions(oracle.Request(number, entity_of(number)) for number in counted))


def _check_round(jobs: Sequence[Job], requests: Sequence[bytes], spent: cpu.CpuUsage, *, is_relay: bool) -> RoundResult:
    numbers = [int(number) for request in requests for number in _NUMBER.findall(request)]
    seen = [oracle.Request(number) for number in numbers]
    missing = len(oracle.lost(seen, range(len(jobs))))
    delivered = len(jobs) - missing
    assert delivered, f"no job arrived in {spent.wall_s:.0f} s"
    return RoundResult(
        per_s=delivered / spent.wall_s,
        client_ms=1000 * spent.client_s / delivered,
        postgres_ms=1000 * spent.postgres_s / delivered,
        missing=missing,
        repeated=len(oracle.duplicates(seen)),
        unsigned=sum(b"\r\nwebhook-signature:" not in request.lower() for request in requests),
        out_of_order=count_inversions(numbers, lambda number: jobs[number][1], is_relay=is_relay),
    )
