"""Claims due jobs: decides when to claim for which destinations, and how many jobs."""

import math
import random
import time
from collections import Counter, defaultdict
from collections.abc import Callable, Sequence

from relay.database.store.jobs import Store
from relay.model.claim import Capacity, Claimed, FirstDue, Limit, Scanned
from relay.model.delivery import Job
from relay.model.destination import Destination
from relay.pipeline.budget import LARGEST_PAYLOAD, Capacities, share
from relay.pipeline.flag import IdleFlag
from relay.pipeline.schedule import Schedule
from relay.pipeline.search import PRIORITIES, RANGES
from relay.rules.slowness import Slowness

_SHORTEST_PAUSE_S = 0.005
# While producers send no NOTIFY, claims for a destination stop after this pause and the scout takes over.
_UNANNOUNCED_PAUSE_S = 0.05
# The longest pause while the fleet is at the limit of a destination, or while another replica claims for it.
_SHARED_PAUSE_S = 0.05
# A claim reads a few pages for each destination, even without a due job, and all of them wait for its result.
_MOST_DESTINATIONS = 50
# The short claim starts at most so many jobs of each range.
_MOST_FEW = 4


class Claimer:
    """Sends one claim per step, for every destination whose next claim is due and that has free capacity.

    While every new job is announced by a NOTIFY, claims for a destination stop after the first one that leaves capacity
    free and no due row. Otherwise the next claim follows 5 ms after one that found jobs. While claims find nothing, the
    pause doubles up to `poll_s`, or up to 50 ms while producers send no NOTIFY; then they stop. They start again when
    `wake` is called for the destination or the scout reports due jobs. `wake_loop` wakes the loop "claim" or "scout".
    """

    def __init__(
        self,
        store: Store,
        destinations: Sequence[Destination],
        *,
        dispatcher: Capacities,
        on_claimed: Callable[[Sequence[Job], float], None],
        wake_loop: Callable[[str], None],
        flag: IdleFlag,
        poll_s: float,
        rng: random.Random,
    ) -> None:
        self._store = store
        self._schedules = {d.name: Schedule(poll_s, d.max_in_flight_total) for d in destinations}
        # The schedules that have a next claim. Of thousands of destinations, all but a few may have none.
        self._active = dict(self._schedules)
        self._dispatcher = dispatcher
        self._on_claimed = on_claimed
        self._wake_loop = wake_loop
        self._poll_s = poll_s
        self._rng = rng
        self._flag = flag
        self._slowness = Slowness()

    def configure(self, destinations: Sequence[Destination]) -> None:
        """Claims for these destinations from now on, and at once for new ones."""
        self._schedules = {d.name: self._schedules.get(d.name) or Schedule(self._poll_s) for d in destinations}
        for destination in destinations:
            self._schedules[destination.name].total = destination.max_in_flight_total
        self._active = {name: each for name, each in self._schedules.items() if each.next_claim_s < math.inf}
        self._wake_loop("claim")

    def wake(self, name: str) -> None:
        """Claims for a destination at once, since a job may be due. Ignores a name that this replica does not serve."""
        if schedule := self._schedules.get(name):
            schedule.rested = schedule.next_claim_s == math.inf
            schedule.next_claim_s = 0.0
            schedule.pause_s = _SHORTEST_PAUSE_S
            schedule.woken = True
            self._active[name] = schedule
            self._wake_loop("claim")

    def on_notify(self, name: str) -> None:
        """Handles a NOTIFY by claiming for the destination `name`.

        An empty name announces a job that becomes due within seconds. It wakes the scout, which finds out when.
        """
        self._flag.count_notify()
        if name:
            self.wake(name)
        else:
            self._wake_loop("scout")

    def on_scouted(self, first_due: Sequence[FirstDue], *, took_s: float, pause_s: float) -> None:
        """Claims for the destinations in which the scout found due jobs, unless they have no free capacity.

        `first_due` has the first due row of each range. The scout's query took `took_s` seconds, and its next one
        follows in `pause_s` seconds.
        """
        now_s = time.monotonic()
        self._slowness.scouted(now_s, took_s=took_s, pause_s=pause_s)
        for due in first_due:
            schedule = self._schedules.get(due.destination)
            if schedule is None:  # served by other replicas only
                continue
            schedule.search.include(due)
            schedule.rested = False
            if schedule.next_claim_s > now_s and not schedule.full:
                schedule.next_claim_s = 0.0
                self._active[due.destination] = schedule
                self._wake_loop("claim")

    async def step(self) -> float:
        """Claims for the destinations whose turn has come, and returns the seconds until the next claim.

        Destinations with a `max_in_flight_total` are claimed in a separate statement.
        """
        capacities = self._capacities(time.monotonic())
        limited = {name: capacities.pop(name) for name in [*capacities] if self._schedules[name].total is not None}
        for some in (capacities, limited):
            if few := self._few(some):
                await self._claim_few(some, few)
            elif some:
                await self._claim(some)
        next_claim_s = min((each.next_claim_s for each in self._active.values()), default=math.inf)
        return max(0.0, next_claim_s - time.monotonic())

    async def _claim(self, capacities: dict[str, Capacity]) -> None:
        now_s = time.monotonic()
        schedules = {name: self._schedules[name] for name in capacities}
        totals = {name: each.total for name, each in schedules.items() if each.total is not None}
        shares = {name: share(self._dispatcher, name, destinations=len(capacities)) for name in capacities}
        slow = now_s < self._slowness.until_s
        for schedule in schedules.values():
            schedule.search.begin(now_s)
        ranges = [
            each
            for name, schedule in schedules.items()
            for each in schedule.search.ranges(name, capacities[name], shares[name], slow=slow, rested=schedule.rested)
        ]
        payload_bytes = sum(shares.values())
        if totals:
            claimed = await self._store.claim_within(totals, ranges, payload_bytes=payload_bytes)
        else:
            claimed = await self._store.claim(ranges, payload_bytes=payload_bytes)
        took_s = time.monotonic() - now_s
        self._slowness.claimed(now_s + took_s, took_s=took_s, jobs=len(claimed.jobs))
        # Leaves out destinations that were removed during the claim. One that was added again has a new schedule.
        current = {name: each for name, each in capacities.items() if self._schedules.get(name) is schedules[name]}
        self._reschedule(current, claimed, shares)
        self._on_claimed(claimed.jobs, now_s)
        await self._update_flag(found=bool(claimed.jobs))

    def _few(self, capacities: dict[str, Capacity]) -> int:
        """How many jobs of each range the short claim may start; 0 if this claim has to be a long one."""
        if len(capacities) != 1:
            return 0
        [(name, capacity)] = capacities.items()
        schedule = self._schedules[name]
        # While claims are slow, a long one can start behind the dead index entries.
        if not schedule.rested or schedule.total is not None or time.monotonic() < self._slowness.until_s:
            return 0
        payloads = share(self._dispatcher, name, destinations=1) // LARGEST_PAYLOAD
        few = min(_MOST_FEW, min(capacity.jobs, payloads) // RANGES, capacity.retries // len(PRIORITIES))
        return few if few > 1 else 0

    async def _claim_few(self, capacities: dict[str, Capacity], width: int) -> None:
        """Sends the short claim for one destination. A long one follows at once if other jobs may be due."""
        [name] = capacities
        schedule, sent_s = self._schedules[name], time.monotonic()
        # If this claim fails, a long one is next.
        schedule.rested = False
        jobs, more = await self._store.claim_few(name, width=width)
        now_s = time.monotonic()
        self._slowness.claimed(now_s, took_s=now_s - sent_s, jobs=len(jobs))
        if self._schedules.get(name) is schedule:  # not removed while the claim was under way
            self._pause(schedule, now_s, found=bool(jobs), skipped=False)
            if more or schedule.woken:
                schedule.next_claim_s = 0.0
            elif schedule.next_claim_s == math.inf:
                self._active.pop(name, None)
            self._dispatcher.report_backlog(name, more=False, retries=False, limit=None)
        self._on_claimed(jobs, sent_s)
        await self._update_flag(found=bool(jobs))

    async def _update_flag(self, *, found: bool) -> None:
        if await self._flag.update(found=found):
            self._wake_loop("scout")

    def _capacities(self, now_s: float) -> dict[str, Capacity]:
        """The free capacity of each destination to claim for now; those that were woken come first."""
        # A claim may come early by half its pause, to share the statement with others.
        due = [each for each in self._active.items() if each[1].next_claim_s - now_s <= each[1].pause_s / 2]
        capacities: dict[str, Capacity] = {}
        for name, schedule in sorted(due, key=lambda each: each[1].next_claim_s):
            if len(capacities) == _MOST_DESTINATIONS:
                break
            schedule.woken = schedule.full = False
            capacity = self._dispatcher.capacity(name)
            if capacity.jobs and share(self._dispatcher, name, destinations=1) >= LARGEST_PAYLOAD:
                capacities[name] = capacity
            else:
                schedule.full = True
                schedule.next_claim_s = now_s + self._poll_s
                if capacity.jobs:
                    self._dispatcher.report_backlog(name, more=True, retries=False, limit="payload")
        return capacities

    def _reschedule(self, capacities: dict[str, Capacity], claimed: Claimed, shares: dict[str, int]) -> None:
        """Sets the next claim of each destination by what this claim found and how much capacity it left."""
        now_s = time.monotonic()
        jobs = Counter(job.destination for job in claimed.jobs)
        retries = Counter(job.destination for job in claimed.jobs if job.is_retry)
        bytes_left = dict(shares)
        for job in claimed.jobs:
            bytes_left[job.destination] -= len(job.body)
        scanned: defaultdict[str, list[Scanned]] = defaultdict(list)
        for each in claimed.scanned:
            scanned[each.destination].append(each)
        for name, capacity in capacities.items():
            schedule = self._schedules[name]
            schedule.rested = False
            # The whole fleet may have less capacity left than this replica.
            left = min(capacity.jobs, claimed.left.get(name, capacity.jobs) or 0)
            full = jobs[name] >= left or bytes_left[name] < LARGEST_PAYLOAD
            retries_full = retries[name] >= min(capacity.retries, left)
            if schedule.search.record(scanned[name], capacity, full=full, retries_full=retries_full):
                schedule.next_claim_s = now_s
            elif full:
                schedule.full = True
                schedule.pause_s = _SHORTEST_PAUSE_S
                # A slot that becomes free in this replica wakes the claimer. One in another replica does not, so the
                # claimer has to look again soon if the fleet's limit was the reason.
                shared_s = _SHARED_PAUSE_S * self._rng.uniform(0.2, 1.0)
                schedule.next_claim_s = now_s + (shared_s if left < capacity.jobs else self._poll_s)
            else:
                # A row is left where the lane's holder is locked, most often by a settle that does not see the row yet.
                skipped = sum(each.rows for each in scanned[name]) > jobs[name]
                self._pause(schedule, now_s, found=jobs[name] > 0, skipped=skipped)
            if schedule.woken:
                # The claim may have begun before the commit that woke the destination.
                schedule.next_claim_s = 0.0
            if schedule.next_claim_s == math.inf:
                self._active.pop(name, None)
            limit: Limit | None = "payload" if full and jobs[name] < left else None
            limit = "total" if claimed.left.get(name) == 0 else limit
            self._dispatcher.report_backlog(name, more=full, retries=retries_full, limit=limit)

    def _pause(self, schedule: Schedule, now_s: float, *, found: bool, skipped: bool) -> None:
        longest_s = min(self._poll_s, _UNANNOUNCED_PAUSE_S) if self._flag.lowered else self._poll_s
        if (self._flag.announces and not skipped) or (not found and schedule.pause_s >= longest_s):
            schedule.next_claim_s = math.inf
            return
        schedule.pause_s = _SHORTEST_PAUSE_S if found else min(longest_s, 2 * schedule.pause_s)
        schedule.next_claim_s = now_s + schedule.pause_s * self._rng.uniform(0.9, 1.1)
