"""`make capture`: a receiver keeps a copy of captured tables, and what a capture costs the writer.

Both run on the oldest and the newest PostgreSQL; the short form measures the cost only on the newest.

The exit code is 1 if the copy differs from the tables, if an event does not follow from the previous one of its row, if
a write fails that would succeed without a capture, if some kind of statement never occurred, or if a cost is above its
limit.
"""

import argparse
import asyncio
import json
import random
import sys
from typing import Any

from benchmarks import capture as cost
from tests.stress.capture.mirror import FULL, QUICK, Plan, Result, mirror
from tools.matrix import MAJORS

_PARTS = ("mirror", "cost")
_SHOWN = 5


async def _side_by_side(majors: list[str], plan: Plan, seed: int) -> list[Result]:
    """A short run mostly waits for the leases of its killed replicas."""
    return await asyncio.gather(*(mirror(major, plan, seed) for major in majors))


def _mirrors(majors: list[str], plan: Plan, seed: int, faults: list[str]) -> dict[str, Any]:
    print(f"seed {seed}", flush=True)
    results = dict(zip(majors, asyncio.run(_side_by_side(majors, plan, seed)), strict=True))
    totals = dict.fromkeys(("differences", "gaps", "failures"), 0)
    for major, result in results.items():
        print(f"PostgreSQL {major}: " + "  ".join(f"{name} {number}" for name, number in result.counts.items()))
        for name in totals:
            found = getattr(result, name)
            totals[name] += len(found)
            faults += [f"PostgreSQL {major}, one of {len(found)} {name}: {each}" for each in found[:_SHOWN]]
        faults += [f"PostgreSQL {major}: {each}" for each in result.doubts]
    print("  ".join(f"{name} {number}" for name, number in totals.items()), flush=True)
    return {"seed": seed, **totals, "mirror": {major: result.counts for major, result in results.items()}}


def _costs(majors: list[str], rounds: int, faults: list[str]) -> dict[str, Any]:
    print("\nan UPDATE, CPU time of the writer's backend in µs for each row:")
    print(f"{'':26}{'no trigger':>11}{'by hand':>9}{'capture':>9}{'ratio':>7}", flush=True)
    found = {}
    for major in majors:
        found[major] = cost.costs(major, rounds)
        for case, each in found[major].items():
            name, limit = f"PostgreSQL {major}, {case}", cost.LIMITS[case]
            times = f"{each['no_trigger_us']:11.1f}{each['by_hand_us']:9.1f}{each['capture_us']:9.1f}"
            print(f"{name:26}{times}{each['ratio']:7.2f}", flush=True)
            if each["ratio"] > limit:
                faults.append(f"{name}: a capture costs {each['ratio']} times the hand-written trigger; limit: {limit}")
    worst = {f"ratio_{case}": max(each[case]["ratio"] for each in found.values()) for case in cost.LIMITS}
    return {**worst, "cost": found}


def main() -> int:
    """Prints the figures; the exit code."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quick", action="store_true")
    parser.add_argument("--json", action="store_true", help="end with a line of JSON")
    parser.add_argument("--seed", type=int, default=random.SystemRandom().randrange(10**6))
    parser.add_argument("--only", nargs="+", choices=_PARTS, default=_PARTS)
    parser.add_argument("--majors", nargs="+", choices=MAJORS, default=[MAJORS[0], MAJORS[-1]])
    arguments = parser.parse_args()
    figures: dict[str, Any] = {}
    faults: list[str] = []
    if "mirror" in arguments.only:
        figures |= _mirrors(arguments.majors, QUICK if arguments.quick else FULL, arguments.seed, faults)
    if "cost" in arguments.only:
        majors, rounds = (arguments.majors[-1:], 3) if arguments.quick else (arguments.majors, 15)
        figures |= _costs(majors, rounds, faults)
    for sentence in faults:
        print(f"FAILED: {sentence}")
    if arguments.json:
        print(json.dumps({"ok": not faults, "faults": faults, **figures}))
    return int(bool(faults))


if __name__ == "__main__":
    sys.exit(main())
