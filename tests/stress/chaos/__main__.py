"""`make chaos SEED=1`: the seed chooses an installation, and the faults that it meets under load.

docs/design/evidence.md says what a run does, and what its oracles demand. The exit code is 1 if one is not content.
"""

import argparse
import asyncio
import json
import math
import random
import shutil
import sys
import time
import traceback
from itertools import count
from pathlib import Path

from relay.local.sandbox import Sandbox
from tests.stress.chaos import site
from tests.stress.chaos.incidents import INCIDENTS
from tests.stress.chaos.installation import FEATURES, REFUSED, Installation, chosen, pairs_missing
from tests.stress.chaos.oracle import Verdict
from tests.stress.chaos.run import run
from tests.stress.chaos.watchdog import watchdog

_SHOWN = 20
# Besides its random faults, a run takes two or three minutes.
_HANGS_AFTER_S = 600


def _arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    add, names = parser.add_argument, {"nargs": "*", "default": [], "choices": [*FEATURES, *INCIDENTS]}
    add("--seconds", type=int, default=25, help="how long the random faults last")
    add("--seed", type=int, help="of the first run; each further run has the next one")
    add("--with", dest="with_", help="features and incidents that every run has", **names)
    add("--without", help="features and incidents that no run has", **names)
    add("--runs", type=int, help="at most so many runs; 1 without --minutes")
    add("--minutes", type=float, help="start further runs for so long")
    add("--until-failure", action="store_true", help="start no run after one that has failed")
    add("--allow-late", action="store_true", help="print what is late, and do not fail for it")
    add("--json", action="store_true")
    add("--keep", type=Path, help="folder for the files and logs of a run that fails")
    arguments = parser.parse_args()
    if set(REFUSED) <= set(arguments.with_):
        parser.error(f"--with: the relay refuses {' together with '.join(REFUSED)}; leave one out")
    return arguments


async def _verdict(sandbox: Sandbox, installation: Installation, seconds: int) -> Verdict:
    try:
        async with watchdog(seconds + _HANGS_AFTER_S) as reports, site.running(sandbox, installation) as running:
            reports.append(running.fleet.stacks)
            return await run(running, seconds)
    except Exception as error:  # noqa: BLE001 - the next seeds still run, and this one is named
        traceback.print_exc()
        return Verdict(installation.seed, faults=[f"the run ended with {error!r}"])


def _holds(installation: Installation, arguments: argparse.Namespace) -> bool:
    """Runs once, and prints the verdict."""
    print(f"seed {installation.seed}: {json.dumps(installation.as_json())}", flush=True)
    began_s = time.monotonic()
    with Sandbox() as sandbox:
        verdict = asyncio.run(_verdict(sandbox, installation, arguments.seconds))
        holds = not verdict.faults and (arguments.allow_late or not verdict.delays)
        if arguments.keep and not holds:
            shutil.copytree(sandbox.path, arguments.keep / str(installation.seed), dirs_exist_ok=True)
    for word, sentences in (("NOT HELD", verdict.faults), ("LATE", verdict.delays)):
        for sentence in sentences[:_SHOWN]:
            print(f"{word}: {sentence}")
    if not holds:
        forced = {"WITH": arguments.with_, "WITHOUT": arguments.without}
        again = "".join(f" {key}='{' '.join(names)}'" for key, names in forced.items() if names)
        print(f"FAILED: make chaos SEED={installation.seed} SECONDS={arguments.seconds}{again}")
    figures = {**verdict.as_json(), "seconds": round(time.monotonic() - began_s), "faults": len(verdict.faults)}
    if arguments.json:
        print(json.dumps({"installation": installation.as_json(), **figures}), flush=True)
    else:
        print("  ".join(f"{key} {value}" for key, value in figures.items()), flush=True)
    return holds


def main() -> None:
    """Runs, and after several runs says which have failed, and which pairs of features none had."""
    arguments = _arguments()
    first = arguments.seed if arguments.seed is not None else random.SystemRandom().randrange(10**6)
    most = arguments.runs or (math.inf if arguments.minutes else 1)
    end_s = time.monotonic() + 60 * (arguments.minutes or math.inf)
    ran, failed = list[Installation](), list[int]()
    for seed in count(first):
        if len(ran) >= most or time.monotonic() > end_s or (failed and arguments.until_failure):
            break
        ran.append(chosen(seed, arguments.with_, arguments.without))
        failed += [] if _holds(ran[-1], arguments) else [seed]
    if most > 1:
        missing = pairs_missing(ran)
        print(f"runs: {len(ran)}; failed seeds: {' '.join(map(str, failed)) or 'none'}")
        print("pairs of features that no run had:", ", ".join("+".join(pair) for pair in missing) or "none")
        if arguments.json:
            print(json.dumps({"runs": len(ran), "failed": failed, "pairs_missing": missing}))
    sys.exit(1 if failed else 0)


if __name__ == "__main__":
    main()
