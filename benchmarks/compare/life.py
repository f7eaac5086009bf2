"""Measures PostgreSQL's cost over a job's whole lifecycle: insert, delivery from a backlog, and deletion.

Each job is inserted through the system's own single-job API, in its own synchronous commit. No worker runs during the
inserts, so nothing listens for NOTIFY. CPU time and WAL are measured for the whole server, with autovacuum disabled.
"""

import statistics
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack
from functools import partial
from typing import NamedTuple

import psycopg

from benchmarks.catalog import Figures
from benchmarks.kit import cpu
from benchmarks.kit.counting_receiver import receiver
from benchmarks.kit.drains import DrainRunner, wait_for_disconnects
from benchmarks.kit.jobs import PAYLOAD
from benchmarks.kit.side_runner import WARM_UP, MajorOption, SideRunner, instrumented_postgres, without_autovacuum
from benchmarks.kit.sides import ONE_JOB_PER_LANE, PEERS, RELAY, SHARES, SLOTS, Side, select_sides, system_names
from benchmarks.peers.commands import Job
from relay.local.sandbox import Sandbox
from tests.support.postgres import Postgres

SIDES = (RELAY, ONE_JOB_PER_LANE, *PEERS)
_SYSTEMS = system_names(SIDES)
_ROUNDS = 15
_INSERTS_PER_ROUND = 30
_WAL = b"SELECT pg_wal_lsn_diff(pg_current_wal_insert_lsn(), '0/0')::bigint"


class Cost(NamedTuple):
    """PostgreSQL's CPU time and WAL volume per job."""

    cpu_ms: float
    wal_bytes: float


class LifecycleCost(NamedTuple):
    """The cost of each lifecycle step. `deletion` is zero for systems that delete a job when it is delivered."""

    insert: Cost
    delivery: Cost
    deletion: Cost

    @property
    def total(self) -> Cost:
        """The total cost of the three steps."""
        return Cost(*map(sum, zip(*self, strict=True)))


def _median(costs: Sequence[Cost]) -> Cost:
    return Cost(*map(statistics.median, zip(*costs, strict=True)))


def _cost(postgres: Postgres, watcher: psycopg.Connection, jobs: int, work: Callable[[], None]) -> Cost:
    """Runs `work`, and returns its cost divided by `jobs`."""
    [(wal_before,)] = watcher.execute(_WAL).fetchall()
    meter = cpu.Meter(postgres, [])
    work()
    spent = meter.spent()
    [(wal,)] = watcher.execute(_WAL).fetchall()
    return Cost(1000 * spent.postgres_s / jobs, (wal - wal_before) / jobs)


def _deletion(postgres: Postgres, runner: SideRunner, jobs: int) -> Cost:
    if not runner.side.kept:
        return Cost(0.0, 0.0)
    with runner.connect() as watcher:

        def retain() -> None:
            runner.retain()
            wait_for_disconnects(watcher)

        cost = _cost(postgres, watcher, jobs, retain)
        assert watcher.execute(runner.side.kept.encode()).fetchone() == (0,), f"{runner.side.name} kept some rows"
    return cost


def _inserts(postgres: Postgres, watcher: psycopg.Connection, runners: Sequence[SideRunner]) -> dict[str, list[Cost]]:
    """Measures insert costs in short alternating rounds, so that background load affects all systems equally."""

    def insert(runner: SideRunner, put: Callable[[Sequence[Job]], float]) -> None:
        for number in range(_INSERTS_PER_ROUND):
            put([(PAYLOAD, runner.key(number))])

    with ExitStack() as stack:
        sides = {
            runner.side.name: partial(insert, runner, stack.enter_context(runner.producer())) for runner in runners
        }
        for warm_up in sides.values():
            warm_up()
        rounds = [
            [_cost(postgres, watcher, _INSERTS_PER_ROUND, work) for work in sides.values()] for _ in range(_ROUNDS)
        ]
    for runner in runners:
        with runner.connect() as connection:
            left = connection.execute(runner.side.left.encode()).fetchone()
        assert left == ((1 + _ROUNDS) * _INSERTS_PER_ROUND,), f"{runner.side.name} has {left} jobs"
    return {name: list(costs) for name, costs in zip(sides, zip(*rounds, strict=True), strict=True)}


def measure_lifecycles(
    sandbox: Sandbox, postgres: Postgres, url: str, jobs: int, rounds: int, sides: Sequence[Side] = SIDES
) -> dict[str, LifecycleCost]:
    """Returns the median cost of each step by system. In each round, the systems run one after another."""
    drains, found = DrainRunner(sandbox, postgres, url), {side.name: ([], [], []) for side in sides}
    with psycopg.connect(postgres.dsn(), autocommit=True) as watcher, without_autovacuum(watcher):
        for _ in range(rounds):
            runners = [SideRunner(sandbox, postgres, side) for side in sides]
            for runner in runners:
                _, deliveries, deletions = found[runner.side.name]
                delivered = drains.deliver(runner, int(jobs * SHARES.get(runner.side.name, 1)), len(PAYLOAD))
                deliveries.append(Cost(delivered.postgres_ms, delivered.wal_bytes / delivered.jobs))
                deletions.append(_deletion(postgres, runner, WARM_UP * SLOTS + delivered.jobs))
            # Measure inserts after deliveries, because the relay's destination is registered when its replica starts.
            for name, costs in _inserts(postgres, watcher, runners).items():
                found[name][0].extend(costs)
    return {name: LifecycleCost(*map(_median, steps)) for name, steps in found.items()}


def print_table(found: Mapping[str, LifecycleCost]) -> None:
    """Prints one row per system."""
    steps = "".join(f"{name:>10}" for name in ("INSERT", "delivery", "deletion", "total"))
    print(f"\nPostgreSQL's cost per job, by lifecycle step:\n{'':24}{'CPU ms':>40}{'WAL B':>40}\n{'':24}{steps}{steps}")
    for name, lifecycle in found.items():
        costs = (*lifecycle, lifecycle.total)
        cells = [f"{cost.cpu_ms:10.3f}" for cost in costs] + [f"{cost.wal_bytes:10.0f}" for cost in costs]
        print(f"{name:24}{''.join(cells)}", flush=True)


def measure(*, only: Sequence[str] = _SYSTEMS, postgres: MajorOption = "embedded", jobs: int = 10_000) -> Figures:
    """Measures the selected systems, and prints the table."""
    with Sandbox() as sandbox, instrumented_postgres(sandbox, major=postgres) as server, receiver(0) as url:
        found = measure_lifecycles(sandbox, server, url, jobs, 1, select_sides(SIDES, only))
    print_table(found)
    return {name: lifecycle.total._asdict() for name, lifecycle in found.items()}
