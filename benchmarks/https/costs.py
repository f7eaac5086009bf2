"""Measures the replica's CPU time per job for each kind of connection, compared with a bare undici loop."""

import contextlib
import statistics
from collections.abc import Iterator
from dataclasses import dataclass

from benchmarks.kit.counting_receiver import fetch_counts, receiver
from benchmarks.kit.drains import DrainRunner
from benchmarks.kit.sides import RELAY
from benchmarks.kit.tls import CertChain
from relay.local.sandbox import Sandbox
from tests.support.postgres import Postgres


@dataclass(frozen=True)
class ConnectionKind:
    """A kind of HTTP or HTTPS connection. With `closes`, the receiver forces a new connection for every job."""

    name: str
    secure: bool = True
    closes: bool = False
    resumes: bool = False

    @contextlib.contextmanager
    def drains(self, sandbox: Sandbox, postgres: Postgres, chain: CertChain) -> Iterator[DrainRunner]:
        """Yields a `DrainRunner` whose receiver uses this kind of connection."""
        with receiver(0, chain if self.secure else None, resumes=self.resumes) as url:
            yield DrainRunner(sandbox, postgres, url + "close" * self.closes, chain)


PLAIN = ConnectionKind("plain_warm", secure=False)
WARM = ConnectionKind("https_warm", resumes=True)
NEW = ConnectionKind("https_new", closes=True)
RESUMED = ConnectionKind("https_resumed", closes=True, resumes=True)


@dataclass(frozen=True)
class Cost:
    """Medians of the rounds. `handshakes` and `resumed` are per relay job, as counted by the receiver."""

    ms: float
    handshakes: float
    resumed: float
    undici_ms: float | None = None

    def __str__(self) -> str:
        undici = f"{self.undici_ms:11.3f}{self.ms / self.undici_ms:7.2f}" if self.undici_ms else f"{'–':>11}{'–':>7}"
        return f"{self.ms:10.3f}{undici}{self.handshakes:12.2f}{self.resumed:9.2f}"


HEADING = f"{'CPU time per job':24}{'relay ms':>10}{'undici ms':>11}{'ratio':>7}{'handshakes':>12}{'resumed':>9}"


def measure_cost(drains: DrainRunner, jobs: int, rounds: int, *, undici: bool) -> Cost:
    """Lets the relay and, optionally, undici deliver `jobs` jobs each, in `rounds` alternating rounds."""
    ours, theirs, counts = [], [], []
    for _ in range(rounds):
        ours.append(drains.deliveries(RELAY, jobs, 500).client_ms)
        counts.append(fetch_counts(drains.url))
        if undici:
            theirs.append(drains.bare_undici(jobs, 500).client_ms)
    return Cost(
        ms=statistics.median(ours),
        handshakes=statistics.median(each["handshakes"] for each in counts) / jobs,
        resumed=statistics.median(each["resumed"] for each in counts) / jobs,
        undici_ms=statistics.median(theirs) if undici else None,
    )
