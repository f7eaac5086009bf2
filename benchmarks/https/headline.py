"""Compares the relay with the fastest peer over HTTPS."""

import asyncio
from dataclasses import asdict, dataclass

from benchmarks.compare import idle, race
from benchmarks.https.costs import NEW, WARM
from benchmarks.kit.drains import DrainRunner
from benchmarks.kit.running import running_side
from benchmarks.kit.sides import PEERS, RELAY, SHARES, Side
from benchmarks.kit.tls import CertChain
from relay.local.sandbox import Sandbox
from tests.support.postgres import Postgres


@dataclass(frozen=True)
class _Sizes:
    warm_jobs: int
    warm_rounds: int
    new_jobs: int
    new_rounds: int
    probes: int


_FULL = _Sizes(race.JOBS, race.ROUNDS, new_jobs=3_000, new_rounds=race.ROUNDS, probes=500)
_QUICK = _Sizes(500, 1, new_jobs=100, new_rounds=1, probes=20)
[_PGQUEUER] = (peer for peer in PEERS if peer.name == "pgqueuer")


def headline(
    sandbox: Sandbox, postgres: Postgres, chain: CertChain, *, quick: bool, release: Side | None = None
) -> dict[str, object]:
    """Compares throughput with the fastest peer on warm and on new connections, and idle latency on warm ones.

    New connections are also compared with pgqueuer, a peer that shares the relay's Python and OpenSSL.
    """
    sizes = _QUICK if quick else _FULL
    with WARM.drains(sandbox, postgres, chain) as drains:
        peer = _fastest(drains, sizes.warm_jobs, "warm")
        warm = race.race(drains, peer, sizes.warm_jobs, sizes.warm_rounds, release)
    with NEW.drains(sandbox, postgres, chain) as drains:
        new_peer = _fastest(drains, sizes.new_jobs, "new")
        new = race.race(drains, new_peer, sizes.new_jobs, sizes.new_rounds, release)
        same_runtime = new if new_peer is _PGQUEUER else race.race(drains, _PGQUEUER, sizes.new_jobs, sizes.new_rounds)

    async def latency(side: Side) -> idle.Latency:
        async with running_side(sandbox, postgres, side, chain=chain) as started:
            return await idle.measure_latency(started, sizes.probes)

    latencies = [asyncio.run(latency(side)) for side in (RELAY, peer)]
    idle.print_table(latencies)
    return {
        "warm": {"peer": peer.system, **asdict(warm)},
        "new": {"peer": new_peer.system, **asdict(new)},
        "new_with_same_runtime": {"peer": _PGQUEUER.system, **asdict(same_runtime)},
        "idle_p50_ms": {each.side: round(each.median, 2) for each in latencies},
    }


def _fastest(drains: DrainRunner, jobs: int, kind: str) -> Side:
    """Runs each peer once, and returns the fastest."""
    print(f"\n{f'HTTPS, {kind}':24}{'jobs/s':>8}{'client ms':>11}")
    found = []
    for peer in PEERS:
        run = drains.deliveries(peer, int(jobs * SHARES.get(peer.name, 1)), 500)
        per_s = run.jobs / run.wall_s
        found.append((per_s, peer))
        print(f"{peer.system:24}{per_s:8.0f}{run.client_ms:11.3f}", flush=True)
    return max(found, key=lambda each: each[0])[1]
