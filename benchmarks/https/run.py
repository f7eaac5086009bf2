"""What HTTPS costs, and whom handshakes delay.

The part `limits` has the costs and the storms, and `peers` the README's table. The receivers speak TLS 1.3 with a chain
of RSA certificates. The run fails if a job is lost, or if no peer offers the relay's groups on new connections.

Every figure is the median of its turns. The short form has fewer jobs and turns, and neither undici nor the peers.
With `--only peers` it shows that the comparison runs, but is too short for the peers on Node.js to warm up.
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
# The p99 of a quiet destination is compared with the CPU time of so many new connections.
_CONNECTIONS = 100


@dataclass(frozen=True)
class Plan:
    """The kinds of connection, the jobs of a turn on warm and on new connections, and the turns."""

    kinds: tuple[costs.ConnectionKind, ...]
    warm_jobs: int
    new_jobs: int
    turns: int
    undici: bool


_THREE = costs.PLAIN, costs.WARM, costs.NEW
SHORT = Plan(_THREE, warm_jobs=5_000, new_jobs=1_000, turns=1, undici=False)
LONG = Plan((*_THREE, costs.RESUMED), warm_jobs=20_000, new_jobs=1_500, turns=3, undici=runtimes.has_npm())


def _costs(sandbox: Sandbox, postgres: Postgres, chain: CertChain, plan: Plan) -> dict[str, costs.Cost]:
    print(costs.HEADING, flush=True)
    found = {}
    for kind in plan.kinds:
        with kind.bench(sandbox, postgres, chain) as bench:
            jobs = plan.new_jobs if kind.closes else plan.warm_jobs
            found[kind.name] = cost = costs.measure_cost(bench, jobs, plan.turns, undici=plan.undici)
        print(f"{kind.name:24}{cost}", flush=True)
        # The limit follows from this cost, so it must be that of a full handshake for each job.
        assert kind is not costs.NEW or (cost.handshakes, cost.resumed) == (1, 0), cost
    return found


async def _storms(sandbox: Sandbox, postgres: Postgres, chain: CertChain, plan: Plan) -> dict[str, StormResult]:
    async with storms(sandbox, postgres, chain) as made:
        found = {
            "a destination": summarize([await made.of_a_destination(plan.new_jobs) for _ in range(plan.turns)]),
            "endpoints": summarize([await made.of_endpoints() for _ in range(plan.turns)]),
        }
    print(f"\n{'beside a storm':24}{f'{IN_FLIGHT} in flight':>16}{f'{HOSTS:,} hosts':>16}")
    for name in StormResult.__dataclass_fields__:
        print(f"{name:24}{''.join(f'{getattr(each, name):16g}' for each in found.values())}", flush=True)
    return found


def costs_and_storms(sandbox: Sandbox, postgres: Postgres, chain: CertChain, plan: Plan) -> Figures:
    """Measures what a job costs on each kind of connection, and how long quiet jobs wait beside storms."""
    by_kind = _costs(sandbox, postgres, chain, plan)
    weather = asyncio.run(_storms(sandbox, postgres, chain, plan))
    limit_ms = _CONNECTIONS * by_kind[costs.NEW.name].ms
    print(f"{'limit of p99_ms':24}{limit_ms:16.0f}{limit_ms:16.0f}")
    return {
        "faults": [
            f"beside the storm of {name}, {each.lost} jobs were lost" for name, each in weather.items() if each.lost
        ],
        "cpu_ms": {name: round(each.ms, 3) for name, each in by_kind.items()},
        "undici_cpu_ms": {name: round(each.undici_ms, 3) for name, each in by_kind.items() if each.undici_ms},
        "quiet_p99_ms": {name.removeprefix("a "): each.p99_ms for name, each in weather.items()},
        "quiet_p99_limit_ms": round(limit_ms),
        "storms": {name.removeprefix("a "): asdict(each) for name, each in weather.items()},
        "lost": sum(each.lost for each in weather.values()),
    }


def measure(*, length: Length, only: Sequence[str] = PARTS, release: ReleaseOption = None) -> Figures:
    """Prints the figures, and returns them."""
    if only is PARTS and length.is_short:  # no part was chosen
        only = ["limits"]
    figures: Figures = {"faults": [], "python": platform.python_version(), "openssl": ssl.OPENSSL_VERSION}
    print(f"Python {figures['python']}, {figures['openssl']}")
    with Sandbox() as sandbox, instrumented_postgres(sandbox) as postgres:
        chain = CertChain.issue(sandbox.path)
        if "limits" in only:
            figures |= costs_and_storms(sandbox, postgres, chain, length(SHORT, LONG))
        if "peers" in only:
            figures["peers"] = headline(sandbox, postgres, chain, quick=length.is_short, release=release_side(release))
            if not figures["peers"]["equal_groups"]:
                figures["faults"].append("no peer offers the groups that the relay does")
    return figures
