"""Carries out the plans for early tries, between the claims of due jobs."""

import math
import time
from collections import defaultdict
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Any

from relay.engine.claim.policy import LARGEST_PAYLOAD, share
from relay.engine.dispatch.dispatcher import Dispatcher
from relay.engine.early.plan import Plan, Position, for_timed_try
from relay.engine.early.store import EarlyStore
from relay.model.delivery import Job, Settlement
from relay.model.destination import Destination

# A destination counts as delivering for this long after a delivery.
_DELIVERS_S = 30.0
# While flow control allows no early try, it is asked again within these bounds. That takes no statement.
_SOONEST_S, _LATEST_S = 0.05, 5.0
# A timed try names this many jobs, since one may wait behind an earlier job of its lane that was committed late.
_TIMED_CHOICE = 16
# A database stays awake for the early tries that follow within this time.
_BUSY_S = 2.0
_FORGET_EVERY_S = 600.0


@dataclass(slots=True)
class Memory:
    """What a process knows of its destinations. It outlasts the engine of a database that falls asleep."""

    #: For each source and claim loop, the plans by destination. A destination has none until one of its jobs fails.
    plans: defaultdict[tuple[str, str], dict[str, Plan]] = field(default_factory=lambda: defaultdict(dict))
    #: When each destination last delivered a job of any source.
    delivered_s: dict[str, float] = field(default_factory=dict)
    #: The destinations that have had a timed try in this run with `--until-idle`.
    timed: set[str] = field(default_factory=set)
    forgotten_s: float = field(default_factory=time.monotonic)

    def delivers(self, name: str) -> bool:
        """Whether a destination has delivered a job lately."""
        return time.monotonic() - self.delivered_s.get(name, -math.inf) <= _DELIVERS_S

    def forget_old_deliveries(self) -> None:
        """Keeps `delivered_s` small, although endpoints come and go."""
        self.delivered_s = {name: at_s for name, at_s in self.delivered_s.items() if self.delivers(name)}
        self.forgotten_s = time.monotonic()


class EarlyTries:
    """The early tries of one destination group at one source. `step` belongs to the group's claim loop.

    `wake` wakes that loop, and `on_claimed` gets the jobs of each claim and when it was sent. Only a group whose polls
    call `on_polled` gets timed tries; endpoints have their probes instead.
    """

    def __init__(
        self,
        store: EarlyStore,
        dispatcher: Dispatcher[Any],
        memory: Memory,
        *,
        plans: dict[str, Plan],
        wake: Callable[[], None],
        on_claimed: Callable[[Sequence[Job], float], None],
    ) -> None:
        #: Whether the source sleeps when it has no work, and whether the replica runs with `--until-idle`.
        self.sleeps = self.until_idle = False
        self._store = store
        self._dispatcher = dispatcher
        self._memory = memory
        self._plans = plans
        self._wake = wake
        self._on_claimed = on_claimed
        # The destinations that have retries, as of the last poll or failure; None in a group without polls.
        self._retrying: set[str] | None = None
        # When `step` has to look at each plan, and the earliest of those times.
        self._due_s: dict[str, float] = {}
        self._next_s = math.inf
        # The destinations that have had a timed try since the source last had other work.
        self._timed: set[str] = set()
        # When a destination was last served; infinite during that.
        self._served_s = -math.inf
        self._forgotten_s = time.monotonic()

    # What the plans learn

    def on_polled(self, retrying: set[str]) -> None:
        """Records which destinations have retries."""
        now_s, is_first = time.monotonic(), self._retrying is None
        appeared, self._retrying = retrying - (self._retrying or set()), retrying
        for name in appeared:
            if name not in self._plans:
                self._plans[name] = Plan(now_s, inherited=is_first)
            # A database that wakes has the same retries as before, so they show no new failure.
            if not is_first:
                self._plans[name].on_retries_appeared(now_s)
            self._schedule(name)

    def on_settled(self, batch: Sequence[Settlement]) -> None:
        """Records written outcomes of the group's destinations."""
        now_s, plans, memory = time.monotonic(), self._plans, self._memory
        for each in batch:
            job, name = each.job, each.job.destination
            if each.status == "done":
                memory.delivered_s[name] = now_s
            if self._timed and not job.early:
                self._timed = set()
            if name in plans or each.failure or job.is_retry or (each.health and self._has_failed(each)):
                self._record(each, now_s)
        if now_s - memory.forgotten_s > _FORGET_EVERY_S:
            memory.forget_old_deliveries()
        if now_s - self._forgotten_s > _FORGET_EVERY_S:
            self._forget_unserved(now_s)

    def _has_failed(self, settlement: Settlement) -> bool:
        """Whether the row of an endpoint had failures when it was loaded."""
        queue = self._dispatcher.queues.get(settlement.job.destination)
        reopens = settlement.health is not None and settlement.health.reopens
        return reopens or (queue is not None and queue.destination.tenancy.failures > 0)

    def _record(self, settlement: Settlement, now_s: float) -> None:
        name, health = settlement.job.destination, settlement.health
        if (plan := self._plans.get(name)) is None:
            plan = self._plans[name] = Plan(now_s, inherited=health is not None and self._has_failed(settlement))
        if settlement.status == "done":
            if not plan.on_delivered(now_s, settlement.job, ends_probing=health is not None and health.reopens):
                return
        else:
            queue = self._dispatcher.queues.get(name)
            plan.on_undelivered(now_s, settlement, is_open=queue is not None and queue.flow.state(now_s) == "open")
            if self._retrying is not None and settlement.status == "pending" and settlement.failure:
                self._retrying.add(name)
        self._schedule(name)

    def _forget_unserved(self, now_s: float) -> None:
        """Drops the plans of destinations that were removed, and of endpoints that have left the cache."""
        self._forgotten_s = now_s
        for name in self._plans.keys() - self._dispatcher.queues.keys():
            del self._plans[name]
            self._due_s.pop(name, None)

    # When to look at a plan

    def _schedule(self, name: str, *, not_before_s: float = -math.inf) -> None:
        plan = self._plans.get(name)
        due_s = math.inf if plan is None else max(not_before_s, min(plan.credit_s, self._timed_s(name, plan)))
        if due_s == math.inf:
            self._due_s.pop(name, None)
            return
        self._due_s[name] = due_s
        if due_s < self._next_s:
            self._next_s = due_s
            self._wake()

    def _timed_s(self, name: str, plan: Plan) -> float:
        """When the next timed try is due. A run with `--until-idle` makes only one."""
        if self._retrying is None or name not in self._retrying:
            return math.inf
        return math.inf if self.until_idle and name in self._memory.timed else plan.timed_s

    @property
    def is_busy(self) -> bool:
        """Whether early tries are being claimed, or follow each other closely. The database then stays awake."""
        now_s = time.monotonic()
        if now_s - self._served_s > _BUSY_S:
            return False
        return self._served_s > now_s or any(self._plans[name].credit_s <= now_s + _BUSY_S for name in self._due_s)

    # The tries

    async def step(self) -> float:
        """Serves at most one destination, so that due jobs are claimed in between. Returns the seconds to the next."""
        now_s = time.monotonic()
        if now_s < self._next_s:
            return self._next_s - now_s
        for name in [name for name, due_s in self._due_s.items() if due_s <= now_s]:
            del self._due_s[name]
            if room := self._room(name, now_s):
                await self._serve(self._dispatcher.queues[name].destination, room, now_s)
                return 0.0
        self._next_s = max(now_s + _SOONEST_S, min(self._due_s.values(), default=math.inf))
        return self._next_s - now_s

    def _room(self, name: str, now_s: float) -> int:
        """Returns how many early tries may start now. If none may, it plans when to ask again."""
        queue, plan = self._dispatcher.queues.get(name), self._plans[name]
        if queue is None:
            return 0  # the next outcome of an endpoint brings it back
        has_none = self._retrying is not None and name not in self._retrying and not plan.has_candidates
        if has_none or not queue.destination.retry.early:
            plan.end()
            return 0
        if self.sleeps and name in self._timed and plan.timed_s <= now_s:
            plan.postpone_timed_try(now_s)  # timed tries alone must not keep a database awake
        if min(plan.credit_s, self._timed_s(name, plan)) > now_s:
            self._schedule(name)
            return 0
        payloads = share(self._dispatcher, name, destinations=1) // LARGEST_PAYLOAD
        if (room := min(self._dispatcher.room_for_retries(name), payloads)) <= 0:
            self._due_s[name] = now_s + min(max(queue.flow.wait_s(now_s), _SOONEST_S), _LATEST_S)
        return max(0, room)

    async def _serve(self, destination: Destination, room: int, now_s: float) -> None:
        plan, pause_s = self._plans[destination.name], _LATEST_S
        self._served_s = math.inf
        try:
            if plan.credit_s <= now_s:
                pause_s = await self._spend_credit(destination, plan, room)
            else:
                await self._make_timed_try(destination, plan)
                pause_s = 0.0
        finally:
            self._served_s = time.monotonic()
            self._schedule(destination.name, not_before_s=self._served_s + pause_s)

    async def _spend_credit(self, destination: Destination, plan: Plan, room: int) -> float:
        """Claims the next jobs of a pass, or else reads a page of them. Returns the seconds to pause."""
        sent_s = time.monotonic()
        if not (taken := plan.take(sent_s, room)):
            plan.on_page(await self._store.page(destination, plan.begin_page(sent_s)))
            return 0.0
        jobs, is_limited = await self._store.claim(destination, taken, jobs=len(taken))
        plan.spend(len(jobs))
        self._on_claimed(jobs, sent_s)
        if not is_limited:
            return 0.0
        started = {job.id for job in jobs}
        plan.put_back(each for each in taken if each.id not in started)
        return _SOONEST_S

    async def _make_timed_try(self, destination: Destination, plan: Plan) -> None:
        page = await self._store.page(destination, Position())
        sent_s, name = time.monotonic(), destination.name
        # Meanwhile the destination may have delivered a job, or another database may have had the run's timed try.
        if self._timed_s(name, plan) > sent_s:
            return
        plan.postpone_timed_try(sent_s)
        if choice := for_timed_try(page.candidates, sent_s)[:_TIMED_CHOICE]:
            self._timed.add(name)
            if self.until_idle:
                self._memory.timed.add(name)
            jobs, _ = await self._store.claim(destination, choice, jobs=1)
            self._on_claimed(jobs, sent_s)
