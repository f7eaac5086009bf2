"""Limits the database load of background loops by pausing in proportion to the duration of their queries."""

_FACTOR = 20
_MAX_PAUSE_S = 30.0
# After each DELETE of old rows, the pause is 9 times as long as the DELETE took. To keep up with new rows, the pause is
# shortened so that DELETE and pause together take at most 90% of the time span that the deleted rows cover.
_DELETION_FACTOR = 9
_KEEP_UP_RATIO = 0.9


def deletion_pause_s(took_s: float, covered_s: float) -> float:
    """Returns the pause after a DELETE that took `took_s` and removed rows written over `covered_s` seconds.

    Deletion normally runs 10% of the time, and up to 50% if it would otherwise fall behind.
    """
    return max(took_s, min(_DELETION_FACTOR * took_s, _KEEP_UP_RATIO * covered_s - took_s))


class Cooldown:
    """Computes the pause after each run of a repeated query, to limit the fraction of time spent on the query.

    The pause is based on the shorter of the last two durations, so that a single slow run is ignored. `last_s` is the
    duration of the previous run, if there was one.
    """

    def __init__(self, last_s: float = 0.0) -> None:
        self._last_s = last_s

    def scaled_pause_s(self, factor: float, took_s: float) -> float:
        """Records the duration `took_s`, and returns `factor` times the shorter of the last two durations."""
        shorter_s, self._last_s = min(took_s, self._last_s), took_s
        return factor * shorter_s

    def pause_s(self, took_s: float) -> float:
        """Returns the default pause for a query that dead tuples can slow down: 20 times its duration, up to 30 s."""
        return min(_MAX_PAUSE_S, self.scaled_pause_s(_FACTOR, took_s))
