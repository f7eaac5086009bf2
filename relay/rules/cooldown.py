"""How long a loop pauses when its queries are slow."""

_FACTOR = 20
_LONGEST_S = 30.0
# Deletion pauses nine times as long as it works, but less if it needs that to stay a tenth faster than the deliveries.
_REST_FACTOR = 9
_PACE = 0.9


def rest_s(took_s: float, covered_s: float) -> float:
    """Returns the seconds to pause after deleting, in `took_s`, the rows that were written in `covered_s` seconds.

    So deletion takes a tenth of the time. It takes more, but at most half, if it would otherwise fall behind.
    """
    return max(took_s, min(_REST_FACTOR * took_s, _PACE * covered_s - took_s))


class Cooldown:
    """Sets the pause after a query that scans dead index entries, which pile up while vacuum is held back.

    One slow query does not count, since any query can be slow once. The pause follows the shorter of the last two.
    """

    def __init__(self) -> None:
        self._last_s = 0.0

    def after(self, took_s: float) -> float:
        """Returns the seconds to pause: twenty times the shorter of the last two queries, at most 30 s."""
        shorter_s, self._last_s = min(took_s, self._last_s), took_s
        return min(_LONGEST_S, _FACTOR * shorter_s)
