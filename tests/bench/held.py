"""What an hour without vacuum costs, at 500 ordered jobs a second.

`python -m tests.bench.held [--minutes 60] [--entities 20000] [--only new]`. Two cases run side by side, each with a
PostgreSQL, a replica, a producer and a receiver of its own: every job has a new entity, or one of the recurring
entities at random. On two cores the second case takes CPU time from the first, which `--only` avoids.

After a short window without it, a transaction takes a snapshot and keeps it. That time is divided into twelve windows,
and the last one is compared with the first. An hour needs 20 GB of disk.

The exit code is 1 if a job arrives out of order, if a replica is more than a minute behind at the end, or if the pages
for a job of a new entity double.
"""

import argparse
import asyncio
import contextlib
import os
import random
import sys
import time
import uuid
from array import array
from collections.abc import Sequence
from concurrent.futures import ProcessPoolExecutor
from dataclasses import dataclass

import psycopg

from relay.local.sandbox import Sandbox
from tests.bench import cpu
from tests.bench.arrivals import Arrivals
from tests.bench.rig import NAME, PAYLOAD, Rig
from tests.bench.stage import OPTIONS, watched
from tests.support.percentile import p99
from tests.support.postgres import Postgres

RATE_PER_S = 500
JOBS_A_COMMIT = 10
WINDOWS = 12
MOST_PAGES = 2
_DRAIN_S = 60.0
# The default interval of checkpoints, so that each window of five minutes has one.
_OPTIONS = {**OPTIONS, "checkpoint_timeout": "5min", "max_wal_size": "4GB"}
_JOBS = b"INSERT INTO outbox.job (topic, destination, entity_key, payload) SELECT 't', %s, unnest(%s::text[]), %s"
# Only the replica connects as postgres. Its claims and settles are the statements that update jobs.
_PAGES = b"""
SELECT coalesce(sum(s.shared_blks_hit + s.shared_blks_read) FILTER (WHERE s.query ~ 'UPDATE outbox.job'), 0)::bigint,
       coalesce(sum(s.shared_blks_hit + s.shared_blks_read) FILTER (WHERE s.query !~ 'UPDATE outbox.job'), 0)::bigint
  FROM pg_stat_statements s
 WHERE s.userid = 'postgres'::regrole
"""
_HEAD = (
    f"{'':24}{'jobs/s':>7}{'p50 ms':>9}{'p99 ms':>9}{'PG ms':>8}{'pages':>8}{'of them periodic':>18}{'waiting':>9}"
    f"{'load':>6}"
)


@dataclass(frozen=True)
class Case:
    """How many `entities` recur; None if every job has a new one."""

    name: str
    entities: int | None = None


@dataclass(frozen=True)
class Window:
    """The figures of one window. CPU time and pages are for each delivered job, without its INSERT.

    `waiting` jobs had not arrived at its end; they count with the time that they had waited by then. `load` is the
    machine's mean load average.
    """

    per_s: float
    p50_ms: float
    p99_ms: float
    postgres_ms: float
    pages: float
    periodic_pages: float
    waiting: int
    load: float

    def row(self, title: str) -> str:
        """A row under _HEAD."""
        return (
            f"{title:24}{self.per_s:7.0f}{self.p50_ms:9.1f}{self.p99_ms:9.1f}{self.postgres_ms:8.3f}{self.pages:8.1f}"
            f"{self.periodic_pages:18.1f}{self.waiting:9}{self.load:6.1f}"
        )


@dataclass(frozen=True)
class Result:
    """The windows, and the jobs that never arrived or overtook another."""

    windows: Sequence[Window]
    missing: int
    overtaking: int


class _Producer:
    """Commits jobs at a fixed rate. It is alone in an empty table, so the job at index n has the id n + 1."""

    def __init__(self, connection: psycopg.AsyncConnection, entities: int | None) -> None:
        self.pid = connection.info.backend_pid
        self.committed_s = array("d")
        self.entities = array("q")
        self._connection = connection
        self._recurring = entities
        self._rng = random.Random(1)
        self._began_s = time.monotonic()

    async def run(self, seconds: float) -> float:
        """Commits the jobs of so many seconds; returns the machine's mean load average."""
        loads, ends_s = [], time.monotonic() + seconds
        while time.monotonic() < ends_s:
            await asyncio.sleep(self._began_s + len(self.committed_s) / RATE_PER_S - time.monotonic())
            entities = [self._rng.randrange(self._recurring or 1 << 63) for _ in range(JOBS_A_COMMIT)]
            keys = [str(uuid.uuid5(uuid.NAMESPACE_OID, str(each))) for each in entities]
            await self._connection.execute(_JOBS, (NAME, keys, PAYLOAD))
            self.committed_s.extend([time.monotonic()] * JOBS_A_COMMIT)
            self.entities.extend(entities)
            loads.append(os.getloadavg()[0])
        return sum(loads) / len(loads)


async def _window(
    postgres: Postgres, watcher: psycopg.Connection, producer: _Producer, arrivals: Arrivals, seconds: float
) -> Window:
    first, arrived = len(producer.committed_s), len(arrivals.at_s)
    [pages_before] = watcher.execute(_PAGES).fetchall()
    meter, inserting_s = cpu.Meter(postgres, []), cpu.process_s(producer.pid)
    load = await producer.run(seconds)
    spent, inserting_s = meter.spent(), cpu.process_s(producer.pid) - inserting_s
    [pages] = watcher.execute(_PAGES).fetchall()
    delivering, periodic = (now - before for now, before in zip(pages, pages_before, strict=True))
    jobs, now_s = max(1, len(arrivals.at_s) - arrived), time.monotonic()
    waits_s = sorted(
        arrivals.at_s.get(index + 1, now_s) - producer.committed_s[index]
        for index in range(first, len(producer.committed_s))
    )
    return Window(
        per_s=jobs / spent.wall_s,
        p50_ms=1000 * waits_s[len(waits_s) // 2],
        p99_ms=1000 * p99(waits_s),
        postgres_ms=1000 * (spent.postgres_s - inserting_s) / jobs,
        pages=(delivering + periodic) / jobs,
        periodic_pages=periodic / jobs,
        waiting=len(producer.committed_s) - len(arrivals.at_s),
        load=load,
    )


def _say(line: str) -> None:
    """Prints a line with one write, since the other case prints at the same moment."""
    print(f"{line}\n", end="", flush=True)


def _overtaking(producer: _Producer, arrivals: Arrivals) -> int:
    """Counts the jobs that arrived before the previous job of their entity."""
    previous_s: dict[int, float] = {}
    found = 0
    for id_, entity in enumerate(producer.entities, 1):
        at_s = arrivals.at_s.get(id_, float("inf"))
        found += at_s < previous_s.get(entity, 0.0)
        previous_s[entity] = at_s
    return found


async def _measure(rig: Rig, postgres: Postgres, case: Case, window_s: float) -> Result:
    async with contextlib.AsyncExitStack() as stack:
        arrivals = await stack.enter_async_context(Arrivals())
        running = contextlib.ExitStack()
        # Not on this thread: what is in flight is answered by it.
        stack.push_async_callback(asyncio.to_thread, running.close)
        running.enter_context(rig.replica({NAME: {"url": arrivals.url("/")}}))
        watcher = stack.enter_context(psycopg.connect(rig.dsn, autocommit=True, user="watcher"))
        holder = stack.enter_context(psycopg.connect(rig.dsn, user="watcher"))
        holder.isolation_level = psycopg.IsolationLevel.REPEATABLE_READ
        connection = await psycopg.AsyncConnection.connect(rig.dsn, autocommit=True, user="producer")
        producer = _Producer(await stack.enter_async_context(connection), case.entities)

        before = await _window(postgres, watcher, producer, arrivals, window_s / 5)
        _say(before.row(f"{case.name}, 0"))
        holder.execute("SELECT FROM outbox.destination")
        windows = []
        for number in range(1, WINDOWS + 1):
            windows.append(await _window(postgres, watcher, producer, arrivals, window_s))
            _say(windows[-1].row(f"{case.name}, {number}"))
        ends_s = time.monotonic() + _DRAIN_S
        while len(arrivals.at_s) < len(producer.committed_s) and time.monotonic() < ends_s:
            await asyncio.sleep(0.1)
        return Result(windows, len(producer.committed_s) - len(arrivals.at_s), _overtaking(producer, arrivals))


def measure(case: Case, window_s: float) -> Result:
    """Runs one case, and prints each window as it ends."""
    with Sandbox() as sandbox, watched(sandbox, options=_OPTIONS) as postgres:
        return asyncio.run(_measure(Rig(sandbox, postgres), postgres, case, window_s))


def report(case: Case, result: Result) -> list[str]:
    """Prints the last window against the first; returns a sentence for each fault."""
    first, *_, last = result.windows
    print(f"\n{case.name}:\n{_HEAD}")
    print(first.row("first window"), last.row("last window"), sep="\n")
    print(
        f"{'last ÷ first':31}{last.p50_ms / first.p50_ms:9.2f}{last.p99_ms / first.p99_ms:9.2f}"
        f"{last.postgres_ms / first.postgres_ms:8.2f}{last.pages / first.pages:8.2f}"
    )
    print(f"{result.missing} jobs had not arrived {_DRAIN_S:g} s later, and {result.overtaking} were out of order")
    faults = {
        "the replica fell behind": result.missing,
        "jobs were out of order": result.overtaking,
        f"a job's pages grew more than {MOST_PAGES} times": not case.entities and last.pages > MOST_PAGES * first.pages,
    }
    return [f"{case.name}: {fault}" for fault, found in faults.items() if found]


def main() -> int:
    """Prints every window, and then the comparison."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--minutes", type=float, default=60, help="for which the snapshot is held")
    parser.add_argument("--entities", type=int, default=20_000, help="how many entities recur")
    parser.add_argument("--only", choices=["new", "recurring"], help="run one case alone")
    arguments = parser.parse_args()
    window_s = 60 * arguments.minutes / WINDOWS
    both = {"new": Case("new entities"), "recurring": Case("recurring entities", arguments.entities)}
    cases = [both[arguments.only]] if arguments.only else list(both.values())
    print(f"\n{RATE_PER_S} ordered jobs a second, {arguments.entities:,} recurring entities, windows of {window_s:g} s")
    print(f"Window 0 has no snapshot yet.\n{_HEAD}", flush=True)
    with ProcessPoolExecutor(len(cases)) as pool:
        runs = {case: pool.submit(measure, case, window_s) for case in cases}
        faults = [fault for case, run in runs.items() for fault in report(case, run.result())]
    for fault in faults:
        print(f"held: {fault}", file=sys.stderr)
    return int(bool(faults))


if __name__ == "__main__":
    sys.exit(main())
