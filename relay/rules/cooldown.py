"""How long a loop pauses when its queries are slow."""

_FACTOR = 20
_LONGEST_S = 30.0
# Deletion pauses nine times as long as it works, but less if it needs that to stay a tenth faster than the deliveries.
_DELETION_FACTOR = 9
_PACE = 0.9


def deletion_pause_s(took_s: float, covered_s: float) -> float:
    """Returns the seconds to pause after deleting, in `took_s`, the rows that were written in `covered_s` seconds.

    So deletion takes a tenth of the time. It takes more, but at most half, if it would otherwise fall behind.
    """
    return max(took_s, min(_DELETION_FACTOR * took_s, _PACE * covered_s - took_s))


class Cooldown:
    """Sets the pause after a query that is repeated, so that it takes only a share of the time.

    One slow query does not count, since any query can be slow once. The pause follows the shorter of the last two.
    `last_s` is the duration of the query before the next one that is reported.
    """

    def __init__(self, last_s: float = 0.0) -> None:
        self._last_s = last_s

    def scaled_pause_s(self, factor: float, took_s: float) -> float:
        """Returns the seconds to pause after a query: `factor` times the shorter of it and the one before."""
        shorter_s, self._last_s = min(took_s, self._last_s), took_s
        return factor * shorter_s

    def pause_s(self, took_s: float) -> float:
        """Returns the usual pause after a query that scans dead index entries: twenty times as long, at most 30 s."""
        return min(_LONGEST_S, self.scaled_pause_s(_FACTOR, took_s))
