"""Learns how much a receiver can take, from the attempts of one replica.

**Detecting overload.** Attempts are judged in rounds, and only at an answer, since a receiver that gives no answer is
down and not full. A round has *lost* the attempts that were refused or not answered. If its answers took more than a
third of the deadline on average, it has lost a corresponding share of those too. The receiver is full if a round loses
a fifth, or if it stops all requests for a moment with a Retry-After.

**The cut.** The limit then becomes a little less than what the receiver has taken: as many requests a second, and as
many at once.

**The growth.** In each round the limit halves its distance to the limit that overloaded the receiver, and grows by less
if the round loses a tenth. It rests a little below that limit, and then grows ever faster until it is gone. It rests
longer after a stop, because each further try may cost another one.

**Losses that are not caused by load.** One cut ends an overload. If cuts continue although the receiver already gets
much less than it took before, it is slow by nature or refuses at random. The limit then ends, and such losses count as
usual until the receiver is full again.
"""

import math

from relay.model.destination import Learned

#: A limit ends after so many seconds without an answer.
KEPT_S = 60.0
_PATIENCE = 1 / 3
_FULL, _STRAINED = 0.2, 0.1
_SHORTEST_ROUND_S = 0.25
# A round is judged as if it had at least so many attempts; the second number applies after half a deadline.
_ENOUGH, _FEW = 20, 5
# The usual share of answers follows a higher one within about so many attempts.
_RECOVERS_IN = 200
_LOWEST_USUAL_SHARE = 0.5
_CUT_TO = 0.9
# One cut leaves a quarter of the rate, or this rate if that is less. So a few failures slow no receiver for long.
_DEEPEST_CUT, _QUICK_RATE_PER_S = 0.25, 5.0
_LOWEST_RATE_PER_S = 0.1
# A limit that has rested before it was too much is known more exactly than one that was still growing quickly.
_RESTS_AT, _FIRST_RESTS_AT = 0.92, 0.83
# The rest lasts at least so many rounds. Up to a limit, it also lasts so many requests, and so many times the stop.
_REST_ROUNDS, _REST_REQUESTS, _REST_STOPS, _LONGEST_REST_S = 10, 120, 20, 20.0
# The limit on requests at once is this share of what the rate would need. So the rate has headroom, and a receiver with
# few workers has each one busy.
_AT_ONCE_SHARE = 0.8
_SHORTEST_LATENCY_S = 0.001
# A cut is useless if the receiver gets less than this share of the most that it has taken. So many such cuts
# in a row end the limit.
_USELESS_BELOW, _USELESS_CUTS, _MOST_USELESS_CUTS = 0.6, 2, 8
# Latencies within this factor differ by chance. A cut takes the lower one, so that no rate has too many slots.
_SAME_LATENCY = 1.5


class _Attempts:
    """The attempts that have ended since `began_s`, and how long the answers among them took together."""

    __slots__ = ("answers", "began_s", "refusals", "took_s")

    def __init__(self, began_s: float) -> None:
        self.began_s = began_s
        self.answers = self.refusals = 0
        self.took_s = 0.0

    @property
    def count(self) -> int:
        return self.answers + self.refusals

    @property
    def latency_s(self) -> float:
        return max(_SHORTEST_LATENCY_S, self.took_s / max(1, self.answers))

    def per_s(self, now_s: float) -> float:
        """The answers a second."""
        return self.answers / max(now_s - self.began_s, _SHORTEST_ROUND_S)

    def add(self, other: "_Attempts") -> None:
        self.answers += other.answers
        self.refusals += other.refusals
        self.took_s += other.took_s


class LearnedLimit:
    """The limit of one destination. `now_s` is any monotonic clock in seconds, and never decreases."""

    def __init__(self, max_in_flight: int, deadline_s: float) -> None:
        self.configure(max_in_flight, deadline_s)
        #: None while the receiver takes all that `max_in_flight` allows.
        self.value: Learned | None = None
        #: When the limit ends, unless the receiver answers.
        self.until_s = math.inf
        self._round = self._since_cut = _Attempts(math.inf)
        # The attempts that began before the last cut, and say nothing about the new limit.
        self._earlier = 0
        # What is usual: the share of attempts that are answered, and how long an answer takes.
        self._usual_share, self._usual_s = 1.0, 0.0
        self._latency_s = _SHORTEST_LATENCY_S
        self._too_much_per_s, self._rests_at = math.inf, _FIRST_RESTS_AT
        self._rest_s = self._rested_s = 0.0
        self._best_per_s = 0.0
        self._useless_cuts, self._most_useless_cuts = 0, _USELESS_CUTS
        # The rounds that have caused the useless cuts.
        self._cut_rounds = _Attempts(math.inf)

    def configure(self, max_in_flight: int, deadline_s: float) -> None:
        self._max_in_flight, self._deadline_s = max_in_flight, deadline_s

    @property
    def is_confirmed(self) -> bool:
        """Whether the receiver was full again under a limit. A single cut may also follow a restart of the receiver."""
        return self.value is not None and self._too_much_per_s < math.inf

    @property
    def patience_s(self) -> float:
        """How long answers may take without being a sign of load."""
        return max(_PATIENCE * self._deadline_s, self._usual_s / (1 - _FULL))

    def refused(self) -> None:
        """Records an attempt that got no answer, or one that asks for less."""
        if self._earlier:
            self._earlier -= 1
        else:
            self._round.refusals += 1

    def answered(self, now_s: float, took_s: float, in_flight: int | None) -> bool:
        """Records an answer, and returns whether `value` has changed.

        `in_flight` are the attempts that have not ended; None while all requests are stopped, when no round ends.
        """
        this = self._round
        if self._earlier:
            self._earlier -= 1
            self._since_cut.answers += 1
            self._since_cut.took_s += took_s
            this.began_s = now_s
            return False
        if this.began_s == math.inf:
            this.began_s, self._usual_s, self._since_cut = now_s - took_s, took_s, _Attempts(now_s)
        this.answers += 1
        this.took_s += took_s
        if in_flight is None or now_s - this.began_s < _SHORTEST_ROUND_S or now_s - this.began_s < self._round_s():
            return False
        before = self.value
        self._judge(now_s, in_flight)
        return self.value is not before

    def stopped(self, now_s: float, for_s: float, *, asked: bool) -> None:
        """Judges a brief stop of all requests, which the receiver has `asked` for or the breaker has caused.

        It follows the call of `answered` for the probe.
        """
        this = self._end_round(now_s)
        if self._lost(this) > _FULL * max(this.count, _ENOUGH):
            self._usual_share = 1.0
        elif not asked and this.refusals <= _FULL * this.count:
            return  # a few refusals came in a row by chance
        self._cut(now_s, this, (self._since_cut if self.value else this).per_s(now_s), stop_s=for_s)

    def restart(self, now_s: float) -> None:
        """Ignores the attempts of an outage, which say nothing about load."""
        self._round, self._since_cut, self._earlier = _Attempts(now_s), _Attempts(now_s), 0
        self._best_per_s, self._useless_cuts = 0.0, 0

    def lift(self) -> None:
        """Ends the limit."""
        self.value, self.until_s, self._too_much_per_s = None, math.inf, math.inf
        self._best_per_s, self._useless_cuts = 0.0, 0

    def _round_s(self) -> float:
        """A round lasts as long as an answer takes, and at least as long as the rate needs for two requests."""
        return max(_SHORTEST_ROUND_S, self._round.latency_s, 2 / self.value.per_s if self.value else 0.0)

    def _lost(self, this: _Attempts) -> float:
        """How many more attempts than usual were lost, apart from what chance explains if refusals are usual."""
        in_time = this.answers * min(1.0, self.patience_s / this.latency_s)
        by_chance = 2 * math.sqrt(this.refusals * (1 - self._usual_share))
        return this.count - (in_time + by_chance) / self._usual_share

    def _judge(self, now_s: float, in_flight: int) -> None:
        this = self._round
        lost, lasted_s = self._lost(this), now_s - this.began_s
        # Refusals come sooner than answers, so the attempts in flight count as usual ones.
        sent = in_flight if self.value else min(in_flight + this.count, self._max_in_flight)
        enough = max(sent, _ENOUGH if lasted_s < self._deadline_s / 2 else _FEW)
        lost_few = lost <= _STRAINED * this.count
        if lost > _FULL * max(this.count, enough):
            self._end_round(now_s)
            self._usual_share = 1.0
            if this.latency_s > self.patience_s:
                self._usual_s = 0.0
            self._cut(now_s, this, this.per_s(now_s))
            self._earlier = in_flight
        elif lost_few or this.count >= enough:
            self._end_round(now_s)
            higher = max(0.0, this.answers / this.count - self._usual_share)
            self._usual_share += higher * min(0.1, this.count / _RECOVERS_IN)
            self._usual_s = min(self._usual_s, this.latency_s)
            if self.value is not None:
                if _SAME_LATENCY * this.latency_s < self._latency_s:
                    self._latency_s = this.latency_s  # the burst before the cut had to open connections
                # If requests wait in a queue, their latency grows with the limit, and must not reach the deadline.
                most = min(2.0, self.patience_s / this.latency_s / (1 - _FULL)) if lost_few else 1 + _STRAINED
                self._set(now_s, min(most * self.value.per_s, self._grown(self.value.per_s, lasted_s)))

    def _end_round(self, now_s: float) -> _Attempts:
        this, self._round = self._round, _Attempts(now_s)
        self._since_cut.add(this)
        return this

    def _cut(self, now_s: float, this: _Attempts, taken_per_s: float, *, stop_s: float | None = None) -> None:
        stopped = stop_s is not None
        since_cut, self._since_cut = self._since_cut, _Attempts(now_s)
        too_much_per_s = self.value.per_s if self.value else math.inf
        self._best_per_s = max(self._best_per_s, taken_per_s)
        is_useless = (too_much_per_s if stopped else taken_per_s) < _USELESS_BELOW * self._best_per_s
        if not self._useless_cuts:
            self._cut_rounds = _Attempts(now_s)
        self._cut_rounds.add(this)
        self._useless_cuts = self._useless_cuts + 1 if is_useless else 0
        if self._useless_cuts >= self._most_useless_cuts:
            self._usual_share = max(_LOWEST_USUAL_SHARE, self._cut_rounds.answers / self._cut_rounds.count)
            self._usual_s = since_cut.latency_s
            # Other replicas may have taken this one's part of a full receiver. So each such end needs more evidence.
            self._most_useless_cuts = min(self._most_useless_cuts + 1, _MOST_USELESS_CUTS)
            self.lift()
            return
        latency_s = min(since_cut.latency_s if stopped and self.value else this.latency_s, self.patience_s)
        if self.value is None or not self._latency_s < latency_s < _SAME_LATENCY * self._latency_s:
            self._latency_s = latency_s
        self._too_much_per_s = too_much_per_s
        self._rests_at = _RESTS_AT if self._rested_s > self._rest_s / 4 else _FIRST_RESTS_AT
        least_per_s = min(_DEEPEST_CUT * too_much_per_s, _QUICK_RATE_PER_S, 1 / self._latency_s)
        if stopped and self.value is not None:
            least_per_s = too_much_per_s / 2  # the time of the stop makes `taken_per_s` too low
        per_s = min(taken_per_s if stopped else _CUT_TO * taken_per_s, self._rests_at * too_much_per_s)
        per_s = max(per_s, least_per_s, _LOWEST_RATE_PER_S)
        self._set(now_s, per_s)
        round_s = max(_SHORTEST_ROUND_S, self._latency_s)
        rest_s = min(max(_REST_REQUESTS / per_s, _REST_STOPS * (stop_s or 0.0)), _LONGEST_REST_S)
        self._rest_s, self._rested_s = max(rest_s, _REST_ROUNDS * round_s), 0.0

    def _grown(self, per_s: float, lasted_s: float) -> float:
        resting_per_s = self._rests_at * self._too_much_per_s
        if per_s < resting_per_s:
            return min(math.sqrt(per_s * self._too_much_per_s), resting_per_s)
        # The rate is back at the one that was too much after `_rest_s`, and far beyond it after twice as long.
        self._rested_s += lasted_s
        return resting_per_s / math.pow(self._rests_at, min(self._rested_s / self._rest_s, 5) ** 4)

    def _set(self, now_s: float, per_s: float) -> None:
        at_once = math.ceil(_AT_ONCE_SHARE * per_s * self._latency_s)
        self.value, self.until_s = Learned(min(at_once, self._max_in_flight), per_s), now_s + KEPT_S
        if at_once > self._max_in_flight:
            self.lift()
