"""Starts claimed jobs as their destinations have free slots, and says how many more to claim."""

import asyncio
import random
import time
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import replace

from relay.config.cross_checks import LEASE_MARGIN_S
from relay.model.claim import Capacity, Limit
from relay.model.delivery import AttemptResult, Job, Settlement
from relay.model.destination import Destination
from relay.model.discard import Discard
from relay.model.served import ServedDestinations
from relay.pipeline.queue import DestinationQueue
from relay.pipeline.slots import SharedSlots
from relay.rules.discard import expiry, may_be_superseded, rejection
from relay.rules.fair_slots import FairSlots
from relay.rules.tenant_slots import TenantSlots

# A lane keeps its slot for this many more jobs in a row. Then its next job waits behind the others of the destination.
CHAIN_LIMIT = 8

Deliver = Callable[[Job, Destination], Awaitable[AttemptResult]]


class Dispatcher:
    """Runs deliveries concurrently, as far as each destination's flow control and the `connection_budget` allow.

    `group` owns the tasks. `deliver` makes one attempt, `settle` takes its outcome, `remaining_s` returns how long a
    job's lease still lasts, and `wake` asks for a claim for a destination that has free capacity again.
    `look_ahead` takes a job that a later one may supersede, and returns it through `on_seen`. A dispatcher for
    endpoints has a `tenant_limit`.
    """

    def __init__(
        self,
        destinations: ServedDestinations,
        *,
        group: asyncio.TaskGroup,
        deliver: Deliver,
        settle: Callable[[Settlement], None],
        remaining_s: Callable[[Job], float],
        wake: Callable[[str], None],
        look_ahead: Callable[[Job, Destination], None],
        payload_budget_bytes: int,
        connection_budget: int,
        rng: random.Random,
        tenant_limit: int | None = None,
    ) -> None:
        self._destinations = destinations
        self._queues = {name: DestinationQueue(each) for name, each in destinations.items()}
        # The queues of removed destinations that have open requests. If one is added again, these still use up slots.
        self._removed: dict[str, DestinationQueue] = {}
        self._deliver = deliver
        self._settle = settle
        self._remaining_s = remaining_s
        self._wake = wake
        self._look_ahead = look_ahead
        self._payload_budget_bytes = payload_budget_bytes
        rule = FairSlots(connection_budget) if tenant_limit is None else TenantSlots(connection_budget, tenant_limit)
        self._slots = SharedSlots(rule, on_admitted=self.reconsider)
        self._rng = rng
        self._group = group
        self._tasks: set[asyncio.Task[None]] = set()
        self._bytes_held = 0
        self._stopping = False
        destinations.watch(self._on_replaced)

    def _on_replaced(self, names: Sequence[str]) -> None:
        """Brings the queues of these destinations up to date.

        Jobs that wait for a removed destination are released; its open requests finish as they began.
        """
        # The dictionary is replaced and not changed, because another thread may be reading the old one.
        queues = dict(self._queues)
        for name in names:
            destination = self._destinations.get(name)
            if destination is None:
                self._removed[name] = queues.pop(name)
                continue
            queues[name] = queue = queues.get(name) or self._removed.pop(name, None) or DestinationQueue(destination)
            if queue.destination is not destination:
                queue.configure(destination)
            if destination.tenancy is not None:
                self._slots.rule.presume(queue.account, destination.tenancy.failures)
        self._queues = queues
        self._slots.forget([self._removed[name] for name in names if name not in queues])
        for name in names:
            if name in queues:
                queues[name].cancel_timer()
                self._start(queues[name])
            else:
                removed = self._removed[name] if self._removed[name].open_requests else self._removed.pop(name)
                removed.cancel_timer()
                self._release_waiting(removed)

    def capacity(self, name: str) -> Capacity:
        """How many jobs may be claimed for a destination now. If any, their slots are kept until `report_backlog`."""
        if self._stopping:
            return Capacity(0, 0)
        queue = self._queues[name]
        capacity = self._slots.reserve(queue, time.monotonic())
        if queue.waiting and queue.spare_slots:
            self._start(queue)
        if not capacity.jobs:
            self._slots.end_claim(queue)
        return capacity

    def will_wake(self, name: str) -> bool:
        """Whether a destination without capacity gets none until `wake` is called for it, which is sure to happen."""
        queue = self._queues[name]
        if queue.account.waits or (queue.has_timer and queue.flow.wait_s(time.monotonic()) > 0):
            return True
        # In a crowd, it gets no slot beside that of its open request.
        return queue.short_of_slots and queue.flow.in_flight > 0 and queue.account.fails and self._slots.rule.crowded

    @property
    def slots(self) -> FairSlots:
        """The slots of the connection budget. Other threads may read their counts."""
        return self._slots.rule

    @property
    def queues(self) -> Mapping[str, DestinationQueue]:
        """The queue of each destination that this replica serves. Other threads may read it."""
        return self._queues

    def reconsider(self, name: str) -> None:
        """Starts, claims or releases jobs of a destination, since its flow control or its slots have changed."""
        self._queues[name].cancel_timer()
        self._on_timer(self._queues[name])

    def bytes_held(self, name: str) -> int:
        """The payload bytes of a destination's jobs that wait or are in flight."""
        return self._queues[name].bytes_held

    def bytes_left(self) -> int:
        """The payload bytes that may still be claimed for all destinations together."""
        return self._payload_budget_bytes - self._bytes_held

    def report_backlog(self, name: str, *, more: bool, retries: bool, limit: Limit | None) -> None:
        """Records what the last claim left in the database, so that a free slot can ask for another claim.

        `more` says that the claim used up its capacity, so more jobs may be due. `retries` says the same of its
        capacity for retries. If the claim could not fill the free slots, `limit` names the limit that stopped it.
        The jobs of that claim must have been accepted, since the slots that were kept for them are given back.
        """
        queue = self._queues[name]
        queue.backlog, queue.retry_backlog, queue.limit = more, retries, limit
        self._slots.end_claim(queue)

    def accept(self, jobs: Sequence[Job]) -> None:
        """Takes claimed jobs; each one starts, waits briefly for a slot, is discarded by a rule, or is released.

        A job may be claimed again while its request is open: its lease expired, or a crash of the database lost the
        first claim. It is not sent a second time beside that request. It keeps its new lease until the request ends.
        """
        changed = set()
        for job in jobs:
            current = self._queues.get(job.destination)
            queue = current or self._removed.get(job.destination)
            if queue is not None and job.key in queue.open_requests:
                if (older := queue.open_requests[job.key]) is not None:
                    self._count_bytes(queue, -len(older.body))
                self._count_bytes(queue, len(job.body))
                queue.open_requests[job.key] = job
            elif current is None:
                # The destination was removed while the claim was under way.
                self._settle(Settlement(job, "pending", charged=False))
            else:
                self._count_bytes(current, len(job.body))
                self._admit(current, job)
                changed.add(job.destination)
        for name in changed:
            self._start(self._queues[name])

    def _admit(self, queue: DestinationQueue, job: Job) -> None:
        """Queues a claimed job, unless a rule discards it or may do so."""
        destination = queue.destination
        if destination.filter is None and not destination.latest_only:
            queue.put(job)
        elif discard := expiry(job, destination, time.monotonic()) or rejection(job, destination):
            self._discard(queue, job, discard)
        elif may_be_superseded(job, destination) and not self._must_not_wait(queue, job):
            queue.undecided[job.token] = job
            self._look_ahead(job, destination)
        else:
            queue.put(job)

    def _must_not_wait(self, queue: DestinationQueue, job: Job) -> bool:
        """Whether a job is sent without a look for newer versions, because otherwise none might ever be.

        Only a superseded job chains beyond the limit, so its producer is faster than these looks. And a destination
        that fails would lose its slot to those in line during each look, and so never get to its probe.
        """
        return job.chained > CHAIN_LIMIT or (queue.account.fails and self._slots.rule.waiting > 0)

    def on_seen(self, job: Job, discard: Discard | None) -> None:
        """Takes back a job from `look_ahead`, to discard or to send it. Ignores one that was released meanwhile."""
        queue = self._queues.get(job.destination)
        if queue is None or queue.undecided.pop(job.token, None) is None:
            return
        if discard is None:
            queue.put(job)
            self._start(queue)
        else:
            self._discard(queue, job, discard)

    def stop(self) -> None:
        """Starts no more jobs and releases the waiting ones; open requests go on."""
        self._stopping = True
        for queue in self._queues.values():
            queue.cancel_timer()
            self._release_waiting(queue)

    async def drain(self, timeout_s: float) -> int:
        """Waits up to `timeout_s` seconds for open requests, then cuts off the rest; returns how many.

        Their jobs are released: the attempt is not charged.
        """
        late: set[asyncio.Task[None]] = set()
        if self._tasks:
            _, late = await asyncio.wait(self._tasks, timeout=timeout_s)
        for task in late:
            task.cancel()
        if late:
            await asyncio.wait(late)
        return len(late)

    def cut_off(self) -> None:
        """Cuts off all open requests at once and releases their jobs."""
        # A task that is cancelled before its first step would not release its job. So the tasks are cancelled in the
        # next turn of the event loop, when all of them have begun.
        asyncio.get_running_loop().call_soon(self._cancel_tasks)

    def _cancel_tasks(self) -> None:
        for task in self._tasks:
            task.cancel()

    def _start(self, queue: DestinationQueue) -> None:
        """Starts as many waiting jobs as there are free slots."""
        now_s = time.monotonic()
        while (job := self._next(queue, now_s)) is not None:
            task = self._group.create_task(self._work(queue, job), name=f"deliver {queue.destination.name}")
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)
        # A destination that fails may wait in line for minutes.
        stuck = queue.account.waits and queue.account.fails
        if queue.waiting and (self._stopping or stuck or queue.flow.gives_up(now_s)):
            self._release_waiting(queue)
        if not self._stopping and self._serves(queue):
            queue.set_timer(now_s, self._on_timer)

    def _next(self, queue: DestinationQueue, now_s: float) -> Job | None:
        """Takes a slot for the next waiting job and returns the job, or None if none can start."""
        while not self._stopping and (job := queue.pop_startable(now_s)) is not None:
            if discard := expiry(job, queue.destination, now_s):
                self._discard(queue, job, discard)
            # The lease has to cover the attempt and its settle. The configuration is checked for the same margin.
            elif self._remaining_s(job) < queue.destination.deadline_s + LEASE_MARGIN_S:
                self._release(queue, job)
            elif self._slots.take_one(queue, now_s):
                queue.start(job, now_s)
                return job
            else:
                queue.put_back(job)
                break
        return None

    async def _work(self, queue: DestinationQueue, job: Job | None) -> None:
        """Delivers a job, and then others while any can start. A task for each job would cost a tenth more CPU time."""
        while job is not None:
            try:
                result = await self._deliver(job, queue.destination)
            except asyncio.CancelledError:
                if (newest := queue.cut_off(job)) is not None:
                    self._count_bytes(queue, -len(job.body))
                self._release(queue, newest or job)
                self._slots.finish(queue, "neutral", time.monotonic())
                raise
            now_s = time.monotonic()
            self._finish(queue, job, result, now_s)
            del result  # it would keep the payload in memory during the next request
            while (job := queue.pop_surplus(now_s)) is not None:
                self._release(queue, job)
            job = self._next(queue, now_s)
            if not queue.flow.is_full:
                self._start(queue)
            if queue.ask_for_claim(now_s):
                self._wake(queue.destination.name)

    def _finish(self, queue: DestinationQueue, job: Job, result: AttemptResult, now_s: float) -> None:
        """Frees the slot of an attempt, and settles its job."""
        queue.finish(job, result, now_s, self._rng.random())
        self._slots.finish(queue, result.signal, now_s, result.settlement.duration_s or 0.0)
        self._count_bytes(queue, -len(job.body))
        settlement = result.settlement
        if (newest := queue.open_requests.pop(job.key)) is not None:
            settlement = self._settle_newest(queue, newest, settlement)
        if not queue.open_requests and self._removed.get(job.destination) is queue:
            self._slots.forget([self._removed.pop(job.destination)])
        self._settle(settlement.with_chain() if self._may_chain(queue, settlement, now_s) else settlement)

    def _settle_newest(self, queue: DestinationQueue, newest: Job, settlement: Settlement) -> Settlement:
        """Returns the settlement of a request whose job was claimed again while it was open."""
        if settlement.status == "done":
            self._count_bytes(queue, -len(newest.body))
            return replace(settlement, job=newest)
        # The failure belongs to the older claim. The newest one makes an attempt of its own, if it still may.
        if self._serves(queue):
            queue.put(newest)
        else:
            self._release(queue, newest)
        return settlement

    def _serves(self, queue: DestinationQueue) -> bool:
        return self._queues.get(queue.destination.name) is queue

    def _may_chain(self, queue: DestinationQueue, settlement: Settlement, now_s: float) -> bool:
        """Whether the lane's next job may take over the slot in the settle's transaction."""
        if settlement.job.entity_key is None or settlement.status == "pending" or settlement.holds_lane:
            return False
        if queue.destination.max_in_flight_total is not None and self._remaining_s(settlement.job) <= 0:
            return False  # the job may be running elsewhere, so the next one would not replace it
        # A superseded job has not used its lane's turn, and passes it on.
        superseded = settlement.discard is not None and settlement.discard.reason == "superseded"
        free = queue.has_spare_slot(now_s) and self._slots.has_one(queue, now_s)
        turn = superseded or (free and settlement.job.chained < CHAIN_LIMIT)
        return turn and self._serves(queue) and not self._stopping

    def _discard(self, queue: DestinationQueue, job: Job, discard: Discard) -> None:
        """Settles a job that a rule discards. It has taken no slot, so flow control learns nothing of it."""
        now_s = time.monotonic()
        self._count_bytes(queue, -len(job.body))
        settlement = Settlement(job, "discarded", charged=False, discard=discard)
        self._settle(settlement.with_chain() if self._may_chain(queue, settlement, now_s) else settlement)
        if discard.reason != "superseded":
            self._wake(queue.destination.name)

    def _release_waiting(self, queue: DestinationQueue) -> None:
        while queue.waiting:
            self._release(queue, queue.pop())
        while queue.undecided:
            self._release(queue, queue.undecided.popitem()[1])

    def _release(self, queue: DestinationQueue, job: Job) -> None:
        self._count_bytes(queue, -len(job.body))
        self._settle(Settlement(job, "pending", charged=False))

    def _count_bytes(self, queue: DestinationQueue, change: int) -> None:
        queue.bytes_held += change
        self._bytes_held += change

    def _on_timer(self, queue: DestinationQueue) -> None:
        self._start(queue)
        self._wake(queue.destination.name)
