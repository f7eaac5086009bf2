"""Simulates a receiver with limited capacity. Performs no I/O, and all times are monotonic seconds."""

from collections import deque

_WORKERS = 2


class Capacity:
    """Accepts `per_s` requests per second. With `at_once`, it instead models two workers with the same throughput."""

    def __init__(self, per_s: int, *, at_once: bool) -> None:
        places = _WORKERS if at_once else per_s
        self._taken_for_s = places / per_s
        self._taken_s = deque[float](maxlen=places)
        #: Response time of an accepted request.
        self.latency_s = self._taken_for_s if at_once else 0.0

    def takes(self, now_s: float) -> bool:
        """Returns whether there is capacity for a request, and if so, counts the request."""
        if len(self._taken_s) == self._taken_s.maxlen and now_s - self._taken_s[0] < self._taken_for_s:
            return False
        self._taken_s.append(now_s)
        return True
