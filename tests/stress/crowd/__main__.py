"""`python -m tests.stress.crowd [--quick] [--json]`: whether a crowd of broken receivers delays the healthy ones.

The short form runs the crowd and its control side by side, so that noise meets both. The long form runs them one after
the other, so that the crowd cannot slow its control, and does so with enough files and with too few.
"""

import argparse
import asyncio
import json
import resource
import sys
from dataclasses import asdict, replace

from relay.local.sandbox import Sandbox
from tests.stress.crowd.forty import forty
from tests.stress.crowd.thousands import CONTROL, CROWD, Plan, faults, measure
from tests.support.postgres import Postgres

# Linux's own default. With 1,024 files, a replica has fewer slots than there are hanging destinations.
_ENOUGH_FILES, _FEW_FILES = 4_096, 1_024
_QUICK = Plan(_ENOUGH_FILES, deadline_s=8, backlog=20, per_s=100, turns=8, turn_s=1.25)
_LONG = Plan(_ENOUGH_FILES, deadline_s=15, backlog=100, per_s=100, turns=6, turn_s=5)


async def _run(sandbox: Sandbox, postgres: Postgres, plans: list[Plan], *, quick: bool) -> dict[str, object]:
    few = await forty(sandbox, postgres)
    print(f"40 hanging destinations: {few}", flush=True)
    found, thousands = few.faults(), []
    for plan in plans:
        groups = [(CROWD, CONTROL)] if quick else [(CROWD,), (CONTROL,)]
        crowd, control = [each for sides in groups for each in await measure(sandbox, postgres, plan, *sides)]
        print(f"{plan}\n  crowd:   {crowd}\n  control: {control}", flush=True)
        found += faults(plan, crowd, control, noisy=quick)
        ratios = {
            "p99_ratio": round(crowd.p99_ms / control.p99_ms, 2),
            "postgres_cpu_ratio": round(crowd.postgres_ms_a_job / control.postgres_ms_a_job, 2),
        }
        thousands.append({**asdict(plan), "crowd": asdict(crowd), "control": asdict(control), **ratios})
    for sentence in found:
        print(f"FAILED: {sentence}")
    return {"ok": not found, "faults": found, "forty": asdict(few), "thousands": thousands}


def main() -> int:
    """Prints the figures; the exit code is 1 if healthy destinations are delayed."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quick", action="store_true")
    parser.add_argument("--json", action="store_true", help="end with a line of JSON")
    parser.add_argument("--per-s", type=int, default=_LONG.per_s, help="healthy jobs a second")
    parser.add_argument("--files", type=int, nargs="+", help="the replica's hard limits of open files")
    arguments = parser.parse_args()
    files = arguments.files or ([_ENOUGH_FILES] if arguments.quick else [_ENOUGH_FILES, _FEW_FILES])
    plans = [replace(_QUICK if arguments.quick else _LONG, hard_limit=each, per_s=arguments.per_s) for each in files]
    # The receivers in this process have the other end of every connection of two replicas.
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if hard < 2 * max(files):
        parser.error(f"the hard limit of open files is {hard}; raise it with `ulimit -Hn {2 * max(files)}`")
    resource.setrlimit(resource.RLIMIT_NOFILE, (2 * max(files), hard))
    with Sandbox() as sandbox, Postgres(sandbox, tcp=True) as postgres:
        result = asyncio.run(_run(sandbox, postgres, plans, quick=arguments.quick))
    if arguments.json:
        print(json.dumps(result))
    return int(not result["ok"])


if __name__ == "__main__":
    sys.exit(main())
