"""`make histories COUNT=2000 SEED=1`: forced interleavings of the lane protocol, also inside its statements.

A history is a random sequence of claims, settles, reclaims, commits and operations, drawn from the seed. Any of them
may be paused inside a statement while others continue. Replies to claims are lost, and leases expire at the last
attempt. In a quarter of the histories a lower id is committed late while an operator ends the job that its lane waits
for. Three in eight have expiry, latest only and a filter. After the last move there are only claims. The exit code is 1
if the oracle finds a fault. `--only N` repeats history N and prints every move.

With `--broken` both statements of a settle share one snapshot. The run ends when that is caught, with exit code 0, or 1
if it never is.
"""

import argparse
import asyncio
import json
import os
import random
import sys
import time
from collections import Counter
from collections.abc import Iterator

from relay.database.connection import pool
from relay.database.schema.migrate import migrate
from relay.local.sandbox import Sandbox
from relay.model.discard import DISCARD_REASONS
from tests.stress.histories import oracle
from tests.stress.histories.harness import Harness
from tests.stress.histories.history import History
from tests.stress.histories.rules import MAX_AGE_S
from tests.stress.histories.stop_points import STOP_POINTS, gated
from tests.support.history.rules import wrongly_unsent
from tests.support.majors import binaries
from tests.support.postgres import Postgres

WORKERS = 4
# After this many histories every stop point must have been used. Otherwise the gates do not work.
ENOUGH = 500
# After this many, every rule must have discarded a job.
ENOUGH_FOR_RULES = 100


class Run:
    """Runs histories from one list in several databases, and collects the results."""

    def __init__(self, numbers: list[int], seed: int, *, broken: bool) -> None:
        self.seed = seed
        self.broken = broken
        self.postgres = 0
        self.histories = 0
        self.tally: Counter[str] = Counter()
        self.stops: Counter[str] = Counter(dict.fromkeys((point.name for point in STOP_POINTS), 0))
        self.faults: dict[int, list[str]] = {}
        self.errors: dict[int, str] = {}
        self.moves: dict[int, list[str]] = {}
        self._numbers: Iterator[int] = iter(numbers)

    async def work(self, dsn: str) -> None:
        """Runs histories in one database until none is left."""
        async with Harness(dsn) as harness:
            self.postgres = harness.control.info.server_version // 10_000
            ruled = []
            for number in self._numbers:
                if self.broken and self.faults:
                    break
                history = History(harness, self.seed, number)
                ruled += [history.name] if history.ruled else []
                try:
                    await history.run()
                    self._note(number, history.record.faults + await oracle.judge(harness.control, history.name))
                except Exception as error:  # noqa: BLE001 - the moves that led to it say more than a traceback
                    self.errors[number] = f"{type(error).__name__}: {error}"
                    await harness.abandon()
                self.histories += 1
                self.moves[number] = history.record.moves
                self.tally += history.record.tally
            for name, faults in (await oracle.overtaken(harness.control)).items():
                self._note(int(name[1:]), faults)
            for name, fault in await wrongly_unsent(harness.control, ruled, MAX_AGE_S):
                self._note(int(name[1:]), [fault])
            row = await (await harness.control.execute(b"SELECT count(*) FROM outbox.job")).fetchone()
            self.tally["jobs"] += row[0] if row else 0
            self.tally += harness.tally
            self.stops += harness.stops

    def _note(self, number: int, faults: list[str]) -> None:
        if faults:
            self.faults.setdefault(number, []).extend(faults)

    def unused_stop_points(self) -> list[str]:
        """Returns the stop points that were never used, if there were enough histories."""
        return [point.name for point in STOP_POINTS if not self.stops[point.name] and self.histories >= ENOUGH]


async def run(postgres: Postgres, run_: Run, workers: int) -> None:
    """Runs all histories, with one database for each worker."""
    dsns = [postgres.create_database(f"histories_{n}") for n in range(workers)]
    for dsn in dsns:
        await migrate(dsn)
    async with asyncio.TaskGroup() as group:
        for dsn in dsns:
            group.create_task(run_.work(dsn))


def main() -> int:
    """Runs the histories and prints the results. Returns the exit code."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--count", type=int, default=2000)
    parser.add_argument("--seed", type=int, default=None)
    parser.add_argument("--only", type=int, default=None, help="one history, with every move")
    major = os.environ.get("RELAY_TEST_POSTGRES", "embedded")
    parser.add_argument("--postgres", default=major, help="a major; else RELAY_TEST_POSTGRES, or the embedded one")
    parser.add_argument("--broken", action="store_true", help="both statements of a settle in one snapshot")
    parser.add_argument("--json", action="store_true")
    arguments = parser.parse_args()
    seed = arguments.seed if arguments.seed is not None else random.SystemRandom().randrange(10**6)
    numbers = list(range(arguments.count)) if arguments.only is None else [arguments.only]
    print(f"seed {seed}", flush=True)
    # Only in this process.
    pool.SQL.update(gated(pool.SQL))
    if arguments.broken:
        pool.BEGIN = b"BEGIN ISOLATION LEVEL REPEATABLE READ"
    outcome = Run(numbers, seed, broken=arguments.broken)
    started_s = time.monotonic()
    with (
        Sandbox() as sandbox,
        Postgres(sandbox, binaries=binaries(arguments.postgres), options={"fsync": "off"}, tcp=True) as postgres,
    ):
        asyncio.run(run(postgres, outcome, min(WORKERS, len(numbers))))
    return report(outcome, time.monotonic() - started_s, told=arguments.only is not None, as_json=arguments.json)


def report(run_: Run, took_s: float, *, told: bool, as_json: bool) -> int:
    """Prints figures and faults. Returns the exit code."""
    failed = {**{number: [error] for number, error in run_.errors.items()}, **run_.faults}
    for number, faults in sorted(failed.items())[:20]:
        what = "harness error" if number in run_.errors else "FAULT"
        print(f"{what} in history {number} (repeat with --seed {run_.seed} --only {number}):")
        for line in (run_.moves[number] if told else []) + faults:
            print(f"  {line}")
    dead = run_.unused_stop_points()
    for name in dead:
        print(f"no statement was ever paused at {name!r}")
    unused = [reason for reason in DISCARD_REASONS if not run_.tally[reason] and run_.histories >= ENOUGH_FOR_RULES]
    for reason in unused:
        print(f"no job was ever {reason}")
    for name, stops in run_.stops.items():
        print(f"{stops:8} paused at {name}")
    figures = {"histories": run_.histories, "failed": len(run_.faults), "errors": len(run_.errors), **run_.tally}
    found = ", ".join(f"{value} {name}" for name, value in figures.items())
    print(f"PostgreSQL {run_.postgres}: {found} in {took_s:.0f} s")
    if as_json:
        of = {"seed": run_.seed, "broken": run_.broken, "postgresql": run_.postgres}
        print(json.dumps({**of, **figures, "stops": run_.stops}))
    as_expected = bool(run_.faults) is run_.broken
    return 0 if as_expected and not (dead or unused or run_.errors) else 1


if __name__ == "__main__":
    sys.exit(main())
