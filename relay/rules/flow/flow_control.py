"""Flow control: how many jobs one replica may start for one destination now.

Everything that can hold a destination back is in this one state machine, so that no two mechanisms contradict each
other. A job that is not started uses up no attempt.

| state     | jobs that may start                      | ends                                               |
|-----------|------------------------------------------|----------------------------------------------------|
| closed    | the window, less the jobs in flight      | after 10 failures in a row, or one outage: open;   |
|           |                                          | after a Retry-After: held                          |
| open      | none                                     | after 1 s, 2 s, 4 s … 60 s (+0–25 %): half_open    |
| held      | none                                     | after the time of the Retry-After: half_open       |
| half_open | one probe, once no job is in flight      | success: closed, with a window of 2;               |
|           |                                          | failure: open, for twice as long;                  |
|           |                                          | neutral: another probe                             |

The window grows by one with every success, up to `max_in_flight`. So a receiver that recovers gets 1, 2, 4, 8 …
requests at once. When the window is full again, the open time starts again at 1 s.

An attempt that ends in another state than closed, and is not the probe, was sent before the failure was known. It
changes nothing, except that a longer Retry-After extends the wait.

Retries, which are jobs that were tried before, hold at most three quarters of the window, rounded down, but at least
one slot. The other slots are left to first attempts, so that a receiver which keeps refusing some jobs still gets new
ones. Rate tokens, and a window of one, are not divided: there, claims search for either kind first in turn
(`relay/pipeline/claim/search.py`).

If the replica lacked a resource of its own for an attempt, the state stays. For a second, jobs then start only in place
of those that are still in flight.

An operator's resume ends every wait that began before it, whenever the replica learns of it.

The rate limits apply in every state. `max_in_flight` and `rate_per_s` are this replica's own: n replicas allow n times
as much. A limit for the whole fleet allows this replica its share of it (`relay/rules/flow/fleet_rate_limit.py`).
"""

import math
from typing import Literal

from relay.model.delivery import Answer, ErrorClass, Result
from relay.rules.backoff import doubled_s
from relay.rules.flow.fleet_rate_limit import Share
from relay.rules.flow.token_bucket import TokenBucket

Signal = Literal["success", "failure", "outage", "neutral", "shortage"]
State = Literal["closed", "open", "held", "half_open"]

FAILURES_TO_OPEN = 10
FIRST_OPEN_S = 1.0
LONGEST_OPEN_S = 60.0
OPEN_JITTER = 0.25
RETRIES_SHARE = 0.75
SHORTAGE_S = 1.0
# If slots stay taken for this many seconds, a database should sleep rather than wait for one.
SLOW_S = 0.5


def signal(result: Result) -> Signal:
    """Returns what an attempt's result says about the health of its destination.

    Failure: no usable answer, 5xx, 429, or a status that answers no request. Success: any other answer, 4xx
    included, since the receiver works and refuses only this job. Outage: there is no access token, and no other job can
    be sent either. Neutral: the fault is the relay's own, or the job has no usable path.
    """
    if isinstance(result, Answer):
        answers = 200 <= result.status <= 499 and result.status != 429
        return "success" if answers else "failure"
    if result.error_class is ErrorClass.TOKEN:
        return "outage"
    ours = result.error_class in {ErrorClass.INTERNAL, ErrorClass.LEASE_EXPIRED, ErrorClass.PATH, ErrorClass.BODY}
    return "neutral" if ours else "failure"


class FlowControl:
    """The state machine of one destination. Not thread-safe.

    `now_s` is any monotonic clock in seconds, and never decreases.
    """

    def __init__(
        self, max_in_flight: int, rate_per_s: float | None = None, retry_after_cap_s: float = 86_400.0
    ) -> None:
        """`rate_per_s` allows bursts of one second's worth, at least 1 and at most `max_in_flight` jobs.

        `retry_after_cap_s` limits the wait that a Retry-After can ask for.
        """
        self.in_flight = 0
        self._retries_in_flight = 0
        self._own: TokenBucket | None = None
        self._shared: TokenBucket | None = None
        self._buckets: tuple[TokenBucket, ...] = ()
        self._limit(max_in_flight, rate_per_s, retry_after_cap_s, -math.inf)
        self._closed = True
        self._window = max_in_flight
        self._failures = 0
        self._open_s = 0.0
        self._until_s = -math.inf
        self._waiting: Literal["open", "held"] = "open"
        #: When the last wait began.
        self.since_s = -math.inf
        self._resumed_s = -math.inf
        self._probing = False
        #: When an attempt last ended, or began as the only one.
        self.moved_s = -math.inf
        self._slow = False
        self._short_until_s = -math.inf
        self._short_window = 0

    def configure(self, max_in_flight: int, rate_per_s: float | None, retry_after_cap_s: float, now_s: float) -> None:
        """Applies new limits, and keeps the state. Jobs in flight beyond them finish. A lower cap ends a hold."""
        full = self._window == self._max_in_flight
        self._limit(max_in_flight, rate_per_s, retry_after_cap_s, now_s)
        self._window = max_in_flight if full else min(self._window, max_in_flight)
        if self._waiting == "held":
            self._until_s = min(self._until_s, now_s + retry_after_cap_s)

    def _limit(self, max_in_flight: int, rate_per_s: float | None, retry_after_cap_s: float, now_s: float) -> None:
        self._max_in_flight = max_in_flight
        self._retry_after_cap_s = retry_after_cap_s
        if rate_per_s is None:
            self._own = None
        else:
            burst = min(max(1.0, rate_per_s), float(max_in_flight))
            self._own = self._own or TokenBucket(rate_per_s, burst)
            self._own.configure(rate_per_s, burst, now_s)
        self._buckets = tuple(filter(None, (self._own, self._shared)))

    def share(self, share: Share | None, now_s: float) -> None:
        """Takes this replica's share of a limit for the whole fleet; None if there is no such limit.

        It starts without tokens and allows bursts of half a second's worth, at least 1.
        """
        if share is None:
            self._shared = None
        else:
            burst = max(1.0, share.rate_per_s / 2)
            self._shared = self._shared or TokenBucket(0.0, burst, empty_s=now_s)
            self._shared.configure(share.rate_per_s, burst, now_s, until_s=share.until_s)
        self._buckets = tuple(filter(None, (self._own, self._shared)))

    def state(self, now_s: float) -> State:
        """Returns the breaker's state: closed, open, held or half_open. The module's docstring explains each."""
        if self._closed:
            return "closed"
        return self._waiting if now_s < self._until_s else "half_open"

    def wait_s(self, now_s: float) -> float:
        """Seconds until the states open and held end; 0 in the other states."""
        return 0.0 if self._closed else max(0.0, self._until_s - now_s)

    @property
    def has_opened(self) -> bool:
        """Whether failures have opened the breaker since the window was last full. A Retry-After does not count."""
        return self._open_s > 0

    def is_first_wait(self, now_s: float) -> bool:
        """Whether the breaker is open and its wait is still FIRST_OPEN_S, not yet doubled by a further failure."""
        return self.state(now_s) == "open" and self._open_s <= FIRST_OPEN_S

    def free(self, now_s: float) -> int:
        """How many more jobs may start now."""
        slots = self._slots(now_s)
        if slots <= 0:
            return 0
        return max(0, min(slots, *(bucket.whole(now_s) for bucket in self._buckets))) if self._buckets else slots

    @property
    def is_full(self) -> bool:
        """Whether the state is closed and every slot is taken."""
        return self._closed and self.in_flight >= self._window

    def free_for_retries(self, now_s: float) -> int:
        """How many of these jobs may be retries."""
        most = max(1, int(RETRIES_SHARE * self._window))
        return max(0, min(self.free(now_s), most - self._retries_in_flight))

    def free_alone(self, now_s: float, *, retry: bool) -> int:
        """How many first attempts, or retries, may start now, apart from a limit for the whole fleet.

        A replica has no share of that limit while its database sleeps.
        """
        free = self._slots(now_s)
        if self._own is not None:
            free = min(free, self._own.whole(now_s))
        if retry:
            free = min(free, max(1, int(RETRIES_SHARE * self._window)) - self._retries_in_flight)
        return max(0, free)

    def holds_back(self, now_s: float, *, retry: bool, backlog: bool) -> bool:
        """Whether a further job would have to wait for long. `backlog` says that other jobs wait for their turn.

        Slots that quick attempts fill hold no job back, since one is free again at once.
        """
        if not self._closed:
            return not self.free_alone(now_s, retry=retry)
        slow = self.in_flight > 0 and (self._slow or not self.is_moving(now_s))
        limited = slow or self._own is not None or self.is_short(now_s)
        return limited and (backlog or not self.free_alone(now_s, retry=retry))

    def is_moving(self, now_s: float) -> bool:
        """Whether a slot has become free within the last SLOW_S seconds."""
        return now_s - self.moved_s < SLOW_S

    def is_short(self, now_s: float) -> bool:
        """Whether the replica has lacked a resource for an attempt within the last second."""
        return now_s < self._short_until_s

    def lacks_tokens(self, now_s: float) -> bool:
        """Whether only a rate limit keeps the next job from starting."""
        return self._slots(now_s) > 0 and self.free(now_s) == 0

    def next_change_s(self, now_s: float) -> float | None:
        """Seconds until `free` may become positive: 0 if it is now.

        None if time alone does not make it so: a job in flight has to finish first, or this replica needs a share.
        """
        waits_s = self.wait_s(now_s)
        if self.is_short(now_s) and self.in_flight >= self._short_window:
            waits_s = max(waits_s, self._short_until_s - now_s)
        if not waits_s and self._slots(now_s) <= 0:
            return None
        change_s = max(waits_s, *(bucket.wait_s(now_s) for bucket in self._buckets)) if self._buckets else waits_s
        return None if change_s == math.inf else change_s

    def gives_up(self, now_s: float) -> bool:
        """Whether jobs that wait here should be released, since other replicas may be able to send them sooner."""
        return not self._closed or (self._shared is not None and self._shared.wait_s(now_s) == math.inf)

    def take(self, now_s: float, *, retry: bool = False) -> None:
        """Takes a slot and a rate token for a job that starts.

        It may start although `free` is 0: the rate limit makes up for it later. Raises ValueError if `max_in_flight`
        jobs are in flight already.
        """
        if self.in_flight >= self._max_in_flight:
            raise ValueError(f"cannot take a slot: {self.in_flight} of {self._max_in_flight} jobs are in flight")
        for bucket in self._buckets:
            bucket.take(now_s)
        if self.in_flight == 0:
            self.moved_s = now_s
            self._probing = self._probing or self.state(now_s) == "half_open"
        self.in_flight += 1
        self._retries_in_flight += retry

    def release(self, *, retry: bool = False) -> None:
        """Returns the slot and the token of a job whose attempt was cut off."""
        self._free_slot(retry=retry)
        for bucket in self._buckets:
            bucket.put_back()

    def finish(
        self,
        outcome: Signal,
        now_s: float,
        rng: float,
        retry_after_s: float | None = None,
        *,
        retry: bool = False,
        took_s: float = 0.0,
    ) -> None:
        """Returns the slot of a finished attempt, and draws the conclusions from its outcome.

        `retry_after_s` counts with a failure only. `rng` (0 <= rng < 1) feeds the jitter of the open time.
        """
        self._free_slot(retry=retry)
        self.moved_s, self._slow = now_s, took_s >= SLOW_S
        probe, self._probing = self._probing, False
        if outcome == "success" and (self._closed or probe):
            self._succeeded()
        elif outcome in {"failure", "outage"}:
            self._failed(now_s, rng, probe=probe, outage=outcome == "outage")
            self.hold(now_s, retry_after_s or 0.0)
        elif outcome == "shortage":
            self._short_until_s, self._short_window = now_s + SHORTAGE_S, self.in_flight

    def hold(self, now_s: float, wait_s: float, *, since_s: float = math.inf) -> None:
        """Sends nothing for `wait_s` seconds, as a Retry-After requests. Ignored if the current wait is longer.

        Another replica may have got the request earlier, at `since_s`.
        """
        wait_s, since_s = min(wait_s, self._retry_after_cap_s), min(since_s, now_s)
        if wait_s > 0.0 and since_s >= self._resumed_s and (self._closed or now_s + wait_s > self._until_s):
            self._closed = False
            self._waiting = "held"
            self.since_s, self._until_s = since_s, now_s + wait_s

    def resume(self, at_s: float, now_s: float) -> bool:
        """Applies an operator's resume that was made at `at_s`. Returns whether it has ended a wait."""
        self._resumed_s = max(self._resumed_s, at_s)
        if ends := self.since_s < at_s and self.wait_s(now_s) > 0:
            self.end_wait(now_s)
        return ends

    def narrow(self, window: int) -> None:
        """Continues with at most this window, which grows as usual."""
        self._window = min(self._window, window)

    def probe(self) -> None:
        """Enters the state half_open, since the destination is known to have failed elsewhere."""
        self._closed, self._until_s = False, -math.inf

    def end_wait(self, now_s: float) -> None:
        """Ends the states open and held at once; half_open follows."""
        self._until_s = min(self._until_s, now_s)

    def _slots(self, now_s: float) -> int:
        if self._closed:
            slots = self._window - self.in_flight
        else:
            slots = 1 if now_s >= self._until_s and self.in_flight == 0 else 0
        return min(slots, self._short_window - self.in_flight) if now_s < self._short_until_s else slots

    def _free_slot(self, *, retry: bool) -> None:
        if (self._retries_in_flight if retry else self.in_flight - self._retries_in_flight) <= 0:
            raise ValueError(f"cannot free a slot: no {'retry' if retry else 'first attempt'} is in flight")
        self.in_flight -= 1
        self._retries_in_flight -= retry

    def _succeeded(self) -> None:
        self._failures = 0
        self._window = min(self._max_in_flight, self._window + 1 if self._closed else 2)
        self._closed = True
        if self._window == self._max_in_flight:
            self._open_s = 0.0

    def _failed(self, now_s: float, rng: float, *, probe: bool, outage: bool) -> None:
        self._failures += 1
        if probe or (self._closed and (outage or self._failures >= FAILURES_TO_OPEN)):
            self._open_s = doubled_s(self._open_s, FIRST_OPEN_S, LONGEST_OPEN_S)
            self._closed = False
            self._waiting = "open"
            self.since_s, self._until_s = now_s, now_s + self._open_s * (1.0 + OPEN_JITTER * rng)
