"""Reads the later jobs in the lane of a claimed job, before a job with a topic of `latest_only` is sent."""

import math
from collections import deque
from collections.abc import Callable

from relay.discards.store import DiscardStore, LaneRead, LaneReadResult
from relay.model.delivery import Job
from relay.model.destination import Destination
from relay.model.discard import Discard

# One step reads about this many jobs, of at most this many lanes.
_JOBS_PER_BATCH = 2_000
_LANES_PER_BATCH = 200


class Superseder:
    """The loop "supersede". `on_seen` gets each job back, with its discard, or with None if it is to be sent.

    A claimed job stays here until all the versions behind it are discarded, except the newest. So a lane costs one
    request however long it is. Destinations take turns, and so do the lanes of each.
    """

    def __init__(self, discards: DiscardStore, *, on_checked: Callable[[Job, Discard | None], None]) -> None:
        self._discards = discards
        self._on_seen = on_checked
        self._waiting: dict[str, tuple[Destination, deque[LaneRead]]] = {}

    def put(self, job: Job, destination: Destination) -> None:
        """Queues a claimed job for the next step."""
        self._queue(destination, LaneRead(job, job.id + 1))

    def _queue(self, destination: Destination, read: LaneRead) -> None:
        _, reads = self._waiting.get(destination.name, (destination, deque[LaneRead]()))
        reads.append(read)
        self._waiting[destination.name] = destination, reads

    async def step(self) -> float:
        """Reads ahead in some lanes of one destination; returns the seconds until the next step."""
        if not self._waiting:
            return math.inf
        destination, reads = self._waiting.pop(next(iter(self._waiting)))
        batch = [reads.popleft() for _ in range(min(_LANES_PER_BATCH, len(reads)))]
        if reads:
            self._waiting[destination.name] = destination, reads
        # If the read fails, the jobs are sent: an outdated version does less harm than a lane that stands still.
        seen = [LaneReadResult(None, None)] * len(batch)
        try:
            seen = await self._discards.look_ahead(destination, batch, batch_size=_JOBS_PER_BATCH // len(batch))
        finally:
            for (job, _), (discard, from_id) in zip(batch, seen, strict=True):
                if from_id is None:
                    self._on_seen(job, discard)
                else:
                    self._queue(destination, LaneRead(job, from_id))
        return 0.0 if self._waiting else math.inf
