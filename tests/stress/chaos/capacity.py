"""The limit of a small receiver. No I/O; times are monotonic seconds."""

from collections import deque

_AT_ONCE = 2


class Capacity:
    """Takes `per_s` requests in any second. With `at_once` it has two workers instead, which finish as many."""

    def __init__(self, per_s: int, *, at_once: bool) -> None:
        places = _AT_ONCE if at_once else per_s
        self._taken_for_s = places / per_s
        self._taken_s = deque[float](maxlen=places)
        #: How long it takes to answer a request that it has taken.
        self.answer_s = self._taken_for_s if at_once else 0.0

    def takes(self, now_s: float) -> bool:
        """Whether it has room for a request, which then counts."""
        if len(self._taken_s) == self._taken_s.maxlen and now_s - self._taken_s[0] < self._taken_for_s:
            return False
        self._taken_s.append(now_s)
        return True
