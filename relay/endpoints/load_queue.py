"""The queue of endpoints that have due jobs but are not loaded into the cache yet. No I/O.

Half of each batch goes to endpoints found by the background scan, and half to endpoints with a new job. That second
half is split equally between the oldest and the newest entries, so that a new job does not wait behind an event that
fans out to all tenants.
"""

from collections.abc import Mapping
from itertools import islice

#: The maximum number of endpoints loaded per batch. If this many loaded endpoints are already waiting for their jobs to
#: be claimed, no more are loaded until this many claims have run.
LOAD_BATCH_SIZE = 200
# The batch size while requests are queued to open a connection. Loading 200 endpoints and claiming their jobs blocks
# the event loop for tens of milliseconds, and the jobs would only join that queue. An event for all tenants would cause
# many such stalls in a row.
_CONGESTED_BATCH_SIZE = 20
_MAX_QUEUED = 2_000


class LoadQueue:
    """The names of the endpoints that wait to be loaded."""

    def __init__(self) -> None:
        # The endpoints with a new job, in two ordered sets: sorted by their first `add` call, and by their latest.
        self._by_first_added: dict[str, None] = {}
        self._by_last_added: dict[str, None] = {}
        # The endpoints found by the background scan, each mapped to whether it has an overdue job.
        self._scanned: dict[str, bool] = {}
        self._served_at_last_load = 0

    def __len__(self) -> int:
        return len(self._by_first_added) + len(self._scanned)

    @property
    def has_scan_results(self) -> bool:
        """Whether endpoints from the scan's last batch are still queued. The scan pauses until they are loaded."""
        return bool(self._scanned)

    def add_scan_results(self, overdue: Mapping[str, bool]) -> None:
        """Adds one batch of scan results, which maps each endpoint's name to whether it has an overdue job."""
        self._scanned |= overdue

    def add(self, name: str) -> bool:
        """Adds an endpoint with a new job. Returns True if the queue overflowed and dropped entries.

        The caller must then expedite the scan, which finds the dropped endpoints again.
        """
        self._by_first_added[name] = self._by_last_added[name] = self._by_last_added.pop(name, None)
        if len(self._by_last_added) <= _MAX_QUEUED:
            return False
        self._remove(list(islice(self._by_last_added, _MAX_QUEUED // 2)))
        return True

    def take(self, *, due: int, candidates_served: int, congested: bool) -> dict[str, bool]:
        """Removes and returns the endpoints to load now, each mapped to whether the scan found an overdue job.

        `due` is the number of loaded endpoints that are waiting for a claim. `candidates_served` is the running total
        of claims, where a claim for N endpoints counts as N.
        """
        batch_size = _CONGESTED_BATCH_SIZE if congested else LOAD_BATCH_SIZE
        room = batch_size - due
        # Endpoints with a backlog are due again after every claim, and could keep all others from being loaded. So once
        # enough claims have run, make room for half a batch anyway.
        if candidates_served - self._served_at_last_load >= batch_size:
            room = max(room, batch_size // 2)
        # Wait until there is room for half a batch or the whole queue, to avoid many small loads.
        if not 0 < min(len(self), batch_size // 2) <= room:
            return {}
        self._served_at_last_load = candidates_served
        new_job_count = min(len(self._by_first_added), max(room // 2, room - len(self._scanned)))
        oldest = self._remove(list(islice(self._by_first_added, new_job_count // 2)))
        latest = self._remove(list(islice(reversed(self._by_last_added), new_job_count - len(oldest))))
        scanned = dict(self._scanned.popitem() for _ in range(min(len(self._scanned), room - new_job_count)))
        return dict.fromkeys([*latest, *oldest], False) | scanned

    def _remove(self, names: list[str]) -> list[str]:
        for name in names:
            del self._by_first_added[name], self._by_last_added[name]
        return names
