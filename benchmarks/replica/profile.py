"""Profiles where a replica spends its CPU time.

cProfile records CPU time from the release of a backlog until it is delivered. Profiling adds overhead to every call,
especially to small ones, so read the percentages and not the absolute times. Built-in functions are attributed to the
calling module. Each resumption of a coroutine counts as a call.
"""

import pstats
import signal
from collections import Counter
from dataclasses import replace
from pathlib import Path
from typing import Annotated

from benchmarks.catalog import Figures
from benchmarks.kit.counting_receiver import receiver
from benchmarks.kit.side_runner import SideRunner, instrumented_postgres
from benchmarks.kit.sides import RELAY
from relay.local.sandbox import Sandbox

# A file belongs to the first component that has a substring matching the file's path.
PARTS = {
    "psycopg, and its pool": ("psycopg",),
    "the HTTP client": ("relay/http/", "httptools"),
    "asyncio": ("asyncio/", "selectors.py"),
    "claim": ("relay/engine/claim", "relay/engine/lease_owner", "relay/engine/leases"),
    "settle": ("relay/engine/settle", "relay/engine/lanes"),
    "slots and gates": ("relay/engine/dispatch", "relay/engine/flow", "relay/multidb"),
    "headers, signature, outcome": ("relay/engine/deliver", "relay/rules/", "relay/model", "hmac", "base64"),
    "metrics and log": ("relay/telemetry", "opentelemetry", "logging"),
    "transactions": ("relay/database/connection",),
}
_TOP = 15
Function = tuple[str, int, str]


def part(path: str) -> str:
    """Returns the component in `PARTS` that a file belongs to."""
    return next((name for name, words in PARTS.items() if any(word in path for word in words)), "the rest")


def shares(stats: pstats.Stats) -> Counter[str]:
    """Returns the CPU seconds of each component."""
    seconds: Counter[str] = Counter()
    for (path, _, _), (_, _, self_s, _, callers) in stats.stats.items():  # type: ignore[attr-defined]
        if path == "~":
            for (caller, _, _), (_, _, called_s, _) in callers.items():
                seconds[part(caller)] += called_s
        else:
            seconds[part(path)] += self_s
    return seconds


def profile(lanes: str, jobs: int) -> pstats.Stats:
    """Delivers `jobs` jobs spread over `lanes` lanes under the profiler, and returns the profile."""
    with Sandbox() as sandbox, instrumented_postgres(sandbox) as postgres, receiver(0) as url:
        path = sandbox.path / "profile"
        environment = {"BENCH_PROGRAM": "benchmarks.replica.profiled", "BENCH_PROFILE": str(path)}
        runner = SideRunner(sandbox, postgres, replace(RELAY, lanes=lanes, environment=environment))
        with runner.connect() as connection, runner.running(url) as process:
            process.send_signal(signal.SIGSTOP)
            runner.insert(jobs, 500)
            connection.execute("ANALYZE")
            process.send_signal(signal.SIGUSR1)
            process.send_signal(signal.SIGCONT)
            runner.drained(connection, process)
        return pstats.Stats(str(path))


def measure(
    *,
    lanes: Annotated[str | None, "number of entities, or `each` for one per job (default: unordered jobs)"] = None,
    jobs: int = 5_000,
) -> Figures:
    """Prints each component's share of the CPU time, and the most expensive functions."""
    stats = profile(lanes or "", jobs)
    seconds = shares(stats)
    print(f"\n{jobs:,} jobs, {lanes or 'no'} lanes: {seconds.total():.2f} s of CPU time with profiling")
    for name, spent_s in seconds.most_common():
        print(f"  {name:30}{spent_s / seconds.total():6.0%}{1e6 * spent_s / jobs:8.0f} µs per job")
    print("\nFunctions by CPU time, excluding their callees:")
    most_expensive = sorted(stats.stats.items(), key=lambda each: -each[1][2])[:_TOP]  # type: ignore[attr-defined]
    for (path, line, name), (_, calls, self_s, _, _) in most_expensive:
        where = f"{Path(*Path(path).parts[-2:])}:{line}" if path != "~" else ""
        print(f"  {self_s / seconds.total():6.1%}{calls / jobs:8.2f} calls per job  {name} {where}")
    return {"cpu_s": dict(seconds)}
