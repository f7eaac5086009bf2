"""Traffic patterns and receiver failures, for the retry simulation and for real replicas on an accelerated clock.

Times are in seconds since the start. A job is either healthy or "bad" (a poison message), and the relay cannot see
which.
"""

import math
import random
from dataclasses import dataclass
from typing import NamedTuple

from relay.model.delivery import ErrorClass, RequestError, Response


class Reply(NamedTuple):
    """A receiver's response. `status` is an HTTP status code, "hangs" or "resets"."""

    status: int | str
    retry_after_s: int | None = None

    def __str__(self) -> str:
        return f"{self.status}" + (f"-after-{self.retry_after_s}" if self.retry_after_s else "")


OK, HANGS, RESETS = Reply(204), Reply("hangs"), Reply("resets")
_FAULTS = {"hangs": ErrorClass.DEADLINE, "resets": ErrorClass.READ}


def to_send_result(reply):
    """Converts a `Reply` to the sender's result. The reply's status may also be an `ErrorClass` value."""
    if isinstance(reply.status, str):
        return RequestError(ErrorClass(_FAULTS.get(reply.status, reply.status)), "it failed")
    return Response(reply.status, {"retry-after": str(reply.retry_after_s)} if reply.retry_after_s else {}, b"")


class Insert(NamedTuple):
    at_s: float
    is_bad: bool = False
    entity: int | None = None


def burst(at_s: float, jobs: int = 1, *, is_bad: bool = False) -> list[Insert]:
    return [Insert(at_s, is_bad)] * jobs


def steady(every_s: float, until_s: float, *, entities: int = 0, is_bad: bool = False) -> list[Insert]:
    return [Insert(n * every_s, is_bad, n % entities if entities else None) for n in range(int(until_s / every_s))]


def random_inserts(every_s: float, until_s: float, rng: random.Random, *, is_bad: bool = False) -> list[Insert]:
    return [Insert(rng.uniform(0, until_s), is_bad) for _ in range(int(until_s / every_s))]


@dataclass(frozen=True)
class FailureScenario:
    """The inserted jobs and the receiver's responses to them.

    During `outages`, every request gets the response `down`. If set, `down_later` replaces `down` after the first
    outage. Outside outages, a poison job gets the response `bad` until `bad_until_s`.

    Of the remaining requests, the fraction `flaky` fails with 500. The receiver accepts `quota` jobs per `period_s`,
    and returns 429 for the rest. With `tells_wait`, the 429 has a Retry-After for the start of the next period.
    """

    inserts: list[Insert]
    down: Reply = OK
    outages: tuple[tuple[float, float], ...] = ()
    bad: Reply = OK
    bad_until_s: float = math.inf
    flaky: float = 0.0
    quota: float = math.inf
    period_s: float = 60.0
    tells_wait: bool = False
    max_attempts: int = 12
    down_later: Reply | None = None

    @property
    def repaired_s(self) -> float:
        return self.outages[-1][1] if self.outages else self.bad_until_s


class SimulatedReceiver:
    """A receiver that follows a `FailureScenario`. Jobs are identified by their index in the scenario's `inserts`."""

    def __init__(self, trouble: FailureScenario, seed: int) -> None:
        self.trouble = trouble
        #: For each job, the times of its requests, and the time at which it was first accepted.
        self.requests_s: list[list[float]] = [[] for _ in trouble.inserts]
        self.accepted_s = [math.inf] * len(trouble.inserts)
        self._rng = random.Random(seed)
        self._period = self._taken = 0

    def reply(self, number: int, now_s: float) -> Reply:
        self.requests_s[number].append(now_s)
        if (reply := self._reply(self.trouble.inserts[number], now_s)) == OK:
            self.accepted_s[number] = min(self.accepted_s[number], now_s)
        return reply

    def _reply(self, job: Insert, now_s: float) -> Reply:
        trouble = self.trouble
        if any(from_s <= now_s < until_s for from_s, until_s in trouble.outages):
            return trouble.down_later if trouble.down_later and now_s >= trouble.outages[0][1] else trouble.down
        if job.is_bad and now_s < trouble.bad_until_s:
            return trouble.bad
        if self._rng.random() < trouble.flaky:
            return Reply(500)
        period, into_s = divmod(now_s, trouble.period_s)
        self._period, self._taken = period, self._taken + 1 if period == self._period else 1
        if self._taken > trouble.quota:
            return Reply(429, math.ceil(trouble.period_s - into_s) if trouble.tells_wait else None)
        return OK

    def after_repair_s(self) -> list[float]:
        """Returns the sorted delays between the receiver's recovery and the delivery of each job that waited for it."""
        trouble = self.trouble
        return sorted(
            at_s - trouble.repaired_s
            for job, at_s in zip(trouble.inserts, self.accepted_s, strict=True)
            if job.at_s < trouble.repaired_s <= at_s and job.is_bad != bool(trouble.outages)
        )

    def mean_wait_s(self, end_s: float) -> float:
        """Returns the mean delivery delay of healthy jobs. An undelivered job counts as delivered at `end_s`."""
        jobs = zip(self.trouble.inserts, self.accepted_s, strict=True)
        waits_s = [min(at_s, end_s) - job.at_s for job, at_s in jobs if not job.is_bad]
        return sum(waits_s) / len(waits_s)

    def max_bad_job_requests(self) -> int:
        jobs = zip(self.trouble.inserts, self.requests_s, strict=True)
        return max((len(requests) for job, requests in jobs if job.is_bad), default=0)


REPLIES = (
    *map(Reply, (401, 422, 429, 500, 502, 503)),
    *(Reply(status, wait_s) for status in (429, 503) for wait_s in (1, 30)),
    Reply(403, 30),
    HANGS,
    RESETS,
)
COMPARISON_END_S = 1_800


def comparison_scenarios(seed: int, every_s: float, gap_s: float = 40) -> dict[str, FailureScenario]:
    """Returns the scenarios in which early tries must not delay healthy jobs.

    A healthy job is inserted every `every_s` seconds on average. A recurring outage restarts after `gap_s` seconds.
    """
    rng, until_s, found = random.Random(seed), COMPARISON_END_S - 300, {}
    healthy = random_inserts(every_s, until_s, rng)
    for reply in REPLIES:
        found |= {
            f"one-{reply}": FailureScenario(healthy + burst(30, is_bad=True), bad=reply),
            f"many-{reply}": FailureScenario(healthy + burst(30, 12, is_bad=True), bad=reply),
            f"account-{reply}": FailureScenario(
                healthy + random_inserts(8 * every_s, until_s, rng, is_bad=True), bad=reply
            ),
            f"all-{reply}": FailureScenario(healthy, reply, ((60, 660),)),
            f"returns-{reply}": FailureScenario(healthy, reply, ((60, 500), (500 + gap_s, 900))),
        }
    for name, tells_wait in (("quota", False), ("quota-after", True)):
        found[name] = FailureScenario(healthy, Reply(401), ((60, 660),), quota=180 / every_s, tells_wait=tells_wait)
    return found


def is_clearly_later(wait_s: float, twin_s: float, *, slack_s: float) -> bool:
    """Whether a mean delay exceeds the baseline `twin_s` by more than `slack_s` plus 25% for retry and probe jitter."""
    return wait_s > 1.25 * twin_s + slack_s
