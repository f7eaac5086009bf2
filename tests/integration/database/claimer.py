"""The pipeline's claimer for one destination with a given number of free slots. Nothing is delivered."""

import random
from collections.abc import Sequence

from relay.database.store.jobs import Store
from relay.model.claim import Capacity, Limit, Range
from relay.model.delivery import Job
from relay.model.destination import Destination
from relay.pipeline.claim import Claimer
from relay.pipeline.flag import IdleFlag


class SlotClaimer:
    """Claims into `jobs` while there are `free` slots."""

    def __init__(self, store: Store, name: str, free: int = 0) -> None:
        self.name = name
        self.free = free
        self.jobs: list[Job] = []
        self.claimer = Claimer(
            store,
            [Destination(name, "http://127.0.0.1/")],
            dispatcher=self,
            on_claimed=self._take,
            wake_loop=lambda _name: None,
            flag=IdleFlag(store, notify=False, hears=lambda: False),
            poll_s=600.0,
            rng=random.Random(1),
        )

    def _take(self, jobs: Sequence[Job], _since_s: float) -> None:
        self.jobs += jobs
        self.free -= len(jobs)

    def capacity(self, _name: str) -> Capacity:
        return Capacity(self.free, self.free)

    def bytes_held(self, _name: str) -> int:
        return 0

    def bytes_left(self) -> int:
        return 1 << 30

    def report_backlog(self, name: str, *, more: bool, retries: bool, limit: Limit | None) -> None:
        pass

    async def fill(self, free: int) -> None:
        """Claims until this many slots are filled."""
        self.free = free
        self.claimer.wake(self.name)
        while self.free:
            await self.claimer.step()

    def next_ranges(self, free: int) -> list[Range]:
        """How it would ask next, once a claim was slow."""
        return self.claimer._schedules[self.name].search.ranges(self.name, Capacity(free, free), 1 << 40, slow=True)
