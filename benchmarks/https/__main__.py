"""`python -m benchmarks.https [--quick] [--json] [--only PART]`: what HTTPS costs, and whom handshakes delay.

The receivers speak TLS 1.3 with a chain of RSA certificates. The exit code is 1 if a limit of `limits.py` is broken,
or if the relay and its peer offer different groups on new connections.
Every figure is the median of its turns. The short form has fewer jobs and turns, and neither undici nor the peers.
With `--only peers` it shows that the comparison runs, but is too short for the peers on Node.js to warm up.
"""

import argparse
import asyncio
import json
import platform
import ssl
import sys
from dataclasses import asdict, dataclass
from typing import Any

from benchmarks.https import costs, limits
from benchmarks.https.headline import headline
from benchmarks.https.storms import HOSTS, IN_FLIGHT, Weather, storms, typical
from benchmarks.peers import runtimes
from benchmarks.stage import watched
from benchmarks.tls import Chain
from relay.local.sandbox import Sandbox
from tests.support.postgres import Postgres


@dataclass(frozen=True)
class Plan:
    """The kinds of connection, the jobs of a turn on warm and on new connections, and the turns."""

    kinds: tuple[costs.Kind, ...]
    warm_jobs: int
    new_jobs: int
    turns: int
    undici: bool


_THREE = costs.PLAIN, costs.WARM, costs.NEW
_QUICK = Plan(_THREE, warm_jobs=5_000, new_jobs=1_000, turns=1, undici=False)
_FULL = Plan((*_THREE, costs.RESUMED), warm_jobs=20_000, new_jobs=1_500, turns=3, undici=runtimes.has_npm())


def _costs(sandbox: Sandbox, postgres: Postgres, chain: Chain, plan: Plan) -> dict[str, costs.Cost]:
    print(costs.HEADING, flush=True)
    found = {}
    for kind in plan.kinds:
        with kind.bench(sandbox, postgres, chain) as bench:
            jobs = plan.new_jobs if kind.closes else plan.warm_jobs
            found[kind.name] = cost = costs.cost(bench, jobs, plan.turns, undici=plan.undici)
        print(f"{kind.name:24}{cost}", flush=True)
        # The limit follows from this cost, so it must be that of a full handshake for each job.
        assert kind is not costs.NEW or (cost.handshakes, cost.resumed) == (1, 0), cost
    return found


async def _storms(sandbox: Sandbox, postgres: Postgres, chain: Chain, plan: Plan) -> dict[str, Weather]:
    async with storms(sandbox, postgres, chain) as made:
        found = {
            "a destination": typical([await made.of_a_destination(plan.new_jobs) for _ in range(plan.turns)]),
            "endpoints": typical([await made.of_endpoints() for _ in range(plan.turns)]),
        }
    print(f"\n{'beside a storm':24}{f'{IN_FLIGHT} in flight':>16}{f'{HOSTS:,} hosts':>16}")
    for name in Weather.__dataclass_fields__:
        print(f"{name:24}{''.join(f'{getattr(each, name):16g}' for each in found.values())}", flush=True)
    return found


def _limited(sandbox: Sandbox, postgres: Postgres, chain: Chain, plan: Plan) -> dict[str, Any]:
    """Measures the costs and the storms, and judges them."""
    by_kind = _costs(sandbox, postgres, chain, plan)
    weather = asyncio.run(_storms(sandbox, postgres, chain, plan))
    new_ms = by_kind[costs.NEW.name].ms
    print(f"{'limit of p99_ms':24}{limits.CONNECTIONS * new_ms:16.0f}{limits.CONNECTIONS * new_ms:16.0f}")
    faults = [fault for name, each in weather.items() for fault in limits.faults(name, each, new_ms)]
    for sentence in faults:
        print(f"FAILED: {sentence}")
    return {
        "ok": not faults,
        "faults": faults,
        "cpu_ms": {name: round(each.ms, 3) for name, each in by_kind.items()},
        "undici_cpu_ms": {name: round(each.undici_ms, 3) for name, each in by_kind.items() if each.undici_ms},
        "quiet_p99_ms": {name.removeprefix("a "): each.p99_ms for name, each in weather.items()},
        "quiet_p99_limit_ms": round(limits.CONNECTIONS * new_ms),
        "storms": {name.removeprefix("a "): asdict(each) for name, each in weather.items()},
        "lost": sum(each.lost for each in weather.values()),
    }


def main() -> int:
    """Prints the figures; the exit code."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quick", action="store_true")
    parser.add_argument("--json", action="store_true", help="end with a line of JSON")
    parser.add_argument("--only", choices=("limits", "peers"), help="the costs and the storms, or the README's table")
    arguments = parser.parse_args()
    parts = [arguments.only] if arguments.only else ["limits", *["peers"] * (not arguments.quick)]
    result: dict[str, Any] = {"ok": True, "python": platform.python_version(), "openssl": ssl.OPENSSL_VERSION}
    print(f"Python {result['python']}, {result['openssl']}")
    with Sandbox() as sandbox, watched(sandbox) as postgres:
        chain = Chain.issue(sandbox.path)
        if "limits" in parts:
            result |= _limited(sandbox, postgres, chain, _QUICK if arguments.quick else _FULL)
        if "peers" in parts:
            result["peers"] = headline(sandbox, postgres, chain, quick=arguments.quick)
            result["ok"] &= result["peers"]["equal_groups"]
    if arguments.json:
        print(json.dumps(result))
    return int(not result["ok"])


if __name__ == "__main__":
    sys.exit(main())
