"""Compares the default relay with graphile-worker under network latency, slow commits and a slow receiver.

A proxy adds latency to the database connection, and `commit_delay` slows down commits. Both systems have 64 requests in
flight, and run alternately on identical backlogs. Each round has a time limit, because a peer may be too slow to drain
the backlog. The run fails if the relay sends a job out of order. A short run has one round with 5% of the jobs.
"""

import json
import statistics
import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import asdict, dataclass, replace
from functools import partial
from pathlib import Path
from typing import Annotated

from benchmarks.catalog import Figures
from benchmarks.kit.backlog import RoundResult, Sender, numbered_jobs, run_round, start_sender, summarize
from benchmarks.kit.release import ReleaseOption, compare_cpu, release_side
from benchmarks.kit.side_runner import OPTIONS, instrumented_postgres
from benchmarks.kit.sides import PEERS, RELAY, SKIPPED_PEERS_NOTICE, SLOTS, Side
from tests.support.environment import new_sandbox
from tests.support.latency_proxy import add_latency
from tests.support.scenario import Length

COMMIT_MS, RESPONSE_MS = 4, 10
_OPTIONS = OPTIONS | {"commit_delay": str(1000 * COMMIT_MS), "commit_siblings": "0"}
_ROUNDS, _SECONDS = 5, 10.0
# The duration of the trial run for each entry of `TUNINGS`. The backlog shrinks in proportion.
_TRIAL_S = 3.0
_QUICK_DIVISOR = 20
# graphile-worker fetches again without waiting for a job to complete. It therefore finds the next job of a named queue
# only when it polls, which by default is every 2 s.
_POLLS = {"pollInterval": 1}
#: graphile-worker options. Each case tries all of them first, and uses the fastest for the measured rounds. The queue
#: sizes come from graphile-worker's documentation.
TUNINGS: Mapping[str, Mapping[str, object]] = {
    "local queue of 65": {"localQueue": {"size": SLOTS + 1}, **_POLLS},
    "local queue of 500": {"localQueue": {"size": 500}, **_POLLS},
    "a connection for each slot": {"localQueue": {"size": -1}, "maxPoolSize": SLOTS + 1, "pollInterval": 100},
}


@dataclass(frozen=True)
class Case:
    """A backlog spread over `entities` entities (0 for unordered jobs), and the round-trip time to the database.

    The backlog has `jobs_per_s` jobs per second of a round. The round ends early if a system is faster than that.
    With `order_bytes`, the payloads are realistic JSON of that size instead of 500-byte strings.
    """

    title: str
    jobs_per_s: int
    entities: int
    round_trip_ms: int = 2
    order_bytes: int | None = None

    @property
    def limit_per_s(self) -> float:
        """The theoretical maximum throughput: concurrency divided by response time."""
        return min(SLOTS, self.entities or SLOTS) * 1000 / RESPONSE_MS


# Entities are reused, because graphile-worker's documentation warns against having many named queues, and its claim
# locks all idle queues.
CASES = {
    "ordered": Case("ordered jobs of 1,000 entities", 5_000, entities=1_000),
    "large": Case("ordered jobs with 10 kB payloads", 3_000, entities=1_000, order_bytes=10_000),
    "unordered": Case("unordered jobs", 5_000, entities=0),
    "busy": Case("one busy entity", 125, entities=1),
    "far": Case("ordered jobs, 30 ms database round trip", 3_000, entities=1_000, round_trip_ms=30),
}


@contextmanager
def _start_system(side: Side, round_trip_ms: int, url: str) -> Iterator[Sender]:
    """Starts a system on a new server, whose data is in memory if possible so that commits have no disk latency."""
    with (
        new_sandbox() as sandbox,
        instrumented_postgres(sandbox, options=_OPTIONS) as postgres,
        add_latency(sandbox, postgres.port, round_trip_ms) as port,
        start_sender(sandbox, postgres, replace(side, port=port), url) as sender,
    ):
        yield sender


def compare_case(name: str, peer: Side, release: Side | None, *, quick: bool) -> tuple[dict[str, object], bool]:
    """Measures and prints one case. Returns its results, and whether the relay preserved the order."""
    case = CASES[name]
    jobs_per_s = case.jobs_per_s / _QUICK_DIVISOR if quick else case.jobs_per_s

    def run_case(side: Side, seconds: float) -> RoundResult:
        jobs = numbered_jobs(round(jobs_per_s * seconds), case.entities, order_bytes=case.order_bytes)
        return run_round(
            partial(_start_system, side, case.round_trip_ms), jobs, response_ms=RESPONSE_MS, seconds=seconds
        )

    tuned = {label: replace(peer, environment={"BENCH_WORKER": json.dumps(each)}) for label, each in TUNINGS.items()}
    if peer.file == RELAY.file:  # another checkout of the relay
        tuned = {"default settings": peer}
    tried = {label: run_case(side, _TRIAL_S) for label, side in tuned.items()}
    best = max(tried, key=lambda label: tried[label].per_s)
    theirs, ours, earlier = list[RoundResult](), list[RoundResult](), list[RoundResult]()
    for _ in range(1 if quick else _ROUNDS):
        theirs.append(run_case(tuned[best], _SECONDS))
        ours.append(run_case(RELAY, _SECONDS))
        if release:
            earlier.append(run_case(release, _SECONDS))
    ratios = sorted(round(our.per_s / their.per_s, 2) for our, their in zip(ours, theirs, strict=True))
    found = {RELAY.system: summarize(ours), peer.system: summarize(theirs)}
    if release:
        found[release.system] = summarize(earlier)
    title = f"{name}, {case.round_trip_ms} ms RTT"
    print(f"\n{title:24}{'jobs/s':>8}{'client ms':>11}{'PG ms':>8}{'out of order':>14}")
    for system, each in found.items():
        print(f"{system:24}{each.per_s:8.0f}{each.client_ms:11.3f}{each.postgres_ms:8.3f}{each.out_of_order:14}")
    print(f"{'ratio':24}{statistics.median(ratios):8.2f}, the median of {', '.join(map(str, ratios))}")
    share_of_limit = round(found[RELAY.system].per_s / case.limit_per_s, 2)
    print(f"{'fraction of the maximum':24}{share_of_limit:8.2f} of {case.limit_per_s:,.0f} jobs per second")
    rates = " | ".join(f"{each.per_s:,.0f}" for each in found.values())
    print(f"| {case.title} | {rates} | {statistics.median(ratios):.2f} | {ratios[0]:.2f} to {ratios[-1]:.2f} |")
    print(
        f"{peer.system} trial runs, in jobs per second:",
        "; ".join(f"{label}: {each.per_s:.0f}" for label, each in tried.items()),
        flush=True,
    )
    results = {system: asdict(each) for system, each in found.items()}
    # Jobs that remain in the backlog when a round ends are not lost, so do not report them as missing.
    for counts in results.values():
        del counts["missing"]
    report = {**results, "ratio": statistics.median(ratios), "ratios": ratios, "tuning": best}
    report["share_of_limit"] = share_of_limit
    if release:
        cpu = compare_cpu(ours, earlier)
        print(cpu, flush=True)
        report["release_cpu"] = asdict(cpu)
    return report, not found[RELAY.system].out_of_order


def measure(
    *,
    length: Length,
    only: Sequence[str] = tuple(CASES),
    against: Annotated[Path | None, "compare with the relay in this directory instead of graphile-worker"] = None,
    release: ReleaseOption = None,
) -> Figures:
    """Measures each case."""
    if against:
        peer = replace(RELAY, name="other relay", root=against.resolve())
    elif SKIPPED_PEERS_NOTICE:
        sys.exit(f"cannot run the comparison: {SKIPPED_PEERS_NOTICE}")
    else:
        [peer] = (each for each in PEERS if each.name == "graphile-worker")
    print(f"Commits take {COMMIT_MS} ms, and the receiver responds in {RESPONSE_MS} ms.")
    report, errors = {}, []
    for name in only:
        report[name], in_order = compare_case(name, peer, release_side(release), quick=length.is_short)
        if not in_order:
            errors.append(f"{name}: the relay sent jobs out of order")
    return {**report, "faults": errors}
