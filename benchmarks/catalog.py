"""`make measure`: lists the measurements, or runs the one that NAME names."""

import argparse
import os
import sys
from dataclasses import dataclass


@dataclass(frozen=True)
class Measurement:
    """A line for the list, and which of make's variables QUICK, JSON and ONLY the measurement `takes`.

    It runs `python -m benchmarks.NAME`, unless it has a `command` to follow `python -m`.
    """

    line: str
    takes: str = ""
    command: str = ""
    always_json: bool = False


_ALL = "QUICK JSON ONLY"
#: Those that the nightly or the extended run has a stage for.
OF_THEIR_OWN = {
    "ordinary": Measurement("beside graphile-worker, with a distant database and slow commits", _ALL),
    "traffic": Measurement("steady traffic of 20, 100 and 500 jobs a second, beside graphile-worker", _ALL),
    "senders": Measurement("beside pgrelay, and beside ulak if RELAY_TEST_ULAK is set", _ALL),
    "insert": Measurement("what an INSERT costs the producer's backend", "JSON"),
    "commits": Measurement("the rate of producers with slow commits, with NOTIFY and without", _ALL),
    "lanes": Measurement("bursts, locked lanes, busy entities and the cost of order", "QUICK JSON"),
    "databases": Measurement("what 32 databases cost one replica; needs the git history", _ALL),
    "sleep": Measurement("two replicas with 1,000 databases that sleep; needs 10 GB of disk", _ALL),
    "latest": Measurement("a backlog of versions, with latest_only and without", "JSON", always_json=True),
    "retain": Measurement("what retention costs concurrent claims, and bloat over 20 turnovers", "QUICK JSON"),
    "snapshot": Measurement("the snapshot of a large captured table, killed and continued", "JSON", always_json=True),
    "timers": Measurement("how punctual timers are, and how 100,000 fire together", "JSON", always_json=True),
    "urgent": Measurement("how long fresh events wait behind an import of their entities"),
    "kept": Measurement("what delivered jobs cost a claim while they are kept"),
    "backlog": Measurement("the pages that a claim reads with 10 million jobs due", command="benchmarks.flat"),
    "recurring": Measurement("the pages of a job whose entity recurs, while vacuum is held back"),
    "hanging": Measurement("how a hanging destination affects 19 others", "JSON", always_json=True),
    "recovery": Measurement("how soon jobs arrive after a repair", "JSON ONLY", "tests.stress.recovery"),
    "rate": Measurement("how exactly a rate limit holds"),
    "sample": Measurement("the pages that the sampled gauges read", command="pytest benchmarks/test_sample_pages.py"),
    "incident": Measurement(
        "every count beside plain SQL, in a large drain", command="pytest -s tests/stress/incident"
    ),
    "pages": Measurement("the database pages that each page of the dashboard reads"),
    "portal-pages": Measurement("the database pages that each page of the portal reads"),
    "tracing": Measurement("deliveries per CPU second with tracing off, at 1 % and at 100 %"),
    "httpx": Measurement("what a job costs a replica with the setting httpx, and without", command="benchmarks.ways"),
    "libraries": Measurement("what the relay gains by undocumented parts of libraries"),
}
#: `make bench` runs these in one go.
OF_BENCH = {
    "deliveries": Measurement("the cost of a delivery, beside bare loops, the textbook queue and the peers"),
    "life": Measurement("what INSERT, delivery and deletion of a job cost PostgreSQL"),
    "idle": Measurement("the time from commit to receiver on an idle system"),
    "trickle": Measurement("the cost of a job that shares no statement with another"),
    "rest": Measurement("the cost of a minute without jobs"),
    "hot": Measurement("one busy entity beside 2,000 others"),
    "producers": Measurement("what NOTIFY costs concurrent producers"),
    "replicas": Measurement("deliveries with 1, 2, 4 and 8 replicas"),
    "many": Measurement("what destinations without jobs cost"),
    "sizing": Measurement("slow receivers, small batches, memory, and latency under load", "ONLY", "benchmarks.long"),
}
MEASUREMENTS = OF_THEIR_OWN | OF_BENCH | {"profile": Measurement("where the CPU time of a replica goes")}


def listing() -> str:
    """A line for each measurement."""
    lines = ["make measure NAME=... runs one of these; ARGS=--help shows its sizes and other options"]
    for name, each in MEASUREMENTS.items():
        variables = " ".join(f"{word}=" if word == "ONLY" else f"{word}=1" for word in each.takes.split())
        lines.append(f"  {name:13} {each.line}{'; ' if variables else ''}{variables}")
    return "\n".join(lines)


def command(name: str, *, quick: bool, json: bool, only: str) -> list[str]:
    """What follows `python -m`. Raises ValueError for an unknown name, or a variable that does not apply."""
    if name not in MEASUREMENTS:
        raise ValueError(f"no measurement is named {name!r}; choose from: {', '.join(MEASUREMENTS)}")
    chosen = MEASUREMENTS[name]
    for variable, value in {"QUICK": quick, "JSON": json, "ONLY": only}.items():
        if value and variable not in chosen.takes.split():
            raise ValueError(f"{name} does not take {variable}; ARGS=--help shows its options")
    return [
        *(chosen.command or f"benchmarks.{name.replace('-', '_')}").split(),
        *(["--quick"] if quick else []),
        *(["--json"] if json and not chosen.always_json else []),
        *(["--only", only] if only else []),
    ]


def main() -> None:
    """Becomes the measurement, so that signals and the exit code are its own."""
    parser = argparse.ArgumentParser(prog="make measure", description=__doc__)
    for variable in ("name", "quick", "json", "only"):
        parser.add_argument(f"--{variable}", default="")
    parser.add_argument("args", nargs="*")
    given = parser.parse_args()
    if not given.name:
        print(listing())
        return
    try:
        words = command(given.name, quick=bool(given.quick), json=bool(given.json), only=given.only)
    except ValueError as error:
        parser.exit(2, f"{error}\n")
    os.execv(sys.executable, [sys.executable, "-m", *words, *given.args])  # noqa: S606 - no shell is meant


if __name__ == "__main__":
    main()
