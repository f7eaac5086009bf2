"""Renews the leases of all jobs that this replica has claimed, and knows how long each one still lasts."""

import logging
import math
import time
from collections.abc import Callable, Container, Iterable

from relay.engine.leases.store import LeaseStore
from relay.model.delivery import FencingToken, Job
from relay.telemetry import event

_BATCH = 1000


class LeaseKeeper:
    """The leases of this replica, one for each job: a newer claim of a job replaces the older one.

    The replica counts a lease from just before it sent the statement. So the lease ends slightly earlier for the
    replica than for the database. `being_settled` returns the claims of the settle that is under way.

    The monotonic clock stands still while the machine is suspended. So a lease from before `jumped_s` (see `Clock`)
    counts as ended, until a renewal shows that this replica still has it.
    """

    def __init__(
        self,
        store: LeaseStore,
        lease_s: float,
        being_settled: Callable[[], Container[FencingToken]],
        jumped_s: Callable[[], float] = lambda: -math.inf,
    ) -> None:
        self._jumped_s = jumped_s
        self._store = store
        self._being_settled = being_settled
        self._lease_s = lease_s
        # By job id: the claim, and when its lease began or was last renewed.
        self._leases: dict[int, tuple[FencingToken, float]] = {}
        #: Leases that renewals found lost, since the start.
        self.lost_count = 0

    @property
    def count(self) -> int:
        """How many jobs this replica has claimed and not settled."""
        return len(self._leases)

    def add(self, jobs: Iterable[Job], since_s: float) -> None:
        """Adds the leases of jobs claimed by a statement that was sent at `since_s` (monotonic)."""
        for job in jobs:
            self._leases[job.id] = job.token, since_s

    def remove(self, jobs: Iterable[Job]) -> None:
        """Removes the leases of jobs that are settled."""
        for job in jobs:
            if self._has(job.token):
                del self._leases[job.id]

    def remaining_s(self, job: Job) -> float:
        """For how many more seconds this replica has the job's lease; negative if it has none."""
        token, since_s = self._leases.get(job.id, (None, 0.0))
        is_valid = token == job.token and since_s >= self._jumped_s()
        return (since_s + self._lease_s if is_valid else 0.0) - time.monotonic()

    async def step(self) -> float:
        """Renews every lease; returns the seconds until the next renewal."""
        tokens = sorted(token for token, _ in self._leases.values())
        for start in range(0, len(tokens), _BATCH):
            await self._renew(tokens[start : start + _BATCH])
        return self._lease_s / 3

    async def _renew(self, tokens: list[FencingToken]) -> None:
        since_s = time.monotonic()
        renewed, lost = await self._store.renew(tokens)
        # A lease that this replica's own settle has just ended looks lost. That settle reports a real loss.
        being_settled = self._being_settled()
        for token in tokens:
            id_, claims, _ = token
            # The job was settled or claimed again while the statement ran.
            if not self._has(token):
                continue
            if id_ in renewed:
                self._leases[id_] = token, since_s
            elif id_ in lost and token not in being_settled:
                del self._leases[id_]
                self.lost_count += 1
                event(logging.WARNING, "lease_lost", job=id_, claims=claims, noticed_by="renew")

    def _has(self, token: FencingToken) -> bool:
        lease = self._leases.get(token[0])
        return lease is not None and lease[0] == token
