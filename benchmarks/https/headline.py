"""Compares the relay with the fastest peer over HTTPS."""

import asyncio
from collections.abc import Sequence
from dataclasses import asdict, dataclass

from benchmarks.compare import idle, race
from benchmarks.compare.deliveries import SHARES
from benchmarks.https.costs import NEW, WARM
from benchmarks.kit.drains import DrainRunner
from benchmarks.kit.running import running_side
from benchmarks.kit.sides import PEERS, RELAY, Side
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


_FULL = _Sizes(race.JOBS, race.ROUNDS, new_jobs=1_000, new_rounds=3, probes=500)
_QUICK = _Sizes(500, 1, new_jobs=100, new_rounds=1, probes=20)


def headline(
    sandbox: Sandbox, postgres: Postgres, chain: CertChain, *, quick: bool, release: Side | None = None
) -> dict[str, object]:
    """Compares throughput with the fastest peer on warm and on new connections, and idle latency on warm ones."""
    sizes = _QUICK if quick else _FULL
    with WARM.drains(sandbox, postgres, chain) as drains:
        peer, _ = _fastest_first(drains, sizes.warm_jobs, "warm")[0]
        warm = race.race(drains, peer, sizes.warm_jobs, sizes.warm_rounds, release)
    with NEW.drains(sandbox, postgres, chain) as drains:
        ranked = _fastest_first(drains, sizes.new_jobs, "new")
        new_peer, _ = ranked[0]
        new = race.race(drains, new_peer, sizes.new_jobs, sizes.new_rounds, release)
        # The key exchange groups determine most of a handshake's cost. Python takes its groups from the system's
        # OpenSSL configuration, while Node.js bundles its own OpenSSL.
        ours, _ = new.key_shares
        equal_peer = next((each for each, groups in ranked if ours and groups == ours), None)
        if equal_peer is None:
            print(f"no fair comparison: no peer offers the relay's key exchange groups ({ours})", flush=True)
            equal = None
        else:
            equal = new if equal_peer is new_peer else race.race(drains, equal_peer, sizes.new_jobs, sizes.new_rounds)

    async def latency(side: Side) -> idle.Latency:
        async with running_side(sandbox, postgres, side, chain=chain) as started:
            return await idle.measure_latency(started, sizes.probes)

    latencies = [asyncio.run(latency(side)) for side in (RELAY, peer)]
    idle.print_table(latencies)
    return {
        "equal_groups": equal is not None,
        "warm": {"peer": peer.system, **asdict(warm)},
        "new": {"peer": new_peer.system, **asdict(new)},
        "new_with_equal_groups": equal_peer and equal and {"peer": equal_peer.system, **asdict(equal)},
        "idle_p50_ms": {each.side: round(each.median, 2) for each in latencies},
    }


def _fastest_first(drains: DrainRunner, jobs: int, kind: str) -> list[tuple[Side, Sequence[str]]]:
    """Runs each peer once, and returns the peers with their TLS key exchange groups, fastest first."""
    print(f"\n{f'HTTPS, {kind}':24}{'jobs/s':>8}{'client ms':>11}  TLS groups")
    found = []
    for peer in PEERS:
        run = drains.deliveries(peer, int(jobs * SHARES.get(peer.name, 1)), 500)
        per_s = run.jobs / run.wall_s
        found.append((per_s, peer, run.key_shares))
        keys = " and ".join(run.key_shares)
        print(f"{peer.system:24}{per_s:8.0f}{run.client_ms:11.3f}  {keys}", flush=True)
    return [(peer, groups) for _, peer, groups in sorted(found, key=lambda each: -each[0])]
