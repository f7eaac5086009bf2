"""Decides how many jobs one database may claim for a destination, and which of them are kept.

A database is *quiet* for a destination until a claim leaves due jobs behind. It then has a *backlog*, and claims in its
turn (`relay.multidb.claim_order`). A quiet database claims at once, even while a backlog fills the slots, and
its jobs get every second slot that becomes free.

No claim keeps capacity from another. So claims that run at the same time may bring more jobs than the slots can start
soon. The destination's queue accepts a surplus of at most one claim's size, and the other jobs are released.

A database that may not claim at all (`DestinationBacklogs.bars`) waits on the destination's waitlist instead
(`relay.multidb.waitlist`).
"""

import math
import time
from collections.abc import Callable, Sequence

from relay.model.claim import Capacity, LimitKind
from relay.model.delivery import Job, Settlement
from relay.multidb.backlogs import FAST_CLAIM_S, DestinationBacklogs
from relay.multidb.claim_order import ClaimOrder
from relay.multidb.scheduler import DatabaseScheduler

_NOTHING = Capacity(0, 0)


class DatabaseDispatcherPort:
    """One database's access to the shared dispatcher, while it is awake. `wake` makes the database claim."""

    def __init__(self, scheduler: DatabaseScheduler, database: str, *, wake: Callable[[str], None]) -> None:
        #: When the database last claimed a job that no destination holds back, on the monotonic clock.
        self.last_progress_s = -math.inf
        self._scheduler = scheduler
        self._dispatcher = scheduler.dispatcher
        self._database = database
        # For each destination with a claim under way: how many jobs it may bring, and whether they go ahead of others.
        self._claims: dict[str, tuple[int, bool]] = {}
        # The destinations for which the claim under way has brought too many jobs.
        self._overbooked: set[str] = set()
        self._began_s = 0.0
        self._slow = False
        self._stopping = False
        scheduler.attach(database, wake)

    def capacity(self, name: str) -> Capacity:
        """How many jobs this database may claim for a destination now. If none, it is woken in its turn."""
        if self._stopping:
            return _NOTHING
        now_s, database = time.monotonic(), self._database
        backlogs = self._scheduler.backlogs(name)
        if backlogs.is_barred(database, now_s):
            self._scheduler.leave_turns(database, backlogs)
            backlogs.waitlist.join(database)
            backlogs.schedule_wake()
            return _NOTHING
        order = backlogs.order_for(database)
        if order is not None and not order.has_turn(database):
            if backlogs.queue.wants_claim(now_s):
                backlogs.grant_turns(requester=database)
            if not order.has_turn(database):
                return _NOTHING
        capacity = backlogs.queue.adjust_probe_capacity(database, self._dispatcher.capacity(name), now_s)
        ahead = order is None and self._shares_dispatcher and bool(backlogs.queue.waiting)
        if ahead:
            capacity = backlogs.queue.capacity_ahead(now_s, capacity)
        if capacity.jobs:
            self._claims[name], self._began_s = (capacity.jobs, ahead), now_s
            return capacity
        if order is None:
            self._order(backlogs).join(database)
        else:
            order.put_back(database)
        backlogs.publish()
        return capacity

    def accept(self, jobs: Sequence[Job]) -> None:
        """Takes claimed jobs, and releases those that no longer fit. A job that continues a lane always fits."""
        if not jobs:
            return
        now_s, queues = time.monotonic(), self._dispatcher.queues
        if self._shares_dispatcher:
            self._accept_what_fits(jobs, now_s)
        else:
            self._dispatcher.accept(jobs)
        for name, retry in {(job.destination, job.is_retry) for job in jobs}:
            if name in queues and not queues[name].would_block(now_s, retry=retry):
                self.last_progress_s = now_s

    def _accept_what_fits(self, jobs: Sequence[Job], now_s: float) -> None:
        queues = self._dispatcher.queues

        def bars(name: str) -> bool:
            return self._scheduler.backlogs(name).is_barred(self._database, now_s)

        claimed = {job.destination for job in jobs if not job.chained}
        room = {
            name: 0 if bars(name) else self._claims[name][0] + queues[name].free_capacity(now_s)
            for name in claimed
            if name in self._claims and name in queues
        }
        ahead, behind = list[Job](), list[Job]()
        for job in jobs:
            name = job.destination
            if job.chained or name not in room:
                behind.append(job)
            elif room[name] > 0 or job.key in queues[name].open_requests:
                room[name] -= 1
                (ahead if self._claims[name][1] else behind).append(job)
            else:
                self._overbooked.add(name)
                self._dispatcher.sources[self._database].settle(Settlement(job, "pending", counts_as_attempt=False))
        self._dispatcher.accept(ahead, prioritize=True)
        self._dispatcher.accept(behind)

    def report_backlog(self, name: str, *, has_more: bool, has_retries: bool, limit: LimitKind | None) -> None:
        """Ends this database's claim, and passes its turn on. See `Dispatcher.report_backlog`."""
        now_s, database = time.monotonic(), self._database
        backlogs = self._scheduler.backlogs(name)
        has_more = has_more or name in self._overbooked
        self._overbooked.discard(name)
        self._claims.pop(name, None)
        self._slow = now_s - self._began_s > FAST_CLAIM_S
        backlogs.leave(database)
        if has_more and not self._stopping:
            self._order(backlogs).join(database)
        elif has_retries and not self._stopping:
            backlogs.retries[database] = None
        self._dispatcher.report_backlog(name, has_more=has_more, has_retries=has_retries, limit=limit)
        backlogs.publish()
        # Without free payload bytes, the next database could claim nothing either. While the fleet is at its limit,
        # only a slot that has become free meanwhile is worth another claim.
        queue = backlogs.queue
        in_vain = queue.destination.max_in_flight_total is not None and queue.flow.last_progress_s < self._began_s
        if limit != "payload" and not in_vain and queue.wants_claim(now_s):
            backlogs.grant_turns()
        if not has_retries:
            backlogs.grant_retry_turn()
        if database in backlogs.waitlist.databases:
            backlogs.waitlist.leave(database)
            backlogs.wake_waitlisted()

    def will_wake(self, name: str) -> bool:
        """Whether the database need not poll for this destination; see `Dispatcher.will_wake`.

        A database on the waitlist has to poll, since a visit may remove it from that list.
        """
        return self._database not in self._scheduler.backlogs(name).waitlist.databases and self._dispatcher.will_wake(
            name
        )

    def bytes_in_use(self, name: str) -> int:
        """The payload bytes of a destination's jobs from all databases."""
        return self._dispatcher.bytes_in_use(name)

    def bytes_available(self) -> int:
        """The payload bytes that may still be claimed for all destinations together."""
        return self._dispatcher.bytes_available()

    def stop(self) -> None:
        """Starts no more jobs of this database and releases its waiting ones; its open requests go on."""
        self._stopping = True
        self._scheduler.stop(self._database)

    @property
    def _shares_dispatcher(self) -> bool:
        """Whether the claims of another database may overlap with this one's."""
        return len(self._dispatcher.sources) > 1

    def _order(self, backlogs: DestinationBacklogs) -> ClaimOrder:
        return backlogs.slow if self._slow else backlogs.fast
