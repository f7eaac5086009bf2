"""`make soak`: a day in production, made of real programs, with the relay's default settings but a short retention.

day.py has the phases, and docs/design/faults.md the checks. The exit code is 1 if one of them fails. The timeline is
also written to a folder in .cache/soak, which keeps the logs of a run that has failed.
"""

import argparse
import asyncio
import json
import random
import shutil
import signal
import sys
import time
import traceback
from collections.abc import Sequence
from pathlib import Path

from tests.stress.soak import site
from tests.stress.soak.day import DAY, FULL_MINUTES, QUICK_MINUTES, Phase, planned
from tests.stress.soak.run import Run
from tests.stress.soak.timeline import Timeline
from tests.support import outside
from tests.support.program import ROOT

# A phase that breaks something, and the one that mends it.
_PAIRS = (("bad_release", "repair"), ("outage", "backlog"))


def _arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    add = parser.add_argument
    add("--minutes", type=float, help=f"of the whole day; {FULL_MINUTES:g}, or {QUICK_MINUTES:g} with --quick")
    add("--quick", action="store_true", help="a short day without Prometheus")
    add("--only", nargs="*", choices=[each.name for each in DAY], help="these phases, as long as in the whole day")
    add("--seed", type=int, default=random.SystemRandom().randrange(10**6))
    add("--json", action="store_true", help="the figures as one JSON object on the last line")
    arguments = parser.parse_args()
    if arguments.minutes is None:
        arguments.minutes = QUICK_MINUTES if arguments.quick else FULL_MINUTES
    if not 0 < arguments.minutes < float("inf"):
        parser.error("--minutes must be a number above 0")
    for one, other in _PAIRS if arguments.only else ():
        if (one in arguments.only) != (other in arguments.only):
            parser.error(f"--only: {other} mends what {one} breaks; name both or neither")
    needed = ["gunicorn", "nginx", "pgbouncer", *([] if arguments.quick else ["prometheus"])]
    if missing := [each for each in needed if not outside.find(each)]:
        parser.error(f"{', '.join(missing)} not found; on Debian, `.ci/with soak true` installs what the day needs")
    return arguments


async def _day(
    phases: Sequence[Phase], logs: Path, timeline: Timeline, arguments: argparse.Namespace
) -> tuple[list[str], dict[str, object]]:
    faults, figures = list[str](), dict[str, object]()
    # A run that is stopped from outside still keeps the logs of its servers.
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, asyncio.current_task().cancel)
    try:
        async with site.running(logs, arguments.seed, alerts=not arguments.quick) as running:
            run = Run(running, timeline, faults, figures)
            await run.live(phases)
            await run.judge()
    except (Exception, asyncio.CancelledError) as error:  # noqa: BLE001 - the verdict names it, and the logs are kept
        timeline.say(traceback.format_exc(), "!")
        faults.append(f"the run ended with {error!r}")
    return faults, figures


def main() -> None:
    """Runs, prints the timeline and the figures, and exits with 1 if something did not hold."""
    arguments = _arguments()
    phases = [each for each in planned(arguments.minutes) if not arguments.only or each.name in arguments.only]
    minutes = round(sum(each.seconds for each in phases) / 60, 2)
    folder = ROOT / ".cache/soak" / f"{time.strftime('%Y%m%d-%H%M%S')}-{arguments.seed}"
    logs = folder / "logs"
    logs.mkdir(parents=True)
    timeline = Timeline(folder / "timeline.txt")
    timeline.write(f"seed {arguments.seed}, {minutes:g} minutes; timeline and logs are in {folder}")
    faults, figures = asyncio.run(_day(phases, logs, timeline, arguments))
    for fault in faults:
        timeline.write(f"NOT HELD: {fault}")
    timeline.write(f"FAILED: the logs are kept in {logs}" if faults else "all checks have held")
    if not faults:
        shutil.rmtree(logs)
    figures = {"seed": arguments.seed, "minutes": minutes, **figures, "faults": len(faults)}
    timeline.write(json.dumps(figures) if arguments.json else "  ".join(f"{k} {v}" for k, v in figures.items()))
    sys.exit(1 if faults else 0)


if __name__ == "__main__":
    main()
