"""Traffic and troubles of a receiver, for the simulation of retries and for real replicas on a fast clock.

Times are in seconds from the start. A job is healthy or bad, and only the receiver knows which.
"""

import math
import random
from dataclasses import dataclass
from typing import NamedTuple

from relay.model.delivery import ErrorClass, RequestError, Response


class Reply(NamedTuple):
    """A status, or one of "hangs" and "resets"."""

    status: int | str
    retry_after_s: int | None = None

    def __str__(self) -> str:
        return f"{self.status}" + (f"-after-{self.retry_after_s}" if self.retry_after_s else "")


OK, HANGS, RESETS = Reply(204), Reply("hangs"), Reply("resets")
_FAULTS = {"hangs": ErrorClass.DEADLINE, "resets": ErrorClass.READ}


def to_send_result(reply):
    """Returns what the sender makes of a `Reply`, whose status may also be an error class."""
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
    """Every job gets `down` during the `outages`, and a bad one otherwise gets `bad` until `bad_until_s`.

    The receiver fails the share `flaky` of the other requests with 500. It takes `quota` jobs in each `period_s`, and
    answers the rest with 429, and with the time until the next period if it `tells_wait`. `down_later` replaces
    `down` after the first outage.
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
    """A receiver with a trouble. It knows a job by its position among the inserts."""

    def __init__(self, trouble: FailureScenario, seed: int) -> None:
        self.trouble = trouble
        #: When each job got its requests, and when it was first accepted.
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
        """How long after the repair each job arrived that had to wait for it, in order."""
        trouble = self.trouble
        return sorted(
            at_s - trouble.repaired_s
            for job, at_s in zip(trouble.inserts, self.accepted_s, strict=True)
            if job.at_s < trouble.repaired_s <= at_s and job.is_bad != bool(trouble.outages)
        )

    def mean_wait_s(self, end_s: float) -> float:
        """How long a healthy job has waited on average. One that has not arrived counts until `end_s`."""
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
    """The troubles in which healthy jobs must not be later with early tries. One comes `every_s` on average.

    An outage that returns does so after `gap_s`.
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
    """Whether a mean wait exceeds its twin's by more than the jitter of retries and probes, which is a quarter."""
    return wait_s > 1.25 * twin_s + slack_s
