"""Flow control: how many jobs one replica may start for one destination now.

Everything that can hold a destination back is in this one state machine, so that no two mechanisms contradict each
other. A job that is not started uses up no attempt. It tells three causes of failure apart:

| the receiver    | the signs                                  | flow control                                          |
|-----------------|--------------------------------------------|-------------------------------------------------------|
| is down         | failures, and no answer lately             | waits, and sends probes                               |
| is full         | failures or late answers, between answers  | learns a limit (`relay.engine.flow.learned_limit`)    |
| fails some jobs | errors                                     | waits and sends probes too, but *sifts* meanwhile     |

| state     | jobs that may start                      | ends                                                 |
|-----------|------------------------------------------|------------------------------------------------------|
| closed    | the window, less the jobs in flight      | after 10 failures or errors in a row, or one outage: |
|           |                                          | open; after a Retry-After: held                      |
| open      | none                                     | after 1 s, 2 s, 4 s … 60 s (+0–25 %): half_open      |
| held      | none                                     | after the time of the Retry-After: half_open         |
| half_open | one probe, once no job is in flight      | success: closed; failure or error: open, for twice   |
|           |                                          | as long; neutral: another probe                      |

The *window* is how many requests may be in flight at once, and a *probe* is a single request that tests whether the
receiver has recovered. Success, error, failure, outage and neutral are defined in
`relay.model.signal`.

If the breaker closes after 10 s without an answer, the window is 2, and grows by one with every answer, up to
`max_in_flight`. So a receiver that recovers gets 1, 2, 4, 8 … requests at once.

Refusals come sooner than answers, so a full receiver can seem to refuse ten requests in a row. Two rules keep that
from costing time. The slot of a failure stays unused until the next answer, while other attempts are in flight. And if
one of those succeeds after the breaker has opened, the probe follows without a wait. Any other attempt that ends in
another state than closed changes nothing, except that a longer Retry-After extends the wait.

**Sifting** finds the jobs that a receiver accepts among those that it fails. While one of the last three attempts has
ended with an error, the receiver is up, and may take other jobs. So the states open and half_open also allow five
*extra* first attempts a second, and any success closes the breaker. A job that has failed is a retry, and waits for a
probe. So a bad job gets at most one extra attempt.

Retries, which are jobs that were tried before, hold at most three quarters of the window, rounded down, but at least
one slot. The other slots are left to first attempts, so that a receiver which keeps refusing some jobs still gets new
ones. Rate tokens, and a window of one, are not divided: there, claims search for either kind first in turn
(`relay/engine/claim/search.py`).

If the replica lacked a resource of its own for an attempt, the state stays. For a second, jobs then start only in place
of those that are still in flight.

An operator's resume ends every wait that began before it, whenever the replica learns of it.

The rate limits apply in every state. `max_in_flight` and `rate_per_s` are this replica's own: n replicas allow n times
as much. A limit for the whole fleet allows this replica its share of it (`relay/engine/flow/fleet_rate_limit.py`).
"""

import math
from typing import Literal

from relay.engine.flow.fleet_rate_limit import Share
from relay.engine.flow.learned_limit import LearnedLimit
from relay.model.destination import DEFAULT_DEADLINE_S, Learned
from relay.model.signal import UNANSWERED, Signal
from relay.rules.backoff import doubled_s
from relay.rules.token_bucket import TokenBucket

State = Literal["closed", "open", "held", "half_open"]

FAILURES_TO_OPEN = 10
FIRST_OPEN_S = 1.0
LONGEST_OPEN_S = 60.0
OPEN_JITTER = 0.25
RETRIES_SHARE = 0.75
SHORTAGE_S = 1.0
# If slots stay taken for this many seconds, `holds_back` advises a source not to wait for one.
SLOW_S = 0.5
# A receiver that has answered within so many seconds is full rather than down.
_RECENT_S = 10.0
EXTRAS_PER_S = 5.0
# The fraction makes up for the time that the claim of each extra job takes.
_EXTRAS_BURST = 1.25
_FAILURES_TO_END_SIFTING = 3
# Under a learned rate, a burst may catch up on the requests that a timer or a claim has delayed by up to this time.
_CATCH_UP_S = 0.02


class FlowControl:
    """The state machine of one destination. Not thread-safe.

    `now_s` is any monotonic clock in seconds, and never decreases.
    """

    def __init__(
        self,
        max_in_flight: int,
        rate_per_s: float | None = None,
        retry_after_cap_s: float = 86_400.0,
        *,
        deadline_s: float = DEFAULT_DEADLINE_S,
        plans_probes: bool = True,
    ) -> None:
        """`rate_per_s` allows bursts of one second's worth, at least 1 and at most `max_in_flight` jobs.

        `retry_after_cap_s` limits the wait that a Retry-After can ask for. If `plans_probes` is false, the state open
        lasts until `probe` or `end_wait` is called.
        """
        self.in_flight = 0
        self._retries_in_flight = self._extras_in_flight = 0
        self._own: TokenBucket | None = None
        self._shared: TokenBucket | None = None
        self._pace: TokenBucket | None = None
        self._buckets: tuple[TokenBucket, ...] = ()
        self._limit(max_in_flight, rate_per_s, retry_after_cap_s, -math.inf)
        self._learned = LearnedLimit(max_in_flight, deadline_s)
        self._extras = TokenBucket(EXTRAS_PER_S, _EXTRAS_BURST)
        self._plans_probes = plans_probes
        self._closed = True
        # The window is the lower of the one that regrows after an outage, and the learned one.
        self._window = self._regrown = max_in_flight
        #: The failures and errors in a row.
        self.failures = 0
        self._failures_since_error = math.inf
        self._answered_s = -math.inf
        # Whether an attempt has failed since the last success in the state closed.
        self._was_refused = False
        self._open_s = 0.0
        # When the wait ends, and when the Retry-After does, which may be sooner.
        self._until_s = self._asked_until_s = -math.inf
        self._waiting: Literal["open", "held"] = "open"
        #: When the last wait began.
        self.since_s = -math.inf
        self._resumed_s = -math.inf
        self._probing = False
        #: How many probes have begun.
        self.probes = 0
        #: When an attempt last ended, or began as the only one.
        self.moved_s = -math.inf
        self._slow = False
        # The slots of the failures since the last answer. They return when no attempt is left in flight.
        self._withheld = 0
        self._short_until_s = -math.inf
        self._short_window = 0

    def configure(
        self,
        max_in_flight: int,
        rate_per_s: float | None,
        retry_after_cap_s: float,
        now_s: float,
        *,
        deadline_s: float = DEFAULT_DEADLINE_S,
    ) -> None:
        """Applies new limits, and keeps the state. Jobs in flight beyond them finish. A lower cap ends a hold."""
        full = self._regrown == self._max_in_flight
        self._limit(max_in_flight, rate_per_s, retry_after_cap_s, now_s)
        self._learned.configure(max_in_flight, deadline_s)
        self._regrow(max_in_flight if full else self._regrown)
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
        self._buckets = tuple(filter(None, (self._own, self._shared, self._pace)))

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
        self._buckets = tuple(filter(None, (self._own, self._shared, self._pace)))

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
        """Whether failures have opened the breaker since the last success. A Retry-After does not count."""
        return self._open_s > 0

    @property
    def has_reopened(self) -> bool:
        """Whether a probe has failed too."""
        return self._open_s > FIRST_OPEN_S

    @property
    def sifts(self) -> bool:
        """Whether the breaker is open or half-open, but allows extra first attempts, since only some jobs may fail."""
        return not self._closed and self._failures_since_error < _FAILURES_TO_END_SIFTING

    def has_answered_lately(self, now_s: float, within_s: float = _RECENT_S) -> bool:
        """Whether an attempt has ended with a success or an error within so many seconds."""
        return now_s - self._answered_s <= within_s

    def learned(self, now_s: float) -> Learned | None:
        """The limit that the receiver has shown more than once, if it still applies. Other threads may call this."""
        limit = self._learned
        return limit.value if limit.is_confirmed and now_s < limit.until_s else None

    def free(self, now_s: float) -> int:
        """How many more jobs may start now."""
        slots = self._slots(now_s)
        if slots <= 0:
            return 0
        return max(0, min(slots, *(bucket.whole(now_s) for bucket in self._buckets))) if self._buckets else slots

    @property
    def narrowed(self) -> int | None:
        """The window, if it is less than `max_in_flight`."""
        return self._window if self._window < self._max_in_flight else None

    @property
    def is_paced(self) -> bool:
        """Whether a learned rate applies."""
        return self._pace is not None

    @property
    def is_full(self) -> bool:
        """Whether the state is closed and every slot is taken."""
        return self._closed and self.in_flight >= self._window

    def free_for_retries(self, now_s: float) -> int:
        """How many of the jobs that `free` allows may be retries."""
        return max(0, min(self.free(now_s), self._slots_for_retries(now_s)))

    def free_alone(self, now_s: float, *, retry: bool) -> int:
        """How many first attempts, or retries, may start now, apart from a limit for the whole fleet.

        A replica has no share of that limit while the source sleeps, since it then sends no heartbeat.
        """
        free = self._slots(now_s)
        for bucket in filter(None, (self._own, self._pace)):
            free = min(free, bucket.whole(now_s))
        return max(0, min(free, self._slots_for_retries(now_s)) if retry else free)

    def holds_back(self, now_s: float, *, retry: bool, backlog: bool) -> bool:
        """Whether a further job would have to wait for long. `backlog` says that other jobs wait for their turn.

        Slots that quick attempts fill hold no job back, since one is free again at once.
        """
        if not self._closed and (retry or not self.sifts):
            return not self.free_alone(now_s, retry=retry)
        slow = self.in_flight > 0 and (self._slow or not self.is_moving(now_s))
        limited = slow or self._own is not None or self._pace is not None or self.sifts or self.is_short(now_s)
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
        if self.sifts and not self._has_probe(now_s):
            waits_s = min(waits_s or math.inf, self._extras.wait_s(now_s))
        if self.is_short(now_s) and self.in_flight >= self._short_window:
            waits_s = max(waits_s, self._short_until_s - now_s)
        if not waits_s and self._slots(now_s) <= 0:
            return None
        change_s = max(waits_s, *(bucket.wait_s(now_s) for bucket in self._buckets)) if self._buckets else waits_s
        return None if change_s == math.inf else change_s

    def gives_up(self, now_s: float, *, retry: bool = False) -> bool:
        """Whether jobs that wait here should be released, since other replicas may be able to send them sooner.

        Sifting keeps first attempts, because a job that is released loses its position among the due ones.
        """
        stopped = not self._closed and (retry or not self.sifts)
        return stopped or (self._shared is not None and self._shared.wait_s(now_s) == math.inf)

    def take(self, now_s: float, *, retry: bool = False) -> bool:
        """Takes a slot and a rate token for a job that starts. Returns whether its attempt is an extra one.

        The job may start although `free` is 0: the rate limit makes up for it later. Raises ValueError if
        `max_in_flight` jobs are in flight already.
        """
        if self.in_flight >= self._max_in_flight:
            raise ValueError(f"cannot take a slot: {self.in_flight} of {self._max_in_flight} jobs are in flight")
        for bucket in self._buckets:
            bucket.take(now_s)
        if self.in_flight == 0:
            self.moved_s = now_s
        extra = not self._closed and not retry and self.sifts and self._extras.whole(now_s) > 0
        if extra:
            self._extras.take(now_s)
            self._extras_in_flight += 1
        elif not self._closed and self._has_probe(now_s):
            self._probing = True
            self.probes += 1
        self.in_flight += 1
        self._retries_in_flight += retry
        return extra

    def release(self, *, retry: bool = False, extra: bool = False) -> None:
        """Returns the slot and the token of a job whose attempt was cut off."""
        self._free_slot(retry=retry, extra=extra)
        self._probing = self._probing and extra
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
        extra: bool = False,
        took_s: float = 0.0,
    ) -> None:
        """Returns the slot of a finished attempt, and draws the conclusions from its outcome.

        `retry_after_s` counts with a failure only. `rng` (0 <= rng < 1) feeds the jitter of the open time.
        """
        self._free_slot(retry=retry, extra=extra)
        self.moved_s, self._slow = now_s, took_s >= SLOW_S
        probe = self._probing and not extra
        if probe:
            self._probing = False
        if outcome == "success":
            self._answered(now_s, took_s, closes=not self._closed and (probe or self.sifts))
            if self._closed:
                self.failures, self._failures_since_error, self._was_refused = 0, math.inf, False
            elif self.state(now_s) == "open":
                self._open_s, self._until_s = 0.0, min(self._until_s, max(now_s, self._asked_until_s))
        elif outcome == "error":
            self._answered(now_s, took_s, closes=False)
            if self.state(now_s) != "held":
                self._failures_since_error = 0
            self._failed(now_s, rng, opens=probe)
        elif outcome in UNANSWERED:
            self._learned.refused()
            self._was_refused = True
            self._withheld += self.in_flight > 0
            self._failures_since_error += 1 if outcome != "outage" else math.inf
            self._failed(now_s, rng, opens=probe or (self._closed and outcome == "outage"))
            self.hold(now_s, retry_after_s or 0.0)
        elif outcome == "shortage":
            self._short_until_s, self._short_window = now_s + SHORTAGE_S, self.in_flight

    def hold(self, now_s: float, wait_s: float, *, since_s: float = math.inf) -> None:
        """Sends nothing for `wait_s` seconds, as a Retry-After requests. Ignored if the current wait is longer.

        Another replica may have got the request earlier, at `since_s`.
        """
        wait_s, since_s = min(wait_s, self._retry_after_cap_s), min(since_s, now_s)
        self._asked_until_s = max(self._asked_until_s, now_s + wait_s)
        if (
            wait_s > 0.0
            and since_s >= self._resumed_s
            and (self._closed or self.sifts or now_s + wait_s > self._until_s)
        ):
            self._closed, self._failures_since_error = False, math.inf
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
        self._regrow(min(self._regrown, window))

    def probe(self) -> None:
        """Enters the state half_open, since the destination is known to have failed elsewhere."""
        self._closed, self._until_s = False, -math.inf

    def sift(self, *, sifts: bool) -> None:
        """Begins or ends sifting, by what the destination has answered elsewhere. A closed breaker opens."""
        self._failures_since_error = 0 if sifts else math.inf
        if sifts and (self._closed or self._waiting == "held"):
            self._closed, self._waiting, self._until_s = False, "open", math.inf

    def end_wait(self, now_s: float) -> None:
        """Ends the states open and held at once; half_open follows."""
        self._until_s = min(self._until_s, now_s)

    def _slots(self, now_s: float) -> int:
        if now_s >= self._learned.until_s:
            self._learned.lift()
            self._follow_learned(now_s)
            self._regrow(self._max_in_flight)
        if self._closed:
            slots = self._window - self.in_flight - self._withheld
        else:
            extras = min(self._extras.whole(now_s), 1) if self.sifts else 0
            slots = min(self._has_probe(now_s) + extras, self._max_in_flight - self.in_flight)
        return min(slots, self._short_window - self.in_flight) if now_s < self._short_until_s else slots

    def _slots_for_retries(self, now_s: float) -> int:
        if not self._closed:
            return int(self._has_probe(now_s))
        return max(1, int(RETRIES_SHARE * self._window)) - self._retries_in_flight

    def _has_probe(self, now_s: float) -> bool:
        return now_s >= self._until_s and self.in_flight == self._extras_in_flight

    def _free_slot(self, *, retry: bool, extra: bool) -> None:
        if (self._retries_in_flight if retry else self.in_flight - self._retries_in_flight) <= 0:
            raise ValueError(f"cannot free a slot: no {'retry' if retry else 'first attempt'} is in flight")
        self.in_flight -= 1
        self._retries_in_flight -= retry
        self._extras_in_flight -= extra
        if not self.in_flight:
            self._withheld = 0

    def _answered(self, now_s: float, took_s: float, *, closes: bool) -> None:
        if self._learned.answered(now_s, took_s, self.in_flight if self._closed or self.sifts else None):
            self._follow_learned(now_s)
        if closes:
            self._close(now_s, took_s)
        elif self._closed and self._regrown < self._max_in_flight and took_s <= self._learned.patience_s:
            self._regrow(self._regrown + 1)
        self._answered_s, self._withheld = now_s, 0

    def _close(self, now_s: float, took_s: float) -> None:
        if self.sifts:
            self._regrow(self.in_flight + 2)
        elif not self.has_answered_lately(now_s - took_s):
            self._learned.restart(now_s)
            self._regrow(2)
        elif self._was_refused:  # otherwise another replica has caused the wait, and cuts its own limit
            self._learned.stopped(now_s, now_s - took_s - self.since_s, asked=self._waiting == "held")
            self._follow_learned(now_s)
        self._closed, self._open_s, self._probing = True, 0.0, False

    def _regrow(self, window: int) -> None:
        self._regrown = min(window, self._max_in_flight)
        learned = self._learned.value
        self._window = self._regrown if learned is None else min(self._regrown, learned.at_once)

    def _follow_learned(self, now_s: float) -> None:
        if (learned := self._learned.value) is None:
            self._pace, self._regrown = None, self._window  # what the limit has withheld returns step by step
        else:
            burst = max(learned.at_once, 1 + _CATCH_UP_S * learned.per_s)
            self._pace = self._pace or TokenBucket(learned.per_s, burst, empty_s=now_s)
            self._pace.configure(learned.per_s, burst, now_s)
        self._buckets = tuple(filter(None, (self._own, self._shared, self._pace)))
        self._regrow(self._regrown)

    def _failed(self, now_s: float, rng: float, *, opens: bool) -> None:
        self.failures += 1
        if opens or (self._closed and self.failures >= FAILURES_TO_OPEN):
            self._open_s = doubled_s(self._open_s, FIRST_OPEN_S, LONGEST_OPEN_S)
            wait_s = self._open_s * (1.0 + OPEN_JITTER * rng) if self._plans_probes else math.inf
            self._closed = False
            self._waiting = "open"
            self.since_s, self._until_s = now_s, now_s + wait_s
