"""Runs the lightweight receiver `tests.support.sink` in a separate process, and fetches its counts."""

import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import httpx

from benchmarks.kit.tls import CertChain
from tests.support.program import ROOT

# Reuse one client. Creating one loads all root certificates, which on every poll would take a third of a core away from
# the system under test.
_CLIENT = httpx.Client(trust_env=False, timeout=60, limits=httpx.Limits(max_keepalive_connections=0))


def fetch_counts(url: str, *, forget: bool = False) -> dict[str, Any]:
    """Returns the counts of a `receiver`. With `forget`, also resets them."""
    counts: dict[str, Any] = _CLIENT.get(
        httpx.URL(url).copy_with(scheme="http", path="/" if forget else "/count")
    ).json()
    return counts


def fetch_arrivals(url: str, *, forget: bool = False) -> tuple[int, int]:
    """Returns the number of requests and of distinct jobs that a `receiver` has counted."""
    counts = fetch_counts(url, forget=forget)
    return counts["requests"], counts["keys"]


@contextmanager
def receiver(delay_ms: float, chain: CertChain | None = None, *, resumes: bool = False) -> Iterator[str]:
    """Starts a receiver that responds after `delay_ms`, and yields its URL. With `chain`, the receiver uses TLS."""
    tls = ["--certificate", str(chain.certificate), *["--resumes"] * resumes] if chain else []
    process = subprocess.Popen(
        [sys.executable, "-m", "tests.support.sink", str(delay_ms), *tls],
        stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, cwd=ROOT,
    )  # fmt: skip
    try:
        assert process.stdout is not None
        port = process.stdout.readline().strip()
        assert port, "the receiver did not start"
        yield f"{'https' if chain else 'http'}://127.0.0.1:{port}/"
    finally:
        process.communicate()
