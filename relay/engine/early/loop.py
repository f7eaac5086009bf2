"""Carries out the plans for early tries, between the claims of due jobs."""

import math
import time
from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from relay.engine.claim.policy import LARGEST_PAYLOAD, share
from relay.engine.dispatch.dispatcher import Dispatcher
from relay.engine.dispatch.queue import DestinationQueue
from relay.engine.early.plan import Plan
from relay.engine.early.recent import LATELY_S, Recent
from relay.engine.early.store import EarlyStore
from relay.model.delivery import NO_OTHERS, Job, Others, Settlement
from relay.model.destination import RetryPolicy

# While flow control allows no early try, it is asked again within these bounds. That takes no statement.
_SOONEST_S, _SOONEST_TIMED_S, _LATEST_S = 0.05, 2.0, 5.0
# A database stays awake for the early tries that follow within this time.
_BUSY_S = 2.0
# Two statements convert the same time of the database slightly differently.
_SAME_TIME_S = 0.5
_FORGET_EVERY_S = 600.0


@dataclass(slots=True)
class Memory:
    """What a process knows of its destinations. It outlasts the engine of a database that falls asleep."""

    #: For each source and claim loop, the plans by destination. A destination has none until one of its jobs fails.
    plans: defaultdict[tuple[str, str], dict[str, Plan]] = field(default_factory=lambda: defaultdict(dict))
    #: When each destination was last sent a job that it took, of any source.
    delivered_s: dict[str, float] = field(default_factory=dict)
    #: For each source, when an operator last resumed each destination, as far as heartbeats have shown.
    resumed_s: defaultdict[str, dict[str, float]] = field(default_factory=lambda: defaultdict(dict))
    #: The outcomes of each destination that has a plan.
    recent: defaultdict[str, Recent] = field(default_factory=lambda: defaultdict(Recent))
    #: The destinations that have had a timed try in this run with `--until-idle`.
    timed: set[str] = field(default_factory=set)
    forgotten_s: float = field(default_factory=time.monotonic)

    def others(self, claim_loop: str, job: Job) -> Others:
        """Returns what the other jobs of a job's destination have got."""
        name = job.destination
        if (plan := self.plans[job.source, claim_loop].get(name)) is None:
            return NO_OTHERS
        any_s = self.delivered_s.get(name, -math.inf)
        return self.recent[name].others(job, time.monotonic(), delivered_s=plan.delivered_s, any_delivered_s=any_s)

    def new_resumes(self, source: str, ages_s: Mapping[str, float], asked_s: float) -> dict[str, float]:
        """Returns the times of the resumes that no heartbeat has shown, given their ages as of `asked_s`."""
        known_s = self.resumed_s[source]
        found = ((name, asked_s - age_s) for name, age_s in ages_s.items())
        return {name: at_s for name, at_s in found if at_s > known_s.get(name, -math.inf) + _SAME_TIME_S}

    def forget_old(self, now_s: float) -> None:
        """Keeps the memory small, although endpoints come and go."""
        for name in set(self.recent).difference(*self.plans.values()):
            del self.recent[name]
        self.delivered_s = {
            name: at_s for name, at_s in self.delivered_s.items() if name in self.recent or now_s - at_s <= LATELY_S
        }
        self.forgotten_s = now_s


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
        source: str,
        claim_loop: str,
        wake: Callable[[], None],
        on_claimed: Callable[[Sequence[Job], float], None],
    ) -> None:
        #: Whether the source sleeps when it has no work, and whether the replica runs with `--until-idle`.
        self.sleeps = self.until_idle = False
        self._store = store
        self._dispatcher = dispatcher
        self._memory = memory
        self._source = source
        self._plans = memory.plans[source, claim_loop]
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
                self._plans[name].resumed_s = self._memory.resumed_s[self._source].get(name)
            # A database that wakes has the same retries as before, so they show no new failure.
            if not is_first:
                self._plans[name].on_retries_appeared(now_s)
            self._schedule(name)

    def on_resumed(self, ages_s: Mapping[str, float]) -> None:
        """Records how long ago an operator last asked each destination to send now."""
        for name, at_s in self._memory.new_resumes(self._source, ages_s, time.monotonic()).items():
            self._memory.resumed_s[self._source][name] = at_s
            if name in self._plans:
                self._plans[name].resumed_s = at_s
                self._schedule(name)

    def on_settled(self, batch: Sequence[Settlement]) -> None:
        """Records written outcomes of the group's destinations."""
        now_s, plans, memory = time.monotonic(), self._plans, self._memory
        for each in batch:
            job, name = each.job, each.job.destination
            if each.status == "done":
                memory.delivered_s[name] = now_s - (each.duration_s or 0.0)
            if self._timed and not job.early:
                self._timed = set()
            if name in plans or each.failure or job.is_retry or (each.health and self._has_failed(each)):
                self._record(each, now_s)
        if now_s - memory.forgotten_s > _FORGET_EVERY_S:
            memory.forget_old(now_s)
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
        job, queue = settlement.job, self._dispatcher.queues.get(name)
        if settlement.failure or job.is_retry:
            self._memory.recent[name].record(settlement, now_s)
        if settlement.status == "done":
            retry = queue.destination.retry if queue else RetryPolicy()
            took_s, reopens = settlement.duration_s or 0.0, health is not None and health.reopens
            if not plan.on_delivered(now_s, job, retry, took_s=took_s, ends_probing=reopens):
                return
        else:
            plan.on_undelivered(now_s, settlement, wait_s=queue.flow.wait_s(now_s) if queue else 0.0)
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
        if plan.resumed_s is not None:
            return plan.resumed_s
        return math.inf if self.until_idle and name in self._memory.timed else plan.timed_s

    @property
    def is_busy(self) -> bool:
        """Whether early tries are being claimed, or follow each other closely. The database then stays awake."""
        now_s = time.monotonic()
        if any(due_s == self._plans[name].resumed_s for name, due_s in self._due_s.items()):
            return True  # `step` has not seen the resume yet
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
                await self._serve(self._dispatcher.queues[name], room, now_s)
                return 0.0
        self._next_s = max(now_s + _SOONEST_S, min(self._due_s.values(), default=math.inf))
        return self._next_s - now_s

    def _room(self, name: str, now_s: float) -> int:
        """Returns how many early tries may start now. If none may, it plans when to ask again."""
        queue, plan = self._dispatcher.queues.get(name), self._plans[name]
        if queue is None:
            return 0  # the next outcome of an endpoint brings it back
        if plan.resumed_s is not None and queue.flow.moved_s > plan.resumed_s:
            plan.resumed_s = None  # a due job was sent
        has_none = self._retrying is not None and name not in self._retrying and not plan.has_candidates
        if has_none or not queue.destination.retry.early:
            plan.end()
            if has_none or plan.resumed_s is None:
                return 0
        if held := queue.flow.held(now_s):
            plan.wait_for_due_jobs(now_s, held[1] - now_s)
        if self.sleeps and name in self._timed and plan.timed_s <= now_s:
            plan.postpone_timed_try(now_s)  # timed tries alone must not keep a database awake
        if min(plan.credit_s, self._timed_s(name, plan)) > now_s:
            self._schedule(name)
            return 0
        is_timed = self._timed_s(name, plan) <= now_s
        if (room := self._free(queue, plan, is_timed=is_timed)) <= 0:
            soonest_s = _SOONEST_TIMED_S if is_timed and queue.flow.state(now_s) != "closed" else _SOONEST_S
            self._due_s[name] = now_s + min(max(queue.flow.wait_s(now_s), soonest_s), _LATEST_S)
        return max(0, room)

    def _free(self, queue: DestinationQueue, plan: Plan, *, is_timed: bool) -> int:
        name, flow, now_s = queue.destination.name, queue.flow, time.monotonic()
        if self._dispatcher.queues.get(name) is not queue or queue.account.waits:
            return 0
        # A run's probe stands for its timed try.
        passes = not (self.until_idle and flow.moved_s > -math.inf) if is_timed else plan.passes_breaker
        if passes and flow.can_admit(now_s):
            room = 1
        elif is_timed and plan.resumed_s is None and flow.state(now_s) != "closed":
            room = 0  # its failure would not open the breaker again, so it must not be the probe
        else:
            room = self._dispatcher.room_for_retries(name)
        return min(room, share(self._dispatcher, name, destinations=1) // LARGEST_PAYLOAD)

    async def _serve(self, queue: DestinationQueue, room: int, now_s: float) -> None:
        name, pause_s = queue.destination.name, _LATEST_S
        plan, self._served_s = self._plans[name], math.inf
        try:
            if self._timed_s(name, plan) <= now_s:
                await self._make_timed_tries(queue, plan)
                pause_s = 0.0
            else:
                pause_s = await self._spend_credit(queue, plan, room)
        finally:
            self._served_s = time.monotonic()
            self._schedule(name, not_before_s=self._served_s + pause_s)

    async def _spend_credit(self, queue: DestinationQueue, plan: Plan, room: int) -> float:
        """Claims the next jobs of a pass, or else reads a page of them. Returns the seconds to pause."""
        sent_s = time.monotonic()
        if not (taken := plan.take(sent_s, room)):
            page = await self._store.page(queue.destination, plan.begin_page(sent_s))
            plan.on_page(time.monotonic(), page)
            return 0.0
        jobs, is_limited = await self._store.claim(queue.destination, taken, jobs=len(taken))
        if jobs and plan.passes_breaker:
            queue.flow.admit(time.monotonic())
        plan.spend(len(jobs))
        self._on_claimed(jobs, sent_s)
        if not is_limited:
            return 0.0
        started = {job.id for job in jobs}
        plan.put_back(each for each in taken if each.id not in started)
        return _SOONEST_S

    async def _make_timed_tries(self, queue: DestinationQueue, plan: Plan) -> None:
        destination, name = queue.destination, queue.destination.name
        position = plan.timed_page(is_closed=queue.flow.state(time.monotonic()) == "closed")
        page = await self._store.page(destination, position)
        # Meanwhile the destination may have delivered a job, or another database may have had the run's timed try.
        if self._timed_s(name, plan) > (now_s := time.monotonic()):
            return
        tries = plan.timed_tries(now_s, page.jobs) if plan.resumed_s is None else plan.resumed_tries(now_s, page.jobs)
        for choice in tries:
            self._timed.add(name)
            if self.until_idle:
                self._memory.timed.add(name)
            sent_s = time.monotonic()
            jobs, _ = await self._store.claim(destination, choice, jobs=1)
            if jobs:
                queue.flow.admit(time.monotonic())
            self._on_claimed(jobs, sent_s)
            if self.until_idle or not jobs or self._free(queue, plan, is_timed=True) <= 0:
                break
