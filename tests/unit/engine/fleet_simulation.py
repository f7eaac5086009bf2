"""Simulates the claim policies of several replicas that share one job table, in virtual time.

The simulation counts the statements that the replicas run to claim, poll and settle.
"""

import heapq
import itertools
import math
import random
from collections import Counter, deque
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial

from relay.engine.claim.policy import BatchClaim, FastClaim
from relay.engine.claim.rotation import TURN_S, Usage, turn_order
from relay.model.claim import Capacity, ClaimResult, Cursor, FirstDue
from relay.model.delivery import Job
from relay.model.destination import Destination
from relay.model.fleet import Peer
from relay.model.notification import CommitLatency
from tests.support.engine.policy import SHOP, PolicyHarness

_JOB = Job(0, "", "t", None, "key", "x/y", b"{}", {}, attempts=1, claims=1)
# The number of statements needed to settle ordered jobs.
_SETTLE = 2


class Replica(PolicyHarness):
    """A simulated replica that runs the claim and poll loops. It claims jobs only for free slots (no prefetching)."""

    #: How far this replica's estimate of the database clock is ahead of the true time.
    skew_s = 0.0

    def start(self, fleet: Fleet) -> None:
        self.fleet, self.is_alive = fleet, True
        self.in_flight = Counter[str]()
        #: The duration of each request, and the number of requests that this replica has started.
        self.latency_s, self.attempts = fleet.latency_s, 0
        self._is_claiming, self._timer_s = False, math.inf
        self.flag.on_commit_latency(self.now_s, CommitLatency(server=1, seconds=fleet.commit_s))
        if fleet.notifies:
            self.announce()
        self.after(fleet.rng.random(), self._poll, steps=True)

    def capacity(self, name: str) -> Capacity:
        free = self.served[name].max_in_flight - self.in_flight[name]
        return Capacity(free, free)

    def usage(self, name: str) -> Usage:
        return Usage(self.in_flight[name], self.more.get(name, False))

    def epoch_s(self) -> float:
        return self.fleet.now_s + self.skew_s

    def after(self, wait_s: float, action: Callable[[], object], *, steps: bool = False) -> None:
        """Schedules an action, followed by a claim loop iteration if `steps` is true or the policy wakes the loop."""

        def act() -> None:
            if self.is_alive:
                self.now_s = self.fleet.now_s
                action()
                if (self.woken.pop("claim", 0) or steps) and not self._is_claiming:
                    self._step()

        self.fleet.after(wait_s, act)

    def hear(self, names: Sequence[str]) -> None:
        for name in names:
            self.policy.on_notify(name)

    def _step(self) -> None:
        if claim := next(self.policy.due_claims(), None):
            self._is_claiming = True
            self.after(self.fleet.rng.uniform(0.001, 0.002), partial(self._claim, claim))
        elif (timer_s := self.now_s + self.policy.next_claim_in_s()) not in {math.inf, self._timer_s}:
            self._timer_s = timer_s
            self.after(timer_s - self.now_s + 1e-6, lambda: None, steps=True)

    def _claim(self, claim: FastClaim | BatchClaim) -> None:
        if isinstance(claim, FastClaim):
            jobs = [job for turn in claim.candidates for job in self.fleet.take(turn.name, claim.batch_size)]
        else:
            jobs = [job for turn in claim.candidates for job in self.fleet.take(turn.name, turn.capacity.jobs)]
        self.fleet.statements += 1
        self.after(self.fleet.commit_s if jobs else 0.0, partial(self._on_claimed, claim, jobs), steps=True)

    def _on_claimed(self, claim: FastClaim | BatchClaim, jobs: list[Job]) -> None:
        self._is_claiming = False
        self.in_flight.update(job.destination for job in jobs)
        self.attempts += len(jobs)
        if isinstance(claim, FastClaim):
            full = {
                name for name, count in Counter(job.destination for job in jobs).items() if count == claim.batch_size
            }
            self.policy.on_fast_claim(claim, jobs, with_more=full)
        else:
            self.policy.on_batch_claim(claim, ClaimResult(jobs, []))
        if jobs:
            self.after(self.latency_s, partial(self._settle, jobs))

    def _settle(self, jobs: Sequence[Job]) -> None:
        self.fleet.statements += _SETTLE
        for job in jobs:
            self.in_flight[job.destination] -= 1
            if self.more[job.destination]:
                self.policy.wake(job.destination)

    def _poll(self) -> None:
        self.fleet.statements += 1
        fronts = [jobs[0] for jobs in self.fleet.due.values() if jobs]
        due = [FirstDue(job.destination, 1, retries=False, before=Cursor(None, job.id)) for job in fronts]
        self.after(self.policy.on_polled(due, next_due_s=math.inf, took_s=0.0), self._poll)


class Fleet:
    """A group of idle replicas. Until `heartbeat` is called, each replica claims as if it were the only one."""

    def __init__(
        self, replicas: int, destinations: Sequence[Destination] = (SHOP,), *, notifies: bool, latency_s: float = 0.01
    ) -> None:
        self.notifies, self.latency_s = notifies, latency_s
        self.commit_s = 0.0 if notifies else 0.004
        self.now_s, self.rng = 2_000.0, random.Random(1)
        self.due = {each.name: deque[Job]() for each in destinations}
        self.statements = 0
        #: For each claimed job, the time from its commit to its claim.
        self.waits_s = list[float]()
        self._events = list[tuple[float, int, Callable[[], object]]]()
        self._serials = itertools.count()
        self.replicas = [Replica(destinations, seed=seed) for seed in range(replicas)]
        self._peers = [Peer(str(each.seed), has_seen_us=True, rate_totals={}) for each in self.replicas]
        for each in self.replicas:
            each.start(self)
        self.run(10)
        self.statements = 0

    def in_order(self) -> list[Replica]:
        """Returns the replicas in their current rotation order, starting with the leader."""
        return [self.replicas[int(each.name)] for each in turn_order(self._peers, int(self.now_s // TURN_S))]

    def heartbeat(self, **of_first: frozenset[str]) -> Fleet:
        """Gives each replica the list of its peers. `of_first` overrides fields in the current leader's `Peer`."""
        peers, first = list(self._peers), self.in_order()[0].seed
        peers[first] = replace(peers[first], **of_first)
        for peer, each in zip(peers, self.replicas, strict=True):
            each.rotation.on_heartbeat(peer.name, peers)
        return self

    def after(self, wait_s: float, action: Callable[[], object]) -> None:
        heapq.heappush(self._events, (self.now_s + wait_s, next(self._serials), action))

    def run(self, seconds: float) -> None:
        until_s = self.now_s + seconds
        while self._events[0][0] < until_s:
            self.now_s, _, action = heapq.heappop(self._events)
            action()
        self.now_s = until_s

    def commit(self, names: Sequence[str]) -> None:
        """Commits one job for each destination in `names`."""
        for name in names:
            self.due[name].append(replace(_JOB, id=next(self._serials), destination=name, due_s=self.now_s))
        for each in self.replicas if self.notifies else ():
            each.after(0.0, partial(each.hear, sorted(set(names))))

    def traffic(self, per_s: float, seconds: float, *, subscribers: int = 1) -> Fleet:
        """Commits events at random times. The seed is fixed, so that every fleet gets the same traffic."""
        rng = random.Random(2)
        for _ in range(int(per_s * seconds)):
            self.after(rng.uniform(0, seconds), partial(self.commit, rng.sample(list(self.due), subscribers)))
        self.run(seconds)
        return self

    def take(self, name: str, most: int) -> list[Job]:
        jobs = [self.due[name].popleft() for _ in range(min(most, len(self.due[name])))]
        self.waits_s += [self.now_s - job.due_s for job in jobs]
        return jobs
