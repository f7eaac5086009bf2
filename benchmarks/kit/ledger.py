"""Tracks committed and received jobs for a receiver inside the benchmark process, using one clock for both."""

import asyncio
import time
from collections import Counter, defaultdict
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from itertools import cycle

from benchmarks.catalog import Figures
from tests.support import oracle
from tests.support.installation import Replica
from tests.support.waiting import WAIT_TIMEOUT_S, eventually

#: A job's identity: a scope, such as a database, and a number that is unique in the scope and increases within a lane.
Job = tuple[str, int]


class Ledger:
    """The jobs of one measurement. `at_s` has each job's first arrival time, and `last_s` is the latest such time."""

    def __init__(self) -> None:
        #: Waiting fails if one of these replicas has exited.
        self.replicas: list[Replica] = []
        self.at_s: dict[Job, float] = {}
        self.last_s = 0.0
        self._committed: set[Job] = set()
        self._awaited: set[Job] = set()
        self._excused: set[Job] = set()
        # The garbage collector does not track plain tuples. With a million tracked objects, its pauses would distort
        # the p99 latency.
        self._requests: list[tuple[Job, bytes | None, float]] = []

    @property
    def arrived(self) -> int:
        """The number of distinct jobs that have arrived."""
        return len(self.at_s)

    @property
    def awaited(self) -> int:
        """The number of expected jobs that have not arrived yet."""
        return len(self._awaited)

    def expect(self, jobs: Iterable[Job]) -> None:
        """Registers jobs that must arrive. Some of them may have arrived already."""
        for job in jobs:
            self._committed.add(job)
            if job not in self.at_s:
                self._awaited.add(job)

    def excuse(self, jobs: Iterable[Job]) -> None:
        """Exempts jobs from the loss check, because they were still unfinished when the measurement ended."""
        self._excused.update(jobs)

    def record(self, job: Job, lane: bytes | None, at_s: float) -> None:
        """Records an accepted request. `lane` is None for an unordered job."""
        self._requests.append((job, lane, at_s))
        if job not in self.at_s:
            self.at_s[job] = self.last_s = at_s
            self._awaited.discard(job)

    async def until(self, condition: Callable[[], bool], within_s: float | None = None) -> bool:
        """Waits until `condition` returns true, and returns its final result.

        Stops waiting after `within_s`. Without `within_s`, stops when no job has arrived for `WAIT_TIMEOUT_S`.
        """
        began_s = time.monotonic()

        def is_done() -> bool:
            for replica in self.replicas:
                assert replica.is_alive, f"a replica has ended: {replica.log[-2000:]}"
            ends_s = began_s + within_s if within_s else max(began_s, self.last_s) + WAIT_TIMEOUT_S
            return condition() or time.monotonic() > ends_s

        await eventually(is_done, within_s=None, every_s=0.01)
        return condition()

    async def drained(self, within_s: float | None = None) -> bool:
        """Waits until all expected jobs have arrived, and returns whether they have."""
        return await self.until(lambda: not self.awaited, within_s)

    async def waits_s(self, committed: Mapping[Job, float], within_s: float | None = None) -> dict[Job, float]:
        """Waits for these jobs, and returns their commit-to-receiver latencies. A lost job counts as arriving now."""
        await self.until(lambda: committed.keys() <= self.at_s.keys(), within_s)
        now_s = time.monotonic()
        # A job may arrive before this process has seen its commit return.
        return {job: max(0.0, self.at_s.get(job, now_s) - began_s) for job, began_s in committed.items()}

    def counts(self) -> dict[str, int]:
        """Returns the number of `delivered` jobs, and the counts of each kind of error."""
        requests, committed = defaultdict(list), defaultdict(list)
        for (scope, number), lane, at_s in self._requests:
            requests[scope].append(oracle.Request(number, lane, at_s))
        for scope, number in self._committed - self._excused:
            committed[scope].append(number)
        return {
            "delivered": self.arrived,
            "lost": sum(len(oracle.lost(requests[scope], numbers)) for scope, numbers in committed.items()),
            "inversions": sum(len(oracle.inversions(each)) for each in requests.values()),
            "uncommitted": len(self.at_s.keys() - self._committed),
        }


async def commit_at_rate(
    commit: Callable[[str], Awaitable[Job]], targets: Sequence[str], per_s: float, *, until: Callable[[int], bool]
) -> dict[Job, float]:
    """Commits `per_s` jobs per second, round-robin over `targets`, and returns each job's commit time.

    After each commit, calls `until` with the number of jobs so far, and stops if it returns true.
    """
    committed, next_s = {}, time.monotonic()
    for target in cycle(targets):
        job = await commit(target)
        committed[job] = time.monotonic()
        if until(len(committed)):
            break
        next_s = max(next_s + 1 / per_s, time.monotonic() - 0.05)
        await asyncio.sleep(next_s - time.monotonic())
    return committed


def report_totals(totals: Counter[str]) -> Figures:
    """Prints the summed `Ledger.counts`, and returns them with a `faults` message for each nonzero error count."""
    print("  ".join(f"{name} {number}" for name, number in totals.items()))
    errors = [f"{name}: {number}" for name, number in totals.items() if number and name != "delivered"]
    return {"faults": errors, **totals}
