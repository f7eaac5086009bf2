"""Compares the throughput of the relay and a peer in alternating rounds, with enough jobs for Node.js to warm up."""

import statistics
from collections.abc import Sequence
from dataclasses import asdict, dataclass

from benchmarks.catalog import Figures
from benchmarks.kit.comparison import Comparison, paired_ratios
from benchmarks.kit.counting_receiver import receiver
from benchmarks.kit.drains import DrainRunner
from benchmarks.kit.release import compare_cpu
from benchmarks.kit.side_runner import MajorOption, instrumented_postgres
from benchmarks.kit.sides import PEERS, RELAY, Side, select_sides, system_names
from relay.local.sandbox import Sandbox

JOBS = 20_000
ROUNDS = 9
_SYSTEMS = system_names(PEERS)


@dataclass(frozen=True)
class Race:
    """Medians as (relay, peer) pairs, and the relay's speedup in each round, in ascending order."""

    per_s: tuple[float, float]
    client_ms: tuple[float, float]
    ratios: Sequence[float]
    release_cpu: Comparison | None = None

    @property
    def ratio(self) -> float:
        """The relay's median speedup over all rounds."""
        return statistics.median(self.ratios)


def race(drains: DrainRunner, peer: Side, jobs: int = JOBS, rounds: int = ROUNDS, release: Side | None = None) -> Race:
    """Prints and returns the relay's speedup over the peer, which runs just before and after each relay round."""
    theirs, ours, earlier = [drains.deliveries(peer, jobs, 500)], [], []
    for _ in range(rounds):
        ours.append(drains.deliveries(RELAY, jobs, 500))
        if release:
            earlier.append(drains.deliveries(release, jobs, 500))
        theirs.append(drains.deliveries(peer, jobs, 500))
    our_s, their_s = (statistics.median(each.wall_s for each in side) for side in (ours, theirs))
    our_ms, their_ms = (statistics.median(each.client_ms for each in side) for side in (ours, theirs))
    ratios = sorted(paired_ratios([each.wall_s for each in theirs], [each.wall_s for each in ours]))
    release_cpu = compare_cpu(ours, earlier) if release else None
    found = Race((jobs / our_s, jobs / their_s), (our_ms, their_ms), ratios, release_cpu)
    print(f"\n{f'{jobs:,} jobs per round':24}{'jobs/s':>8}{'client ms':>11}")
    for side, per_s, client_ms in zip((RELAY, peer), found.per_s, found.client_ms, strict=True):
        print(f"{side.system:24}{per_s:8.0f}{client_ms:11.3f}")
    print(f"{'ratio':24}{found.ratio:8.2f}, the median of {', '.join(f'{each:.2f}' for each in ratios)}", flush=True)
    if release_cpu:
        print(release_cpu, flush=True)
    return found


def measure(*, only: Sequence[str] = _SYSTEMS, postgres: MajorOption = "embedded", jobs: int = JOBS) -> Figures:
    """Compares the relay's throughput with each selected peer."""
    with Sandbox() as sandbox, instrumented_postgres(sandbox, major=postgres) as server, receiver(0) as url:
        return {
            peer.system: asdict(race(DrainRunner(sandbox, server, url), peer, jobs))
            for peer in select_sides(PEERS, only)
        }
