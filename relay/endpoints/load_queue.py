"""The endpoints that were found with due jobs and are not loaded yet, and which of them to load next. No I/O.

Half of a load is for the endpoints that the walk has found. The other half is for those with a new job: equally for the
ones that have waited longest and for the latest, which then do not wait behind one event for all tenants.
"""

from collections.abc import Mapping
from itertools import islice

#: While so many endpoints wait for their claim, a load follows only after as many turns.
LOAD_BATCH_SIZE = 200
# To load and claim for 200 endpoints stops the event loop for tens of milliseconds. That gains nothing while requests
# already wait for handshakes, and one event for all tenants would do it many times in a row.
_AT_ONCE_IF_CONGESTED = 20
_MOST_WANTED = 2_000


class LoadQueue:
    """The names of the endpoints that wait to be loaded."""

    def __init__(self) -> None:
        # The endpoints with a new job, in the order of their first and of their last report.
        self._by_first: dict[str, None] = {}
        self._by_last: dict[str, None] = {}
        # Those of the walk, with whether a job is overdue.
        self._walked: dict[str, bool] = {}
        self._turns_at_load = 0

    def __len__(self) -> int:
        return len(self._by_first) + len(self._walked)

    @property
    def has_scan_results(self) -> bool:
        """Whether endpoints of the walk's last step are left. Its next step has to wait for them."""
        return bool(self._walked)

    def add_scan_results(self, overdue: Mapping[str, bool]) -> None:
        """Adds the endpoints of a step of the walk, each with whether a job is overdue."""
        self._walked |= overdue

    def add(self, name: str) -> bool:
        """Adds an endpoint with a new job. Returns True if that has displaced others, which the walk has to find."""
        self._by_first[name] = self._by_last[name] = self._by_last.pop(name, None)
        if len(self._by_last) <= _MOST_WANTED:
            return False
        self._remove(list(islice(self._by_last, _MOST_WANTED // 2)))
        return True

    def take(self, *, due: int, candidates_served: int, congested: bool) -> dict[str, bool]:
        """Removes and returns the endpoints to load now, each with whether the walk has found an overdue job.

        `due` endpoints wait for their claim, and all endpoints together have had `turns` so far.
        """
        at_once = _AT_ONCE_IF_CONGESTED if congested else LOAD_BATCH_SIZE
        room = at_once - due
        # Endpoints with backlogs are due again after each turn, so they would never make room.
        if candidates_served - self._turns_at_load >= at_once:
            room = max(room, at_once // 2)
        # Waiting for more room gives larger batches.
        if not 0 < min(len(self), at_once // 2) <= room:
            return {}
        self._turns_at_load = candidates_served
        wanted = min(len(self._by_first), max(room // 2, room - len(self._walked)))
        oldest = self._remove(list(islice(self._by_first, wanted // 2)))
        latest = self._remove(list(islice(reversed(self._by_last), wanted - len(oldest))))
        walked = dict(self._walked.popitem() for _ in range(min(len(self._walked), room - wanted)))
        return dict.fromkeys([*latest, *oldest], False) | walked

    def _remove(self, names: list[str]) -> list[str]:
        for name in names:
            del self._by_first[name], self._by_last[name]
        return names
