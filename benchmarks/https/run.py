"""Measures the cost of HTTPS, and how a storm of TLS handshakes delays other deliveries.

The part `limits` measures costs and storms, and `peers` compares other job queues. The receivers use TLS 1.3 with an
RSA certificate chain. The run fails if a job is lost, or if a system negotiates a key exchange other than X25519.

Every result is the median of its rounds. A short run has fewer jobs and rounds, and omits undici and the peers. With
`--only peers`, a short run shows that the comparison works, but is too brief for the Node.js peers to warm up.
"""

import asyncio
import platform
import ssl
from collections.abc import Sequence
from dataclasses import asdict, dataclass

from benchmarks.catalog import Figures
from benchmarks.https import costs
from benchmarks.https.headline import headline
from benchmarks.https.storms import HOSTS, IN_FLIGHT, StormResult, storms, summarize
from benchmarks.kit.release import ReleaseOption, release_side
from benchmarks.kit.side_runner import instrumented_postgres
from benchmarks.kit.tls import CertChain
from benchmarks.peers import runtimes
from relay.local.sandbox import Sandbox
from tests.support.postgres import Postgres
from tests.support.scenario import Length

PARTS = ("limits", "peers")
# The limit for a low-traffic destination's p99 latency is the CPU time of this number of new connections.
_CONNECTIONS = 100


@dataclass(frozen=True)
class Plan:
    """The connection kinds to measure, the jobs per round on warm and on new connections, and the round count."""

    kinds: tuple[costs.ConnectionKind, ...]
    warm_jobs: int
    new_jobs: int
    rounds: int
    undici: bool


_MAIN_KINDS = costs.PLAIN, costs.WARM, costs.NEW
SHORT = Plan(_MAIN_KINDS, warm_jobs=5_000, new_jobs=1_000, rounds=1, undici=False)
LONG = Plan((*_MAIN_KINDS, costs.RESUMED), warm_jobs=20_000, new_jobs=1_500, rounds=3, undici=runtimes.has_npm())


def _costs(sandbox: Sandbox, postgres: Postgres, chain: CertChain, plan: Plan) -> dict[str, costs.Cost]:
    print(costs.HEADING, flush=True)
    found = {}
    for kind in plan.kinds:
        with kind.drains(sandbox, postgres, chain) as drains:
            jobs = plan.new_jobs if kind.closes else plan.warm_jobs
            found[kind.name] = cost = costs.measure_cost(drains, jobs, plan.rounds, undici=plan.undici)
        print(f"{kind.name:24}{cost}", flush=True)
        # The p99 limit is derived from this cost, so every job must have needed a full handshake.
        assert kind is not costs.NEW or (cost.handshakes, cost.resumed) == (1, 0), cost
    return found


async def _storms(sandbox: Sandbox, postgres: Postgres, chain: CertChain, plan: Plan) -> dict[str, StormResult]:
    async with storms(sandbox, postgres, chain) as storm_runner:
        found = {
            "a destination": summarize(
                [await storm_runner.from_destination(plan.new_jobs) for _ in range(plan.rounds)]
            ),
            "endpoints": summarize([await storm_runner.from_endpoints() for _ in range(plan.rounds)]),
        }
    print(f"\n{'During a handshake storm':24}{f'{IN_FLIGHT} in flight':>16}{f'{HOSTS:,} hosts':>16}")
    for name in StormResult.__dataclass_fields__:
        print(f"{name:24}{''.join(f'{getattr(each, name):16g}' for each in found.values())}", flush=True)
    return found


def costs_and_storms(sandbox: Sandbox, postgres: Postgres, chain: CertChain, plan: Plan) -> Figures:
    """Measures the cost per job on each kind of connection, and a low-traffic destination's latency during storms."""
    by_kind = _costs(sandbox, postgres, chain, plan)
    by_storm = asyncio.run(_storms(sandbox, postgres, chain, plan))
    limit_ms = _CONNECTIONS * by_kind[costs.NEW.name].ms
    print(f"{'p99_ms limit':24}{limit_ms:16.0f}{limit_ms:16.0f}")
    return {
        "faults": [
            f"during the handshake storm caused by {name}, {each.lost} jobs were lost"
            for name, each in by_storm.items()
            if each.lost
        ],
        "cpu_ms": {name: round(each.ms, 3) for name, each in by_kind.items()},
        "undici_cpu_ms": {name: round(each.undici_ms, 3) for name, each in by_kind.items() if each.undici_ms},
        "quiet_p99_ms": {name.removeprefix("a "): each.p99_ms for name, each in by_storm.items()},
        "quiet_p99_limit_ms": round(limit_ms),
        "storms": {name.removeprefix("a "): asdict(each) for name, each in by_storm.items()},
        "lost": sum(each.lost for each in by_storm.values()),
    }


def measure(*, length: Length, only: Sequence[str] = PARTS, release: ReleaseOption = None) -> Figures:
    """Runs the selected parts, and prints and returns their results."""
    if only is PARTS and length.is_short:  # `--only` was not given
        only = ["limits"]
    results: Figures = {"faults": [], "python": platform.python_version(), "openssl": ssl.OPENSSL_VERSION}
    with Sandbox() as sandbox, instrumented_postgres(sandbox) as postgres:
        chain = CertChain.issue(sandbox.path)
        if "limits" in only:
            results |= costs_and_storms(sandbox, postgres, chain, length(SHORT, LONG))
        if "peers" in only:
            results["peers"] = headline(sandbox, postgres, chain, quick=length.is_short, release=release_side(release))
    return results
