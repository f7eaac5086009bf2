"""Compares the relay's HTTPS throughput on this Python and on another, such as Debian 12's.

The receiver either keeps connections open, or closes each one and then supports or does not support session resumption.
"""

import subprocess
from dataclasses import asdict, replace
from pathlib import Path
from typing import Annotated

from benchmarks.catalog import Figures
from benchmarks.compare import race
from benchmarks.https.costs import NEW, RESUMED, WARM
from benchmarks.kit.side_runner import instrumented_postgres
from benchmarks.kit.sides import RELAY
from benchmarks.kit.tls import CertChain
from benchmarks.launch import benchmark_python
from relay.local.sandbox import Sandbox
from tests.support.scenario import Length

_JOBS = {WARM: race.JOBS, RESUMED: 2_000, NEW: 2_000}
_ROUNDS = 5
_QUICK_DIVISOR = 10
_VERSIONS = "import platform, ssl; print(f'Python {platform.python_version()}, {ssl.OPENSSL_VERSION}')"


def measure(*, length: Length, python: Annotated[Path, "the other interpreter"] = Path("/usr/bin/python3")) -> Figures:
    """Prints the ratio for each kind of connection. A short run has one round with a tenth of the jobs."""
    other = replace(RELAY, name="relay on the other Python", python=benchmark_python(python))
    print("The other Python is", subprocess.check_output([python, "-c", _VERSIONS], text=True), end="")
    results = {}
    with Sandbox() as sandbox, instrumented_postgres(sandbox) as postgres:
        chain = CertChain.issue(sandbox.path)
        for kind, jobs in _JOBS.items():
            print(f"\n{kind.name}", end="")
            with kind.drains(sandbox, postgres, chain) as drains:
                found = race.race(drains, other, length(jobs // _QUICK_DIVISOR, jobs), length(1, _ROUNDS))
            results[kind.name] = asdict(found)
    return results
