"""Limits the TLS handshake work per event loop iteration, and the rate at which new handshakes start.

The expensive step of a handshake comes one round trip after its start, so the rate is derived from the CPU cost of
recent handshakes. Limiting the number of handshakes in progress would not work, because any number of receivers may
hang.
"""

from relay.rules.token_bucket import TokenBucket

MAX_PER_ITERATION = 8
# A busy event loop runs more handshakes per iteration: one more for every 4 handshakes' worth of time that it spent on
# other work. Otherwise a backlog on established connections would starve new connections.
_OTHER_WORK_RATIO = 4
# The cost of a handshake is an exponential moving average. Samples are capped, so that a process that is suspended
# during a handshake does not distort the average.
_INITIAL_COST_S, _MAX_COST_S, _WEIGHT = 0.002, 0.05, 1 / 8
# The rate of new connections is halved when 4 handshake steps (calls into OpenSSL) are queued. The rate drops by at
# most a factor of 8, so that another destination or tenant can still open its first connection.
_STEPS_TO_HALVE, _MAX_SLOWDOWN = 4, 8


class HandshakeRateLimiter:
    """Limits the rate of new TLS connections. `now_s` can come from any monotonic clock, in seconds."""

    def __init__(self) -> None:
        self._cost_s = _INITIAL_COST_S
        self._tokens = TokenBucket(1 / self._cost_s, MAX_PER_ITERATION)

    def record(self, took_s: float) -> None:
        """Updates the average handshake cost with the processing time of a completed handshake."""
        self._cost_s += _WEIGHT * (min(took_s, _MAX_COST_S) - self._cost_s)

    def iteration_quota(self, other_work_s: float) -> int:
        """Returns the limit per event loop iteration, which applies both to new connections and to handshake steps.

        `other_work_s` is the time that the event loop has spent on other work since the previous batch.
        """
        return min(MAX_PER_ITERATION, 1 + int(other_work_s / (_OTHER_WORK_RATIO * self._cost_s)))

    def admissible(self, now_s: float, steps_waiting: int) -> int:
        """Returns how many new connections the rate limit allows now. Queued handshake steps lower the rate."""
        slowdown = min(_MAX_SLOWDOWN, 1 + steps_waiting / _STEPS_TO_HALVE)
        self._tokens.configure(1 / (slowdown * self._cost_s), MAX_PER_ITERATION, now_s)
        return self._tokens.available(now_s)

    def admit(self, now_s: float) -> None:
        """Consumes one token for a newly admitted connection."""
        self._tokens.take(now_s)

    def wait_s(self, now_s: float) -> float:
        """Returns the seconds until the next connection can be admitted."""
        return self._tokens.wait_s(now_s)
