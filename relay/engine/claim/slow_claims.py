"""For how long claims count as slow: they read dead index entries that vacuum could not remove yet."""

# A claim or a scout's query is slow if it takes longer. A claim gets as much time again for every 50 jobs.
_SLOW_S = 0.020
_JOBS = 50
# Short, since the first statement on a new connection is slow too.
_SLOW_FOR_S = 2.0


class Slowness:
    """Decides from the duration of claims and of the scout's queries whether claims count as slow.

    `now_s` is any monotonic clock in seconds.
    """

    def __init__(self) -> None:
        #: Claims count as slow before this time.
        self.until_s = 0.0

    def claimed(self, now_s: float, *, took_s: float, jobs: int) -> None:
        """Records a claim that has just returned so many jobs."""
        if took_s > _SLOW_S * (1 + jobs / _JOBS):
            self.until_s = max(self.until_s, now_s + _SLOW_FOR_S)

    def scouted(self, now_s: float, *, took_s: float, pause_s: float, marked: bool = False) -> None:
        """Records a query of the scout. A slow or `marked` one counts until the next, after `pause_s`, has returned."""
        if marked or took_s > _SLOW_S:
            self.until_s = now_s + pause_s + took_s + _SLOW_FOR_S
