"""The cheap receiver as a process of its own, and what it has counted."""

import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import httpx

from benchmarks.kit.tls import CertChain
from tests.support.program import ROOT

# A new client loads all root certificates. One for each poll would take a third of a core from the measured side.
_CLIENT = httpx.Client(trust_env=False, timeout=60, limits=httpx.Limits(max_keepalive_connections=0))


def fetch_counts(url: str, *, forget: bool = False) -> dict[str, Any]:
    """What a `receiver` has counted. With `forget` it starts again at 0."""
    counts: dict[str, Any] = _CLIENT.get(
        httpx.URL(url).copy_with(scheme="http", path="/" if forget else "/count")
    ).json()
    return counts


def fetch_arrivals(url: str, *, forget: bool = False) -> tuple[int, int]:
    """How many requests, and how many different jobs, a `receiver` has counted."""
    counts = fetch_counts(url, forget=forget)
    return counts["requests"], counts["keys"]


@contextmanager
def receiver(delay_ms: float, chain: CertChain | None = None, *, resumes: bool = False) -> Iterator[str]:
    """A receiver that answers after `delay_ms`; its URL. With a `chain` it speaks TLS, and may resume sessions."""
    tls = ["--certificate", str(chain.certificate), *["--resumes"] * resumes] if chain else []
    process = subprocess.Popen(
        [sys.executable, "-m", "tests.support.sink", str(delay_ms), *tls],
        stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, cwd=ROOT,
    )  # fmt: skip
    try:
        assert process.stdout is not None
        yield f"{'https' if chain else 'http'}://127.0.0.1:{process.stdout.readline().strip()}/"
    finally:
        process.communicate()
