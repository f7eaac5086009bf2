"""Applies the two rules to the outcomes of one source. The loop "recover" carries out the second."""

import asyncio
import math
import time
from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field

from relay.database.connection.pool import Database
from relay.database.row import Row
from relay.database.statements import Parameters, as_jsonb
from relay.database.wake import notify_replicas
from relay.engine.retries.early_tries import add_early_try, new_retry_budget
from relay.engine.retries.recent import RECENT_WINDOW_S, OutcomeTracker
from relay.engine.retries.recovery import ANY_KIND, MAX_DUE_RETRIES, MIN_OUTAGE_S, Outage, RecoveryScan, RetryCursor
from relay.model.delivery import Job, RecentResults, Settlement
from relay.model.destination import Destination
from relay.model.fleet import HEARTBEAT_TTL_S
from relay.rules.backoff import MIN_EARLY_DELAY_S, MIN_TIMEOUT_DELAY_S
from relay.rules.token_bucket import TokenBucket

_PAGE_SIZE, _AT_ONCE = 1_000, 20
_BETWEEN_PAGES_S = 0.05
# So many retries of an earlier release get an early try. The others follow when one of these arrives.
_TAKEN_OVER = 15
_FORGET_EVERY_S = 600.0


@dataclass(slots=True)
class RetryHistory:
    """What a process knows of its destinations. It outlasts the engine of a database that falls asleep."""

    #: When each destination was last sent a job that it took, of any source.
    delivered_s: dict[str, float] = field(default_factory=dict)
    #: The outcomes and the retry budget of each destination at which a job has failed lately.
    recent: defaultdict[str, OutcomeTracker] = field(default_factory=lambda: defaultdict(OutcomeTracker))
    endpoints_budget: TokenBucket = field(default_factory=lambda: new_retry_budget(all_endpoints=True))
    #: The current outages of configured destinations, by source and destination.
    outages: defaultdict[str, dict[str, Outage]] = field(default_factory=lambda: defaultdict(dict))
    pruned_s: float = field(default_factory=time.monotonic)

    def restore_outages(self, database_name: str, ages_s: Mapping[str, float], asked_s: float) -> None:
        """Takes a source's failing destinations from its database, since other replicas may have served it."""
        self.outages[database_name] = {name: Outage(asked_s - age_s, asked_s - age_s) for name, age_s in ages_s.items()}

    def prune(self, now_s: float) -> None:
        """Keeps the memory small, although endpoints come and go."""
        for name in [name for name, each in self.recent.items() if now_s - each.last_failure_s > _FORGET_EVERY_S]:
            del self.recent[name]
        self.delivered_s = {
            name: at_s
            for name, at_s in self.delivered_s.items()
            if name in self.recent or now_s - at_s <= RECENT_WINDOW_S
        }
        self.pruned_s = now_s


class RetryScheduler:
    """The retries of one source. If it `sleeps`, an early try wakes it, except in a run with `until_idle`.

    `destination` returns the settings of a name, or None if it is not served. `wake_loop` makes `step` run, and
    `on_due` is called with a destination whose jobs it has made due.
    """

    def __init__(
        self,
        database: Database,
        memory: RetryHistory,
        *,
        database_name: str,
        can_sleep: bool,
        until_idle: bool,
        get_destination: Callable[[str], Destination | None],
        wake_loop: Callable[[], None],
        on_due: Callable[[str], None],
    ) -> None:
        self._database = database
        self._memory = memory
        self._source = database_name
        self._sleeps = can_sleep
        self._wakes_database = can_sleep and not until_idle
        self._destination = get_destination
        self._wake_loop = wake_loop
        self._on_due = on_due
        self._recoveries = defaultdict[str, RecoveryScan](RecoveryScan)
        # When to look for the retries of an earlier release at each destination; infinite once that is done.
        self._take_over_s: dict[str, float] = {}

    def recent_results(self, job: Job) -> RecentResults:
        """Returns what the other jobs of a job's destination have got."""
        delivered_s = self._memory.delivered_s.get(job.destination, -math.inf)
        return self._memory.recent[job.destination].recent_results(job, time.monotonic(), delivered_s)

    def schedule_early_try(self, settlement: Settlement, destination: Destination) -> Settlement:
        """Returns the settlement of a failed attempt, with the early try of rule 1 if there is one."""
        memory, name = self._memory, destination.name
        budgets = [memory.recent[name].budget, *([memory.endpoints_budget] if destination.endpoint_context else [])]
        now_s, recovery = time.monotonic(), self._recoveries.get(name)
        return add_early_try(
            settlement,
            destination,
            budgets,
            now_s,
            delivered_s=memory.delivered_s.get(name, -math.inf),
            is_recovering=recovery is not None and recovery.covers(settlement.job.retry_state, now_s),
            wakes_database=self._wakes_database,
        )

    def on_settled(self, batch: Sequence[Settlement], recovered_s: Mapping[str, float]) -> None:
        """Records written outcomes. `recovered_s` has the endpoints whose failing they have ended, and its length."""
        now_s, memory, outages = time.monotonic(), self._memory, self._memory.outages[self._source]
        for each in batch:
            job, name = each.job, each.job.destination
            if each.status == "done":
                # When an outage begins, the requests that are open may still succeed.
                memory.delivered_s[name] = now_s - (each.duration_s or 0.0)
                if job.is_retry:
                    self._on_retry_delivered(each, now_s)
                if (outage := outages.pop(name, None)) and outage.triggers_recovery(now_s):
                    self._on_outage_ended(name, now_s - outage.since_s)
            elif each.failure is not None:
                memory.recent[name].record(each, now_s)
                if job.endpoint_version is None:
                    is_covered = not self._sleeps and memory.recent[name].budget.available(now_s) >= 1
                    outages.setdefault(name, Outage()).on_failure(now_s, has_early_try=is_covered)
        for name, lasted_s in recovered_s.items():
            if lasted_s >= MIN_EARLY_DELAY_S:
                self._on_outage_ended(name, lasted_s)
        if now_s - memory.pruned_s > _FORGET_EVERY_S:
            memory.prune(now_s)

    def _on_retry_delivered(self, settlement: Settlement, now_s: float) -> None:
        name, failing = settlement.job.destination, settlement.job.retry_state
        if name in self._memory.recent:
            self._memory.recent[name].record(settlement, now_s)
        if failing is None or failing.kind is None:
            self._on_arrival(name, ANY_KIND, 0.0)  # this reaches only the other retries of an earlier release
        elif failing.is_expedited or now_s - failing.since_s >= MIN_OUTAGE_S:
            self._on_arrival(name, failing.kind, now_s - failing.since_s)

    def _on_outage_ended(self, name: str, lasted_s: float) -> None:
        """Starts rule 2 for every kind of failure, since the jobs without early tries may not have met the last one."""
        self._on_arrival(name, ANY_KIND, lasted_s)

    def _on_arrival(self, name: str, kind: str, failing_s: float) -> None:
        self._recoveries[name].on_recovered(kind, failing_s)
        self._wake_loop()

    def on_retries_found(self, retrying: Iterable[str]) -> None:
        """Records which configured destinations have retries."""
        if new := [name for name in retrying if name not in self._take_over_s]:
            self._take_over_s |= dict.fromkeys(new, -math.inf)
            self._wake_loop()

    @property
    def is_busy(self) -> bool:
        """Whether `step` has work now. The database then stays awake."""
        return self._next_step_s() <= time.monotonic()

    def _next_step_s(self) -> float:
        return min([math.inf, *self._take_over_s.values(), *(each.next_page_s for each in self._recoveries.values())])

    async def step(self) -> float:
        """Reads one page for some of the destinations for which that is due; returns the seconds to the next step."""
        now_s = time.monotonic()
        taken_over = [name for name, at_s in self._take_over_s.items() if at_s <= now_s][:_AT_ONCE]
        recovering = [name for name, each in self._recoveries.items() if each.next_page_s <= now_s][:_AT_ONCE]
        for name in taken_over:
            row = await self._expedite(name, {}, RetryCursor(), max_due=1 if self._sleeps else _TAKEN_OVER)
            self._take_over_s[name] = now_s + HEARTBEAT_TTL_S if row and row.is_older else math.inf
        for name in recovering:
            # It moves to the end, so that the destinations take turns.
            recovery = self._recoveries[name] = self._recoveries.pop(name)
            position = recovery.begin_page(time.monotonic())
            row = await self._expedite(name, recovery.max_ages_s, position, max_due=MAX_DUE_RETRIES)
            following = row.into(RetryCursor) if row and row.id is not None else None
            recovery.end_page(following, is_full=bool(row and row.is_full))
        for name in [name for name, each in self._recoveries.items() if each.is_expired(now_s)]:
            del self._recoveries[name]
        if recovering:
            # Each arrival wakes this loop, so a pause that the step returns would not limit its statements.
            await asyncio.sleep(_BETWEEN_PAGES_S)
        return max(0.0, self._next_step_s() - time.monotonic())

    async def _expedite(
        self, name: str, max_ages_s: Mapping[str, float], after: RetryCursor, *, max_due: int
    ) -> Row | None:
        """Returns the row of expedite_retries.sql, or None if the destination gets no early tries."""
        destination = self._destination(name)
        if destination is None or not destination.retry.early:
            return None
        parameters = expedite_parameters(
            name, destination, max_ages_s, after, max_due=max_due, immediate_only=self._sleeps
        )
        [[row]] = await self._database.transact(("expedite_retries", parameters))
        if row.jobs:
            self._on_due(name)
            await notify_replicas(self._database, [name])
        return row


def expedite_parameters(
    name: str,
    destination: Destination,
    max_ages_s: Mapping[str, float],
    after: RetryCursor,
    *,
    max_due: int,
    immediate_only: bool,
) -> Parameters:
    """Returns the parameters of expedite_retries.sql. The `destination` of an endpoint is the template of all."""
    return {
        **after._asdict(),
        "destination": name,
        "max_ages_s": as_jsonb(max_ages_s),
        "max_due": max_due,
        "immediate_only": immediate_only,
        "batch_size": _PAGE_SIZE,
        "soon_s": MIN_EARLY_DELAY_S,
        "unknown_s": max(destination.deadline_s, MIN_TIMEOUT_DELAY_S),
    }
