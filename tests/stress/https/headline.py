"""The README's table: the relay beside the fastest peer over HTTPS."""

import asyncio
from dataclasses import asdict, dataclass

from relay.local.sandbox import Sandbox
from tests.bench import idle, race
from tests.bench.deliveries import SHARES
from tests.bench.measure import Bench
from tests.bench.running import running
from tests.bench.sides import PEERS, RELAY, Side
from tests.bench.tls import Chain
from tests.stress.https.costs import NEW, WARM
from tests.support.postgres import Postgres


@dataclass(frozen=True)
class _Sizes:
    warm_jobs: int
    warm_turns: int
    new_jobs: int
    new_turns: int
    probes: int


_FULL = _Sizes(race.JOBS, race.TURNS, new_jobs=1_000, new_turns=3, probes=500)
_QUICK = _Sizes(500, 1, new_jobs=100, new_turns=1, probes=20)


def headline(sandbox: Sandbox, postgres: Postgres, chain: Chain, *, quick: bool) -> dict[str, object]:
    """Races the fastest peer on warm connections and on new ones, and compares the latency of the first when idle."""
    sizes = _QUICK if quick else _FULL
    with WARM.bench(sandbox, postgres, chain) as bench:
        peer = _fastest(bench, sizes.warm_jobs, "warm")
        warm = race.race(bench, peer, sizes.warm_jobs, sizes.warm_turns)
    with NEW.bench(sandbox, postgres, chain) as bench:
        new_peer = _fastest(bench, sizes.new_jobs, "new")
        new = race.race(bench, new_peer, sizes.new_jobs, sizes.new_turns)
    # The groups come from the machine's configuration of OpenSSL, and decide most of a handshake's cost.
    ours, theirs = new.key_shares
    equal = bool(ours) and ours == theirs
    if not equal:
        print(f"the comparison is unequal: the relay offers keys for {ours}, and its peer for {theirs}", flush=True)

    async def latency(side: Side) -> idle.Latency:
        async with running(sandbox, postgres, side, chain=chain) as started:
            return await idle.latency(started, sizes.probes)

    latencies = [asyncio.run(latency(side)) for side in (RELAY, peer)]
    idle.table(latencies)
    return {
        "equal_groups": equal,
        "warm": {"peer": peer.system, **asdict(warm)},
        "new": {"peer": new_peer.system, **asdict(new)},
        "idle_p50_ms": {each.side: round(each.median, 2) for each in latencies},
    }


def _fastest(bench: Bench, jobs: int, kind: str) -> Side:
    """Runs each peer once."""
    print(f"\n{f'HTTPS, {kind}':24}{'jobs/s':>8}{'client ms':>11}  keys")
    per_s = []
    for peer in PEERS:
        figures = bench.deliveries(peer, int(jobs * SHARES.get(peer.name, 1)), 500)
        per_s.append(figures.jobs / figures.wall_s)
        keys = " and ".join(figures.key_shares)
        print(f"{peer.system:24}{per_s[-1]:8.0f}{figures.client_ms:11.3f}  {keys}", flush=True)
    return PEERS[per_s.index(max(per_s))]
