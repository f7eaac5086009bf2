"""Compares the relay with two outboxes that send HTTP requests themselves: pgrelay, and the ulak extension.

Set RELAY_TEST_ULAK to the `bin` directory of a PostgreSQL build that has ulak. All three senders then use that build.
The run fails if a job does not arrive in time, or if the relay or ulak sends a job unsigned or out of order. pgrelay
supports neither signatures nor ordering. A short run has one round with a tenth of the jobs.
"""

import functools
import os
import sys
from collections.abc import Sequence
from dataclasses import asdict, dataclass
from pathlib import Path

from benchmarks.catalog import Figures
from benchmarks.kit.backlog import RoundResult, SenderFactory, numbered_jobs, run_round, summarize
from benchmarks.kit.sides import SLOTS
from benchmarks.peers import runtimes
from benchmarks.senders import sides
from tests.support.scenario import Length

_ROUNDS = 3
_MAX_ROUND_S = 30
_QUICK_DIVISOR = 10


@dataclass(frozen=True)
class Case:
    """A backlog and its receiver's delay. pgrelay gets fewer jobs, so that its round lasts about as long as the rest.

    pgrelay's CPU time per request grows with its concurrency, so its first round tries each value of `pgrelay_slots`.
    """

    jobs: int
    pgrelay_jobs: int
    entities: int = 0
    response_ms: float = 0
    pgrelay_slots: tuple[int, ...] = (8, 24)


CASES = {
    "unordered": Case(24_000, 600),
    "ordered": Case(12_000, 600, entities=1_000),
    "slow": Case(2_560, 400, response_ms=100, pgrelay_slots=(24, SLOTS)),
}


def compare_case(case: Case, ulak: Path | None, *, quick: bool) -> dict[str, RoundResult]:
    """Runs the available senders in alternating rounds. A sender with several configurations keeps the fastest."""
    starts: dict[str, list[SenderFactory]] = {"relay": [functools.partial(sides.relay, ulak)]}
    if ulak:
        starts["ulak"] = [functools.partial(sides.ulak, ulak)]
    if runtimes.pgrelay_python():
        starts["pgrelay"] = [functools.partial(sides.pgrelay, ulak, slots=slots) for slots in case.pgrelay_slots]
    rounds: dict[str, list[RoundResult]] = {name: [] for name in starts}
    for _ in range(1 if quick else _ROUNDS):
        for name, found in rounds.items():
            count = case.pgrelay_jobs if name == "pgrelay" else case.jobs
            jobs = numbered_jobs(count // _QUICK_DIVISOR if quick else count, case.entities)
            tried = {
                each: run_round(each, jobs, response_ms=case.response_ms, seconds=_MAX_ROUND_S) for each in starts[name]
            }
            best = max(tried, key=lambda each: tried[each].per_s)
            starts[name] = [best]
            found.append(tried[best])
    return {name: summarize(each) for name, each in rounds.items()}


def print_table(case: str, found: dict[str, RoundResult]) -> None:
    """Prints a row for each sender."""
    print(
        f"\n{case:12}{'jobs/s':>8}{'client ms':>11}{'PG ms':>8}{'total':>8}"
        f"{'missing':>9}{'repeated':>10}{'unsigned':>10}{'out of order':>14}"
    )
    for name, each in found.items():
        print(
            f"{name:12}{each.per_s:8.0f}{each.client_ms:11.3f}{each.postgres_ms:8.3f}"
            f"{each.client_ms + each.postgres_ms:8.3f}{each.missing:9}{each.repeated:10}{each.unsigned:10}"
            f"{each.out_of_order:14}",
            flush=True,
        )


def measure(*, length: Length, only: Sequence[str] = tuple(CASES)) -> Figures:
    """Measures each case."""
    ulak = Path(folder) if (folder := os.environ.get("RELAY_TEST_ULAK")) else None
    if not ulak:
        print("skipping ulak: set RELAY_TEST_ULAK to the `bin` directory of a PostgreSQL build that includes ulak")
    elif not (ulak / "postgres").exists():
        sys.exit(f"RELAY_TEST_ULAK is {ulak}, which contains no `postgres`; set it to PostgreSQL's `bin` directory")
    if not runtimes.pgrelay_python():
        print("skipping pgrelay: it needs Python 3.12 or 3.13")
    report, errors = {}, []
    for name in only:
        found = compare_case(CASES[name], ulak, quick=length.is_short)
        print_table(name, found)
        report[name] = {side: asdict(each) for side, each in found.items()}
        for side, counts in report[name].items():
            must_be_zero = ("missing",) if side == "pgrelay" else ("missing", "unsigned", "out_of_order")
            errors += [f"{name}, {side}: {what} is {counts[what]}" for what in must_be_zero if counts[what]]
    return {**report, "faults": errors}
