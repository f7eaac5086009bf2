"""Decides how many jobs one of several databases may claim for a destination, and which of them are kept.

A database is *quiet* for a destination until a claim leaves due jobs behind. It then has a *backlog*, and claims in its
turn (`relay.rules.rota`). A quiet database claims at once, even while a backlog fills the slots, and its jobs get every
second slot that becomes free.

No claim keeps capacity from another. So claims that run at the same time may bring more jobs than the slots can start
soon. The queue takes one claim's worth too many, and the rest is released.
"""

import time
from collections.abc import Mapping, Sequence

from relay.model.claim import Capacity, Limit
from relay.model.delivery import Job, Settlement
from relay.model.discard import Discard
from relay.pipeline.backlogs import QUICK_S, Backlogs
from relay.pipeline.junction import Junction, Stages
from relay.pipeline.queue import DestinationQueue
from relay.rules.fair_slots import FairSlots
from relay.rules.rota import Rota

_NOTHING = Capacity(0, 0)


class Inlet:
    """One database's part of a junction. It has the methods of a `Dispatcher` that a database's stages call."""

    def __init__(self, junction: Junction, database: str, stages: Stages) -> None:
        self._junction = junction
        self._dispatcher = junction.dispatcher
        self._database = database
        self._settle = stages.settle
        # For each destination with a claim under way: how many jobs it may bring, and whether they go ahead of others.
        self._claims: dict[str, tuple[int, bool]] = {}
        # The destinations of which that claim brought too many jobs.
        self._overbooked: set[str] = set()
        self._began_s = 0.0
        self._slow = False
        self._stopping = False
        junction.stages[database] = stages

    # Claims

    def capacity(self, name: str) -> Capacity:
        """How many jobs this database may claim for a destination now. If none, it is woken in its turn."""
        if self._stopping:
            return _NOTHING
        now_s, database = time.monotonic(), self._database
        backlogs = self._junction.backlogs(name)
        rota = backlogs.rota_of(database)
        if rota is not None and not rota.has_turn(database):
            if backlogs.queue.wants_claim(now_s):
                backlogs.invite(asking=database)
            if not rota.has_turn(database):
                return _NOTHING
        capacity = self._dispatcher.capacity(name)
        ahead = rota is None and bool(backlogs.queue.waiting)
        if ahead:
            capacity = backlogs.queue.capacity_ahead(now_s, capacity)
        if capacity.jobs:
            self._claims[name], self._began_s = (capacity.jobs, ahead), now_s
            return capacity
        if rota is None:
            self._rota(backlogs).join(database)
        else:
            rota.put_back(database)
        backlogs.publish()
        return capacity

    def accept(self, jobs: Sequence[Job]) -> None:
        """Takes claimed jobs, and releases those that no longer fit. A job that continues a lane always fits."""
        if not jobs:
            return
        now_s, queues = time.monotonic(), self._dispatcher.queues
        claimed = {job.destination for job in jobs if not job.chained}
        room = {
            name: self._claims[name][0] + queues[name].room(now_s)
            for name in claimed
            if name in self._claims and name in queues
        }
        ahead, behind = list[Job](), list[Job]()
        for job in jobs:
            name = job.destination
            if self._stopping:
                self._release(job)
            elif job.chained or name not in room:
                behind.append(job)
            elif room[name] > 0 or job.key in queues[name].open_requests:
                room[name] -= 1
                (ahead if self._claims[name][1] else behind).append(job)
            else:
                self._overbooked.add(name)
                self._release(job)
        self._dispatcher.accept(ahead, ahead=True)
        self._dispatcher.accept(behind)

    def report_backlog(self, name: str, *, more: bool, retries: bool, limit: Limit | None) -> None:
        """Ends this database's claim, and passes its turn on. See `Dispatcher.report_backlog`."""
        now_s, database = time.monotonic(), self._database
        backlogs = self._junction.backlogs(name)
        more = more or name in self._overbooked
        self._overbooked.discard(name)
        self._claims.pop(name, None)
        self._slow = now_s - self._began_s > QUICK_S
        backlogs.leave(database)
        if more and not self._stopping:
            self._rota(backlogs).join(database)
        elif retries and not self._stopping:
            backlogs.retries[database] = None
        self._dispatcher.report_backlog(name, more=more, retries=retries, limit=limit)
        backlogs.publish()
        # Without free payload bytes, the next database could claim nothing either.
        if limit != "payload" and backlogs.queue.wants_claim(now_s):
            backlogs.invite()
        if not retries:
            backlogs.invite_retries()

    def will_wake(self, name: str) -> bool:
        """See `Dispatcher.will_wake`."""
        return self._dispatcher.will_wake(name)

    def bytes_held(self, name: str) -> int:
        """The payload bytes of a destination's jobs from all databases."""
        return self._dispatcher.bytes_held(name)

    def bytes_left(self) -> int:
        """See `Dispatcher.bytes_left`."""
        return self._dispatcher.bytes_left()

    def _rota(self, backlogs: Backlogs) -> Rota:
        return backlogs.slow if self._slow else backlogs.quick

    def _release(self, job: Job) -> None:
        self._settle(Settlement(job, "pending", charged=False))

    # What all databases share

    @property
    def slots(self) -> FairSlots:
        """See `Dispatcher.slots`."""
        return self._dispatcher.slots

    @property
    def queues(self) -> Mapping[str, DestinationQueue]:
        """See `Dispatcher.queues`."""
        return self._dispatcher.queues

    def reconsider(self, name: str) -> None:
        """See `Dispatcher.reconsider`."""
        self._dispatcher.reconsider(name)

    def on_seen(self, job: Job, discard: Discard | None) -> None:
        """See `Dispatcher.on_seen`."""
        self._dispatcher.on_seen(job, discard)

    # The stop

    def stop(self) -> None:
        """Starts no more jobs of this database and releases its waiting ones; its open requests go on."""
        self._stopping = True
        self._junction.leave_lines(self._database)
        self._dispatcher.stop(self._database)

    async def drain(self, timeout_s: float) -> int:
        """See `Dispatcher.drain`."""
        return await self._dispatcher.drain(timeout_s, self._database)

    def cut_off(self) -> None:
        """See `Dispatcher.cut_off`."""
        self._dispatcher.cut_off(self._database)

    def close(self) -> None:
        """Makes the junction forget this database, after `drain`."""
        del self._junction.stages[self._database]
        self._dispatcher.close(self._database)
