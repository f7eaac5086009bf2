"""Random scenarios for flow control, on a simulated clock.

The seed selects a scenario (`world` in the code): the receiver's capacity limit, failures unrelated to load, an
incident, the traffic and the number of replicas. Each scenario runs once with flow control and once with an ideal
sender that knows the receiver's true limit. Only the last 120 s are evaluated, starting 90 s after the incident.

Flow control *misses* a scenario if it delivers less than 60% as many backlog jobs as the ideal sender, or if, in steady
traffic, its longest wait for a first attempt is more than 15 s longer than the ideal sender's.
"""

import heapq
import itertools
import math
import random
from collections import Counter, deque
from dataclasses import dataclass
from functools import partial

from relay.engine.flow.flow_control import FlowControl
from relay.engine.retries.recent import OutcomeTracker
from tests.unit.engine import attempts

DEADLINE_S = 15.0
INCIDENT_FROM_S, INCIDENT_UNTIL_S, JUDGED_FROM_S, END_S = 30, 70, 160, 280
HANGS = 0
_QUICK_S = 0.01


@dataclass(frozen=True)
class Noise:
    """Failures unrelated to load. `share` is the fraction of requests that fail, or of jobs if `of_topic` is set."""

    status: int = 200
    share: float = 0.0
    of_topic: bool = False


_NOISES = (
    Noise(),
    Noise(),
    Noise(502, 1 / 3),
    Noise(503, 1 / 3),
    Noise(502, 1 / 20),
    Noise(HANGS, 1 / 7, of_topic=True),
    Noise(504, 1 / 7, of_topic=True),
    Noise(500, 1 / 7, of_topic=True),
)


@dataclass(frozen=True)
class FlowScenario:
    """A scenario whose receiver handles `size` concurrent requests, each taking `takes_s`.

    `jobs_per_s` is the insert rate, or None for an endless backlog.
    """

    seed: int
    limit: str = "none"
    takes_s: float = 0.1
    size: int = 8
    replicas: int = 1
    refusal: tuple = (429, None)
    noise: Noise = _NOISES[0]
    incident: str = "none"
    jobs_per_s: float | None = 3.5
    slow_s: float = 8.0


def random_scenario(seed):
    """Returns the random scenario for a seed."""
    pick = random.Random(seed).choice
    limit = pick(["none", "none", "at_once", "per_s", "workers"])
    takes_s, size, replicas = pick([0.1, 0.3, 1]), pick([2, 4, 8]), pick([1, 2, 3])
    refusal, noise = pick([(429, None), (429, 1), (503, None)]), pick(_NOISES)
    incident, is_steady = pick(["none", "outage", "slow", "halved"]), pick([True, True, False])
    if limit == "none" and not is_steady:
        takes_s = 1  # a faster receiver would only make the simulation take longer
    jobs_per_s = min(3.5, 0.3 * size / takes_s) if is_steady else None
    return FlowScenario(seed, limit, takes_s, size, replicas, refusal, noise, incident, jobs_per_s)


class _Receiver:
    def __init__(self, world, rng):
        self._world, self._rng = world, rng
        self._ends_s, self._workers_s = [], [0.0] * world.size
        self._per_s = self._tokens = world.size / world.takes_s
        self._filled_s = 0.0

    def _has(self, incident, now_s):
        return self._world.incident == incident and INCIDENT_FROM_S < now_s < INCIDENT_UNTIL_S

    def has_room(self, now_s):
        part = 0.5 if self._has("halved", now_s) else 1
        while self._ends_s and self._ends_s[0] <= now_s:
            heapq.heappop(self._ends_s)
        self._tokens = min(self._per_s, self._tokens + part * self._per_s * (now_s - self._filled_s))
        self._filled_s = now_s
        if self._has("outage", now_s):
            return False
        match self._world.limit:
            case "at_once":
                return len(self._ends_s) < part * self._world.size
            case "per_s":
                return self._tokens >= 1
            case "workers":
                return self._workers_s[0] <= now_s + 1
        return True

    def respond(self, now_s, job):
        """Returns the status, the Retry-After and the duration."""
        world, noise, begins_s = self._world, self._world.noise, max(now_s, self._workers_s[0])
        takes_s = (world.slow_s if self._has("slow", begins_s) else world.takes_s) * self._rng.uniform(0.7, 1.3)
        if self._has("outage", now_s):
            return 503, None, _QUICK_S
        if noise.share and not noise.of_topic and self._rng.random() < noise.share:
            return noise.status, None, _QUICK_S
        if job.is_bad:
            return noise.status, None, DEADLINE_S if noise.status == HANGS else 0.05
        if world.limit == "workers":
            ends_s = begins_s + takes_s * (2 if self._has("halved", begins_s) else 1)
            heapq.heapreplace(self._workers_s, ends_s)
            return (200, None, ends_s - now_s) if ends_s - now_s <= DEADLINE_S else (HANGS, None, DEADLINE_S)
        if not self.has_room(now_s):
            return *world.refusal, _QUICK_S
        self._tokens -= 1
        heapq.heappush(self._ends_s, now_s + takes_s)
        return 200, None, takes_s


class _IdealSender:
    """A baseline with a replica's slots but no circuit breaker. It sends only when the receiver has capacity."""

    def __init__(self, receiver):
        self._receiver, self._in_flight = receiver, Counter()

    def free(self, now_s):
        return self._in_flight.total() < 64 and self._receiver.has_room(now_s)

    def free_for_retries(self, _now_s):
        return self._in_flight[True] < 48

    def ready_in_s(self, _now_s):
        return 0.02

    def take(self, _now_s, *, retry):
        self._in_flight[retry] += 1
        return retry

    def finish(self, retry, *_, **__):
        self._in_flight[retry] -= 1


@dataclass
class _Job:
    created_s: float
    is_bad: bool
    id: int
    attempts: int = 0
    uncharged: int = 0


class ScenarioRun:
    """Simulates one scenario with flow control or the ideal sender. Jobs are unordered and get no early tries."""

    def __init__(self, world, *, is_ideal=False):
        self._world, self._rng = world, random.Random(world.seed)
        self._receiver = _Receiver(world, self._rng)
        self._senders = [_IdealSender(self._receiver) if is_ideal else FlowControl(64) for _ in range(world.replicas)]
        self._events, self._serials = [], itertools.count()
        self._recent = {each: OutcomeTracker() for each in self._senders}
        self._delivered_s = dict.fromkeys(self._senders, -math.inf)
        self._fresh, self._retries = deque(), deque()
        self._now_s = self._timer_s = 0.0
        self._is_turn_of_retries = False
        #: The start time and the wait of each first attempt. The last entry may belong to a job that is still waiting.
        self._waits_s = []
        self.delivered = 0
        self._at(0.0, self._insert)
        while self._events and self._events[0][0] < END_S:
            self._now_s, _, event = heapq.heappop(self._events)
            event()
            self._rng.shuffle(self._senders)
            for sender in self._senders:
                self._send(sender)
        if self._fresh:
            self._waits_s.append((END_S, END_S - self._fresh[0].created_s))

    def longest_wait_s(self, from_s):
        """The longest wait of a first attempt that began after `from_s`."""
        return max((wait_s for at_s, wait_s in self._waits_s if at_s > from_s), default=0.0)

    def _at(self, at_s, event):
        heapq.heappush(self._events, (at_s, next(self._serials), event))

    def _new_job(self):
        noise = self._world.noise
        self._fresh.append(_Job(self._now_s, noise.of_topic and self._rng.random() < noise.share, next(self._serials)))

    def _insert(self):
        self._new_job()
        self._at(self._now_s + self._rng.expovariate(self._world.jobs_per_s or 1.0), self._insert)

    def _send(self, sender):
        now_s = self._now_s
        while sender.free(now_s):
            if self._world.jobs_per_s is None and not self._fresh:
                self._new_job()
            retry = bool(self._retries and sender.free_for_retries(now_s))
            if retry and self._fresh:
                retry = self._is_turn_of_retries = not self._is_turn_of_retries
            if not (retry or self._fresh):
                return
            job = (self._retries if retry else self._fresh).popleft()
            if not retry:
                self._waits_s.append((now_s, now_s - job.created_s))
            job.attempts += 1
            request, response = sender.take(now_s, retry=retry), self._receiver.respond(now_s, job)
            self._at(now_s + response[2], partial(self._end, sender, request, job, *response))
        wait_s = sender.ready_in_s(now_s)
        if wait_s and not now_s < self._timer_s <= now_s + wait_s + 0.001:
            self._timer_s = now_s + wait_s + 0.001
            self._at(self._timer_s, lambda: None)

    def _end(self, sender, request, job, status, retry_after_s, took_s):
        now_s, recent, delivered_s = self._now_s, self._recent[sender], self._delivered_s[sender]
        sent, jitter = attempts.job(job.id, attempts=job.attempts, uncharged=job.uncharged), self._rng.random()
        if status == 200:
            ended = attempts.attempt(sent, status)
            self._delivered_s[sender] = now_s
            self.delivered += now_s > JUDGED_FROM_S
        else:
            observed = recent.recent_results(sent, now_s, delivered_s)
            how = "hangs" if status == HANGS else status
            ended = attempts.attempt(sent, how, retry_after_s=retry_after_s, observed=observed, rng=self._rng.random())
            if not ended.settlement.counts_as_attempt:
                job.attempts, job.uncharged = job.attempts - 1, job.uncharged + 1
            self._at(now_s + ended.settlement.delay_s, partial(self._retries.append, job))
        sender.finish(request, ended.signal, now_s, jitter, ended.retry_after_s, took_s=took_s)
        recent.record(ended.settlement, now_s)


def find_shortfall(world):
    """Describes how flow control falls short of the ideal sender in a scenario, or returns None if it does not."""
    ideal, real = ScenarioRun(world, is_ideal=True), ScenarioRun(world)
    if world.jobs_per_s is None:
        share = real.delivered / ideal.delivered
        return f"delivers {share:.2f} of the ideal" if share < 0.6 else None
    wait_s, ideal_s = (each.longest_wait_s(JUDGED_FROM_S) for each in (real, ideal))
    return f"waits {wait_s:.0f} s, and the ideal {ideal_s:.0f} s" if wait_s > ideal_s + 15 else None
