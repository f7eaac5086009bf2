"""Simulates the flow control of replicas that send an endless backlog to model receivers, in virtual time."""

import bisect
import heapq
import itertools
import math
import random
from collections import deque
from dataclasses import dataclass, field
from functools import cache, partial

from relay.engine.flow.flow_control import FlowControl
from tests.unit.engine.attempts import attempt, job

DEADLINE_S = 15.0


@cache
def _signal(status, retry_after_s):
    ended = attempt(job(), status, retry_after_s=retry_after_s)
    return ended.signal, ended.retry_after_s


def at(value, now_s):
    """Evaluates a receiver parameter, which is either a number or a function of the time."""
    return value(now_s) if callable(value) else value


@dataclass
class ConcurrencyLimited:
    """Handles `slots` concurrent requests and rejects the excess. Latency varies by the fraction `spread`."""

    slots: object
    takes_s: float
    spread: float = 0.05
    status: int = 429
    _ends: list = field(default_factory=list)

    def capacity(self, now_s):
        return at(self.slots, now_s) / self.takes_s

    def handle(self, now_s, rng):
        self._ends = [each for each in self._ends if each > now_s]
        if len(self._ends) >= at(self.slots, now_s):
            return self.status, 0.0
        takes_s = self.takes_s * rng.uniform(1 - self.spread, 1 + self.spread)
        self._ends.append(now_s + takes_s)
        return 200, takes_s


@dataclass
class RateLimited:
    """Accepts `per_s` requests per second, with bursts of up to `burst`, and rejects the excess."""

    per_s: object
    burst: float
    takes_s: float = 0.002
    _tokens: float = math.inf
    _filled_s: float = 0.0

    def capacity(self, now_s):
        return at(self.per_s, now_s)

    def handle(self, now_s, rng):
        self._tokens = min(self.burst, self._tokens + (now_s - self._filled_s) * self.capacity(now_s))
        self._filled_s = now_s
        if self._tokens < 1:
            return 429, 0.0
        self._tokens -= 1
        return 200, self.takes_s * rng.uniform(0.5, 1.5)


@dataclass
class FixedWindow:
    """Accepts `per_s` requests in each fixed one-second window, and rejects the excess."""

    per_s: int
    _second: int = -1
    _used: int = 0

    def capacity(self, _now_s):
        return self.per_s

    def handle(self, now_s, rng):
        if int(now_s) != self._second:
            self._second, self._used = int(now_s), 0
        self._used += 1
        return (200, rng.uniform(0.001, 0.004)) if self._used <= self.per_s else (429, 0.0)


@dataclass
class WorkerPool:
    """A pool of `workers` behind an unbounded queue. It still processes requests whose sender has timed out."""

    workers: object
    takes_s: float
    _free_s: list = field(default_factory=list)

    def capacity(self, now_s):
        return at(self.workers, now_s) / self.takes_s

    def handle(self, now_s, rng):
        begins_s = now_s
        while len(self._free_s) >= at(self.workers, now_s):
            begins_s = max(now_s, heapq.heappop(self._free_s))
        ends_s = begins_s + self.takes_s * rng.uniform(0.95, 1.05)
        heapq.heappush(self._free_s, ends_s)
        return 200, ends_s - now_s


@dataclass
class Unlimited:
    """Accepts any number of requests, and returns `status` for the fraction `failing` of them."""

    takes_s: object
    failing: object = 0.0
    status: int = 503
    spread: float = 0.05

    def capacity(self, now_s):
        """Returns the jobs per second that one replica delivers when all 64 of its slots are in use."""
        return 64 / at(self.takes_s, now_s)

    def handle(self, now_s, rng):
        if rng.random() < at(self.failing, now_s):
            return self.status, 0.0
        return 200, at(self.takes_s, now_s) * rng.uniform(1 - self.spread, 1 + self.spread)


@dataclass
class Result:
    """Results for the measured period.

    `share` is the deliveries as a fraction of the receiver's capacity. `refused` is the fraction of failed requests.
    """

    share: float
    refused: float
    requests: int
    flows: list


class Simulation:
    """Simulates replicas that send an endless backlog to one receiver.

    Each rejection includes `retry_after_s`. A claim takes up to 5 ms and returns jobs for all free slots.

    `stall_s` simulates a busy machine: each replica is stalled for a third of the time, for `stall_s` seconds on
    average. After a stall, the replica reads all responses and sends all requests in one burst.
    """

    def __init__(self, receiver, *, replicas=1, retry_after_s=None, seed=1, max_in_flight=64, stall_s=0.0):
        self._receiver, self._retry_after_s = receiver, retry_after_s
        self._stall_s, self._stalls = stall_s, {}
        self._rng = random.Random(seed)
        self._events, self._serials = [], itertools.count()
        self._now_s = 0.0
        self._flows = [FlowControl(max_in_flight, deadline_s=DEADLINE_S) for _ in range(replicas)]
        self._planned_s = {}
        self._ended = deque()
        for flow in self._flows:
            self._plan(flow, self._rng.uniform(0, 0.05))

    def run(self, from_s, until_s):
        """Continues until `until_s`, and returns the result since `from_s`."""
        while self._events and self._events[0][0] < until_s:
            self._now_s, _, event = heapq.heappop(self._events)
            event()
        ended = [delivered for at_s, delivered in self._ended if at_s >= from_s]
        capacity = sum(self._receiver.capacity(second) for second in range(from_s, until_s))
        return Result(sum(ended) / capacity, ended.count(False) / max(1, len(ended)), len(ended), self._flows)

    def _later(self, wait_s, event):
        heapq.heappush(self._events, (self._now_s + wait_s, next(self._serials), event))

    def _unless_stalled(self, flow, wait_s):
        """Returns `wait_s`, extended to the end of a stall if the wait would end during that stall."""
        if not self._stall_s:
            return wait_s
        stalls, at_s = self._stalls.setdefault(flow, [(0.0, 0.0)]), self._now_s + wait_s
        while stalls[-1][1] <= at_s:
            begins_s = stalls[-1][1] + self._rng.expovariate(0.5 / self._stall_s)
            stalls.append((begins_s, begins_s + self._rng.expovariate(1 / self._stall_s)))
        begins_s, ends_s = stalls[bisect.bisect(stalls, at_s, key=lambda stall: stall[1])]
        return ends_s - self._now_s if begins_s <= at_s else wait_s

    def _plan(self, flow, wait_s):
        wait_s = self._unless_stalled(flow, wait_s)
        if self._now_s + wait_s < self._planned_s.get(flow, math.inf):
            self._planned_s[flow] = self._now_s + wait_s
            self._later(wait_s, partial(self._start, flow))

    def _start(self, flow):
        if self._now_s < self._planned_s.get(flow, math.inf):
            return
        del self._planned_s[flow]
        for _ in range(flow.free(self._now_s)):
            request = flow.take(self._now_s)
            self._later(self._rng.uniform(0.0003, 0.001), partial(self._arrive, flow, request))
        self._plan_next(flow)

    def _plan_next(self, flow):
        if (wait_s := flow.ready_in_s(self._now_s)) is not None:
            self._plan(flow, wait_s + self._rng.uniform(0.0005, 0.005))

    def _arrive(self, flow, request):
        status, takes_s = self._receiver.handle(self._now_s, self._rng)
        status, takes_s = (status, takes_s + 0.0005) if takes_s < DEADLINE_S else (None, DEADLINE_S)
        self._later(self._unless_stalled(flow, takes_s), partial(self._end, flow, request, status))

    def _end(self, flow, request, status):
        outcome, wait_s = _signal(status or "hangs", self._retry_after_s)
        flow.finish(request, outcome, self._now_s, self._rng.random(), wait_s, took_s=self._now_s - request.began_s)
        self._ended.append((self._now_s, status == 200))
        self._plan_next(flow)
