"""Deliveries a second of the relay and of a peer, by turns, with enough jobs for Node.js to warm up."""

import statistics

from tests.bench.alone import chosen
from tests.bench.deliveries import paired
from tests.bench.measure import Bench
from tests.bench.rig import receiver
from tests.bench.sides import PEERS, RELAY, Side

JOBS = 20_000
TURNS = 9


def race(bench: Bench, peer: Side, jobs: int = JOBS) -> float:
    """Prints how many times faster the relay is than the peer just before and after it. Returns the median."""
    theirs_s, ours_s = [bench.deliveries(peer, jobs, 500).wall_s], []
    for _ in range(TURNS):
        ours_s.append(bench.deliveries(RELAY, jobs, 500).wall_s)
        theirs_s.append(bench.deliveries(peer, jobs, 500).wall_s)
    ratios = sorted(paired(theirs_s, ours_s))
    median = statistics.median(ratios)
    print(f"\n{jobs:,} jobs by turns, deliveries a second:")
    for side, times_s in ((RELAY, ours_s), (peer, theirs_s)):
        print(f"{side.system:24}{jobs / statistics.median(times_s):8.0f}")
    print(f"{'ratio':24}{median:8.2f}, the median of {', '.join(f'{each:.2f}' for each in ratios)}", flush=True)
    return median


def main() -> None:
    """Races the peers that the command line names."""
    with chosen(__doc__, PEERS, jobs=JOBS) as (sandbox, postgres, peers, jobs), receiver(0) as url:
        for peer in peers:
            race(Bench(sandbox, postgres, url), peer, int(jobs))


if __name__ == "__main__":
    main()
