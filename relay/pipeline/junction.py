"""Joins the claims of several databases in one dispatcher, so that a receiver does not notice how many there are.

A database is *quiet* for a destination until a claim leaves due jobs behind. It then has a *backlog*, and claims in its
turn (`relay.rules.rota`). A quiet database claims at once, even while a backlog fills the slots, and its jobs get every
second slot that becomes free.

No claim keeps capacity from another. So claims that run at the same time may bring more jobs than the slots can start
soon. The queue takes one claim's worth too many, and the rest is released.
"""

import asyncio
import random
import time
from collections.abc import Callable, Mapping, Sequence
from typing import NamedTuple

from relay.model.claim import Capacity, Limit
from relay.model.delivery import Job, Settlement
from relay.model.destination import Destination
from relay.model.discard import Discard
from relay.model.served import ServedDestinations
from relay.pipeline.dispatch import Deliver, Dispatcher
from relay.pipeline.payloads import PayloadBudget
from relay.pipeline.queue import DestinationQueue
from relay.pipeline.slots import SharedSlots
from relay.rules.fair_slots import FairSlots
from relay.rules.rota import Rota

# A database whose last claim took longer than this waits in a second line, so that its turns delay no quick one.
_QUICK_S = 0.1
_SLOW_S = 0.5
_NOTHING = Capacity(0, 0)


class Stages(NamedTuple):
    """What the dispatcher needs of one database's other stages; `Dispatcher` describes each."""

    deliver: Deliver
    settle: Callable[[Settlement], None]
    remaining_s: Callable[[Job], float]
    wake: Callable[[str], None]
    look_ahead: Callable[[Job, Destination], None]


class _Backlogs:
    """The databases that have more due jobs for one destination. `wake` asks one of them for a claim."""

    def __init__(self, queue: DestinationQueue, wake: Callable[[str], None]) -> None:
        self.queue = queue
        self.quick, self.slow = Rota(_QUICK_S), Rota(_SLOW_S)
        #: The quiet databases that have more due retries than may start.
        self.retries: dict[str, None] = {}
        self._wake = wake
        self._timer: asyncio.TimerHandle | None = None
        self._timer_s = 0.0

    def rota_of(self, database: str) -> Rota | None:
        return self.quick if database in self.quick else self.slow if database in self.slow else None

    def leave(self, database: str) -> None:
        self.quick.leave(database)
        self.slow.leave(database)
        self.retries.pop(database, None)

    def publish(self) -> None:
        """Makes the queue ask for a claim when a slot is free."""
        self.queue.expect(backlog=bool(self.quick or self.slow), retry_backlog=bool(self.retries))

    def invite(self, asking: str | None = None) -> None:
        """Gives a turn to the first database of each line. One that is `asking` for its turn need not be woken."""
        now_s = time.monotonic()
        for rota in (self.quick, self.slow):
            if (database := rota.next_turn(now_s)) is not None and database != asking:
                self._wake(database)
        lapses_s = [rota.lapses_s for rota in (self.quick, self.slow) if rota]
        if lapses_s and (self._timer is None or min(lapses_s) < self._timer_s):
            self._set_timer(min(lapses_s), now_s)

    def invite_retries(self) -> None:
        """Asks the database whose retries have waited longest for a claim, if one may start."""
        if self.retries and self.queue.has_room_for_retries(time.monotonic()):
            database = next(iter(self.retries))
            del self.retries[database]
            self._wake(database)

    def _set_timer(self, at_s: float, now_s: float) -> None:
        if self._timer is not None:
            self._timer.cancel()
        # The event loop's timers may be a millisecond early.
        self._timer, self._timer_s = asyncio.get_running_loop().call_later(at_s - now_s + 0.002, self._on_lapse), at_s

    def _on_lapse(self) -> None:
        self._timer = None
        if self.queue.wants_claim(time.monotonic()):
            self.invite()
        else:
            self.publish()


class Junction:
    """The dispatcher of the configured destinations for all databases, each of which has an `Inlet`."""

    def __init__(
        self,
        destinations: ServedDestinations,
        *,
        group: asyncio.TaskGroup,
        slots: SharedSlots,
        payloads: PayloadBudget,
        rng: random.Random,
    ) -> None:
        self.stages: dict[str, Stages] = {}
        self._backlogs: dict[str, _Backlogs] = {}
        stages = self.stages
        self.dispatcher = Dispatcher(
            destinations,
            group=group,
            deliver=lambda job, destination: stages[job.database].deliver(job, destination),
            settle=lambda settlement: stages[settlement.job.database].settle(settlement),
            remaining_s=lambda job: stages[job.database].remaining_s(job),
            wake=self._on_capacity,
            look_ahead=lambda job, destination: stages[job.database].look_ahead(job, destination),
            slots=slots,
            payloads=payloads,
            rng=rng,
        )
        destinations.watch(self._on_replaced)

    def backlogs(self, name: str) -> _Backlogs:
        """The databases that wait to claim for a destination."""
        if (found := self._backlogs.get(name)) is None:
            found = _Backlogs(self.dispatcher.queues[name], lambda database: self._wake(database, name))
            self._backlogs[name] = found
        return found

    def leave_lines(self, database: str) -> None:
        """Passes the turns of a database on, since it claims no more."""
        for each in self._backlogs.values():
            had_turn = each.quick.has_turn(database) or each.slow.has_turn(database)
            each.leave(database)
            each.publish()
            if had_turn:
                each.invite()

    def _wake(self, database: str, name: str) -> None:
        if stages := self.stages.get(database):
            stages.wake(name)

    def _on_capacity(self, name: str) -> None:
        if backlogs := self._backlogs.get(name):
            backlogs.invite()
            backlogs.invite_retries()

    def _on_replaced(self, names: Sequence[str]) -> None:
        for name in names:
            if name not in self.dispatcher.queues:
                self._backlogs.pop(name, None)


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
        self._slow = now_s - self._began_s > _QUICK_S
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

    def _rota(self, backlogs: _Backlogs) -> Rota:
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
