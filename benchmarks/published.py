"""Runs the benchmarks of docs/design/performance.md with their published options, and continues after a failure.

A short run shortens the benchmarks that have a short form.
"""

import importlib
import inspect
import json
import subprocess
import sys
import time
from collections.abc import Sequence
from typing import Annotated

from benchmarks.catalog import BENCHMARKS, Figures
from tests.support.scenario import Length

_SHORT = ("--length", "short")
#: The options of each benchmark.
PUBLISHED: dict[str, Sequence[str]] = {
    "https": ("--only", "peers"),
    "traffic": ("--only", "100", "500"),
    "trickle": ("--only", "relay"),
    "ordinary": (),
    "life": (),
    "replicas": (),
    "rest": ("--only", "relay"),
    "libraries": (),
    "httpx": (),
    "tracing": ("--only", "backlog"),
    "insert": (),
    "capture": _SHORT,
    "query": (),
    "commits": _SHORT,
    "tenants": _SHORT,
    "databases": _SHORT,
    "sleep": _SHORT,
    "kept": (),
    "memory": (),
    "payloads": (),
    "wal": (),
    "recurring": (),
}


def _run(name: str, options: Sequence[str]) -> Figures | None:
    """Runs a benchmark in a new process, and prints its tables. Returns its results, or None if it failed."""
    print(f"\n=== {' '.join([name, *options])}", flush=True)
    began_s, results = time.monotonic(), None
    command = [sys.executable, "-u", "-m", "benchmarks", name, *options, "--json"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        for line in process.stdout or ():
            if line.startswith('{"ok": '):
                results = json.loads(line)
            else:
                print(line, end="", flush=True)
    print(f"=== {name} took {time.monotonic() - began_s:.0f} s", flush=True)
    return None if process.returncode else results


def measure(
    *,
    length: Length,
    only: Sequence[str] = tuple(PUBLISHED),
    jobs: Annotated[int | None, "jobs per run, for the benchmarks that have this option"] = None,
) -> Figures:
    """Returns the results of each benchmark under its name."""
    results = {}
    for name in only:
        module = importlib.import_module(f"benchmarks.{BENCHMARKS[name].module}")
        accepted, options = inspect.signature(module.measure).parameters, list(PUBLISHED[name])
        if length.is_short and "length" in accepted and "--length" not in options:
            options += _SHORT
        if jobs and "jobs" in accepted:
            options += ["--jobs", str(jobs)]
        results[name] = _run(name, options)
    return {**results, "faults": [f"the benchmark {name} failed" for name, found in results.items() if found is None]}
