"""How many TLS handshakes one turn (iteration) of the event loop serves, and how fast new ones may begin.

The costly step of a handshake comes a round trip after its beginning. So the pace follows from what the last handshakes
have cost. It cannot follow from the number of open ones, since any number of receivers may hang.
"""

from relay.rules.token_bucket import TokenBucket

MAX_PER_ITERATION = 8
# Each time that other work in a turn has taken as long as this many handshakes, the turn serves one more. Otherwise a
# backlog on warm connections would leave almost no time for new ones.
_OTHER_WORK_FOR_ONE = 4
# The cost is a moving average. A handshake during which the process was stopped must not spoil it.
_INITIAL_COST_S, _LONGEST_COST_S, _WEIGHT = 0.002, 0.05, 1 / 8
# This many waiting steps halve the pace. The pace never falls below an eighth, so that the first connection of another
# destination or tenant is still admitted.
_STEPS_TO_HALVE, _MOST_SLOWED = 4, 8


class HandshakeRateLimiter:
    """Limits the rate of new TLS connections. `now_s` is any monotonic clock in seconds."""

    def __init__(self) -> None:
        self._cost_s = _INITIAL_COST_S
        self._tokens = TokenBucket(1 / self._cost_s, MAX_PER_ITERATION)

    def record(self, took_s: float) -> None:
        """Takes note of the time that the steps of a completed handshake took."""
        self._cost_s += _WEIGHT * (min(took_s, _LONGEST_COST_S) - self._cost_s)

    def iteration_quota(self, other_work_s: float) -> int:
        """How many connections a turn admits, and how many steps it computes, after `others_s` of other work."""
        return min(MAX_PER_ITERATION, 1 + int(other_work_s / (_OTHER_WORK_FOR_ONE * self._cost_s)))

    def admissible(self, now_s: float, steps_waiting: int) -> int:
        """How many connections may be admitted now."""
        slowed = min(_MOST_SLOWED, 1 + steps_waiting / _STEPS_TO_HALVE)
        self._tokens.configure(1 / (slowed * self._cost_s), MAX_PER_ITERATION, now_s)
        return self._tokens.available(now_s)

    def admit(self, now_s: float) -> None:
        """Counts a connection that is admitted."""
        self._tokens.take(now_s)

    def wait_s(self, now_s: float) -> float:
        """The seconds until the next one may be admitted."""
        return self._tokens.wait_s(now_s)
