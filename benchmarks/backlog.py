"""One turn of a sender on a backlog, bounded by time, with a receiver that sees which jobs came and in which order."""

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

from benchmarks import cpu
from benchmarks.peers.verbs import Job
from benchmarks.sides import SLOTS, Side
from benchmarks.stage import Stage
from relay.local.sandbox import Sandbox
from tests.support.postgres import Postgres
from tests.support.sink import ANSWER_WITH_LENGTH, Sink, listening

_PAYLOAD_BYTES = 500
_AT_ONCE = 1_000
# Senders wrap and reformat a payload, but none changes the inside of a string.
_NUMBER = re.compile(rb'"job (\d+) ')


@dataclass(frozen=True)
class Sender:
    """A system that has delivered a few jobs. `load` commits a backlog, which it does not touch until `release`.

    `left` is the query that counts its undelivered jobs. `clients` are its processes outside the database server.
    """

    postgres: Postgres
    connection: psycopg.Connection
    left: str
    clients: Sequence[subprocess.Popen[bytes]]
    load: Callable[[Sequence[Job]], object]
    release: Callable[[], object]


#: Starts a sender for the receiver at a URL.
Start = Callable[[str], AbstractContextManager[Sender]]


@dataclass(frozen=True)
class Turn:
    """Jobs a second, CPU time for each job, and counts of jobs.

    A job is `out_of_order` if it first arrived after a later job of its entity.
    """

    per_s: float
    client_ms: float
    postgres_ms: float
    missing: int
    repeated: int
    unsigned: int
    out_of_order: int


def summary(turns: Sequence[Turn]) -> Turn:
    """The medians of the rates and times, and the sums of the counts."""
    return Turn(
        per_s=round(statistics.median(each.per_s for each in turns), 1),
        client_ms=round(statistics.median(each.client_ms for each in turns), 3),
        postgres_ms=round(statistics.median(each.postgres_ms for each in turns), 3),
        missing=sum(each.missing for each in turns),
        repeated=sum(each.repeated for each in turns),
        unsigned=sum(each.unsigned for each in turns),
        out_of_order=sum(each.out_of_order for each in turns),
    )


def numbered(count: int, entities: int) -> list[Job]:
    """Jobs that carry their number; unordered if there are no `entities`.

    The entity is random, so that some jobs of an entity are close together, where a sender could swap them.
    """
    choose = random.Random(0).randrange  # every side gets the same jobs
    payloads = (json.dumps(f"job {number} ".ljust(_PAYLOAD_BYTES - 2, "x")) for number in range(count))
    return [(payload, f"entity-{choose(entities)}" if entities else None) for payload in payloads]


@contextmanager
def staged(sandbox: Sandbox, postgres: Postgres, side: Side, url: str, slots: int = SLOTS) -> Iterator[Sender]:
    """Starts a side in a database of its own. Its process is stopped while the backlog is inserted."""
    stage = Stage(sandbox, postgres, side)
    with stage.running(url, slots) as process, stage.connect() as connection:

        def load(jobs: Sequence[Job]) -> None:
            process.send_signal(signal.SIGSTOP)
            with stage.producer() as put:
                for start in range(0, len(jobs), _AT_ONCE):
                    put(jobs[start : start + _AT_ONCE])

        yield Sender(postgres, connection, side.left, [process], load, lambda: process.send_signal(signal.SIGCONT))


def turn(start: Start, jobs: Sequence[Job], *, answer_ms: float, seconds: float) -> Turn:
    """Measures from the release of the backlog until every job is delivered and recorded, or for `seconds`."""
    requests: list[bytes] = []

    def take(sink: Sink, _head: bytes, request: bytes) -> None:
        requests.append(request)
        if answer_ms:
            asyncio.get_running_loop().call_later(answer_ms / 1000, answer, sink)
        else:
            answer(sink)

    def answer(sink: Sink) -> None:
        if not sink.transport.is_closing():
            sink.transport.write(ANSWER_WITH_LENGTH)

    def send(url: str) -> Turn:
        with start(url) as sender:
            sender.load(jobs)
            sender.connection.execute("ANALYZE")
            requests.clear()
            meter, end_s = cpu.Meter(sender.postgres, sender.clients), time.monotonic() + seconds
            sender.release()
            # The database is asked only when enough has arrived, since the query counts as the sender's CPU time.
            while time.monotonic() < end_s and (len(requests) < len(jobs) or _has_jobs(sender)):
                time.sleep(0.02)
            arrived, spent = requests.copy(), meter.spent()
        return _judged(jobs, arrived, spent)

    async def receive() -> Turn:
        async with listening(take) as port:
            return await asyncio.to_thread(send, f"http://127.0.0.1:{port}/")

    return asyncio.run(receive())


def _has_jobs(sender: Sender) -> bool:
    return sender.connection.execute(sender.left.encode()).fetchone() != (0,)


def _judged(jobs: Sequence[Job], requests: Sequence[bytes], spent: cpu.Spent) -> Turn:
    numbers = [int(number) for request in requests for number in _NUMBER.findall(request)]
    firsts = list(dict.fromkeys(numbers))
    assert firsts, f"no job arrived in {spent.wall_s:.0f} s"
    highest: dict[str, int] = {}
    out_of_order = 0
    for number in firsts:
        if entity := jobs[number][1]:
            highest[entity] = max(number, highest.get(entity, number))
            out_of_order += number < highest[entity]
    return Turn(
        per_s=len(firsts) / spent.wall_s,
        client_ms=1000 * spent.client_s / len(firsts),
        postgres_ms=1000 * spent.postgres_s / len(firsts),
        missing=len(jobs) - len(firsts),
        repeated=len(numbers) - len(firsts),
        unsigned=sum(b"\r\nwebhook-signature:" not in request.lower() for request in requests),
        out_of_order=out_of_order,
    )
