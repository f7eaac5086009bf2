"""Samples the gauges that need a database query. One replica takes each sample, and all replicas read it.

A sample counts jobs only up to a cap. Larger numbers come from the *full count*; see `relay.maintenance.counting`.
"""

import logging
import random
import time
from collections import Counter
from collections.abc import Callable, Sequence

from relay.cooperative import iter_batches
from relay.database.clock import DatabaseClock
from relay.database.connection.pool import Database, Transaction
from relay.database.row import Row
from relay.database.schema.migration import SchemaComparison, compare_migrations, known_migrations
from relay.database.schema.problems import add_problems
from relay.database.statements import as_jsonb
from relay.endpoints.counts import EndpointCounts
from relay.endpoints.summary import counts_statement, merge_full_count
from relay.engine.fleet.fingerprints import FINGERPRINTS_STATEMENT, find_disagreements
from relay.engine.vacuum import watermarks
from relay.engine.vacuum.positions import MIN_DEAD_TUPLES
from relay.maintenance.counting import SharedCount
from relay.maintenance.failing_topics import TopicGauges
from relay.maintenance.findings import FindingsReader, IncidentHints
from relay.maintenance.incidents.tracker import IncidentTracker
from relay.maintenance.successes import write_successes
from relay.maintenance.traffic import TrafficWriter
from relay.maintenance.watermark import WatermarkUpdater
from relay.model.endpoints import ALL_ENDPOINTS
from relay.model.watermarks import UnfinishedListing, Watermark
from relay.operator.status.snapshot import (
    DestinationStatus,
    WaitingLane,
    build_destination_statuses,
    lanes_parameters,
    per_destination,
    status_parameters,
    uncap_destination,
    uncap_unrouted,
)
from relay.operator.status.vacuum import vacuum_holder
from relay.rules.cooldown import Cooldown
from relay.rules.diagnosis.backlog import BacklogCount, BlockedLanes, JobCounts, urgent_age_s
from relay.rules.diagnosis.destination_condition import summarize
from relay.telemetry import event
from relay.telemetry.counters import Counters, Gauge
from relay.telemetry.instruments import LANE_BLOCK_REASONS

# Caps on a sample's job counts. Each destination is counted up to COUNT_CAP. With many destinations, the cap is lowered
# to keep the total below TOTAL_COUNT_CAP, but not below MIN_COUNT_CAP. Larger numbers come from the separate, uncapped
# count in `relay.maintenance.counting`.
COUNT_CAP = 5_000
TOTAL_COUNT_CAP = 40_000
MIN_COUNT_CAP = 100
# The cap on the count of blocked jobs per lane, and the maximum number of lanes examined across all destinations.
BLOCKED_JOBS_CAP = 100
MAX_LANES = 500
# While the database is idle, the sample interval is multiplied by this factor.
_IDLE_FACTOR = 6
# While only endpoint jobs are waiting, the sample interval is multiplied by this factor. A database with many endpoints
# always has such jobs and still counts as idle, but its charts need a sample every minute.
_ENDPOINTS_FACTOR = 4
# The uncapped count of the backlog pauses after this many seconds, so that it does not delay the next sample. The
# second value applies to the last count before the database sleeps.
_COUNT_BUDGET_S, _FINAL_COUNT_BUDGET_S = 2.0, 30.0
# A job that is overdue by this long is considered late, rather than part of normal processing.
_LATE_S = 60.0
_CAPPED = "relay.count.capped"
# The job counts of a destination that are exported as gauges.
_STATES = frozenset({"due", "later", "retrying", "scheduled", "blocked", "dead"})


class Sampler:
    """Reads the latest stored sample in each step, and takes a new one if it is `every_s` old.

    If no job is waiting and none was settled since the latest sample, the interval is six times as long, or four times
    if only endpoint jobs are waiting. It also grows while sampling is slow (`relay.rules.cooldown`).

    While a long transaction blocks vacuum, each sample stores a watermark (`relay.maintenance.watermark`), so that the
    next sample can skip the dead tuples.

    While there are jobs, an uncapped count of the backlog runs before the sample, as often as the limit on counting
    time allows. While that count is known to be current, the sample itself counts only a few jobs.

    An advisory lock lets only one replica take a sample, so the database does this work once per interval, regardless
    of the number of replicas and metrics scrapes. Each step also writes this replica's attempt counts to
    outbox.traffic, and its latest success times to outbox.last_success.
    """

    def __init__(
        self,
        database: Database,
        counters: Counters,
        *,
        locked_by: str,
        clock: DatabaseClock,
        every_s: Callable[[], float],
        rng: random.Random,
        incidents: IncidentTracker | None = None,
    ) -> None:
        self._database = database
        self._counters = counters
        self._traffic = TrafficWriter(counters)
        self._clock = clock
        self._clock_reported = False
        self._locked_by = locked_by
        # Returns the sample interval in seconds, which a configuration reload may change.
        self._every_s = every_s
        self._rng = rng
        self._cooldown = Cooldown()
        self._cooldown_s = 0.0
        self._findings = FindingsReader(database, incidents)
        self._topics = TopicGauges(self._findings.read)
        self._watermark_updater = WatermarkUpdater()
        self._expected_migrations = known_migrations()
        self._taken_s = time.monotonic()
        #: The uncapped count of the backlog. Other loops also use it to skip scans that would find nothing.
        self.shared_count = SharedCount(database)
        #: The number of dead tuples in the job table while vacuum is blocked, otherwise 0. None before the first
        #: sample.
        self.unremovable_rows: float | None = None
        #: The latest sample; empty before the first one.
        self.gauges: list[Gauge] = []
        #: The saved position that lets scans skip dead tuples. None unless a long transaction blocks vacuum.
        self.watermark: Watermark | None = None
        #: How the database's schema compares with this version's, as of the last step; None before the first one.
        self.schema: SchemaComparison | None = None

    @property
    def age_s(self) -> float:
        """Seconds since any replica took the latest sample; before the first one, since this replica started."""
        return time.monotonic() - self._taken_s

    async def step(self) -> float:
        """Refreshes the sample if it is due; returns the seconds until the next step."""
        if self.shared_count.is_counting or self.age_s >= self._idle_factor() * self._every_s():
            await self._count_and_sample()
        return 0.0 if self.shared_count.is_counting else self._every_s() * self._rng.uniform(0.8, 1.2)

    async def force_sample(self) -> None:
        """Takes a new sample unconditionally. Called before the database sleeps, when no later sample will follow."""
        await self._count_and_sample(renew=True)

    async def flush(self) -> None:
        """Writes the remaining attempt counts at shutdown. Does not recount the backlog, which is too slow."""
        if self.age_s >= self._idle_factor() * self._every_s():
            await self._sample()

    async def _count_and_sample(self, *, renew: bool = False) -> None:
        """Refreshes the uncapped backlog count if the last sample showed jobs, and then samples the gauges.

        If the last sample showed no jobs, but the new one hits a cap or shows late jobs, counts and samples again.
        """
        had_jobs, for_s = _has_jobs(self.gauges), _FINAL_COUNT_BUDGET_S if renew else _COUNT_BUDGET_S
        if not had_jobs:
            self.shared_count.clear()
        elif renew or self.shared_count.is_counting or self.age_s >= self._every_s():
            await self.shared_count.refresh(every_s=0.0 if renew else self._every_s(), for_s=for_s)
        if renew or self.age_s >= self._every_s():
            await self._topics.refresh(self.gauges, every_s=0.0 if renew else self._every_s())
        await self._sample(renew=renew)
        needs_count = any(gauge.name == _CAPPED for gauge in self.gauges) or _has_late_jobs(self.gauges)
        if not had_jobs and (needs_count or (renew and _has_jobs(self.gauges))):
            await self.shared_count.refresh(every_s=0.0, for_s=for_s)
            await self._topics.refresh(self.gauges, every_s=self._every_s())
            await self._sample(renew=True)
        await self.check_incidents(before_sleep=renew)

    async def check_incidents(self, *, before_sleep: bool) -> None:
        """Opens and closes incidents, if the gauge sample that this replica has just taken calls for a check."""
        await self._findings.check_incidents(self.gauges, every_s=self._every_s(), before_sleep=before_sleep)

    def _idle_factor(self) -> int:
        """Returns the factor that stretches the sample interval while the database is idle, or 0 if it is not idle."""
        usable = self.schema is not None and self.schema.usable and bool(self.gauges)
        waiting = _backlog(self.gauges).keys()
        if not usable or self._counters.last_settle_s >= self._taken_s or waiting - {ALL_ENDPOINTS}:
            return 0
        return _ENDPOINTS_FACTOR if waiting else _IDLE_FACTOR

    async def _sample(self, *, renew: bool = False) -> None:
        """Reads the stored sample or takes a new one. Also checks the clock and schema, and writes traffic counts."""
        now_s, backlog = time.monotonic(), dict[str, Counter[str]]()
        async with self._database.transaction() as transaction:
            await self._clock.synchronize(transaction)
            self._report_clock()
            [(locked,)] = await transaction.fetch("sample_lock", {})
            samples = await transaction.fetch("sample", {})
            latest = [(row.age_s, [Gauge(*gauge) for gauge in row.gauges]) for row in samples]
            watermark = watermarks.deserialize(samples[0].mark) if samples else None
            # A new replica has not read the backlog count yet. Its sample would show no lateness, and reset alerts.
            lacks_count = not self.gauges and any(_has_late_jobs(gauges) for _, gauges in latest)
            is_old = all(age_s >= max(self._every_s(), self._cooldown_s) for age_s, _ in latest)
            is_due = (renew or is_old) and not lacks_count
            if locked and is_due:
                began_s = time.monotonic()
                gauges, watermark = await self._take_sample(transaction, watermark)
                gauges += self._topics.gauges
                self._cooldown_s = self._cooldown.pause_s(time.monotonic() - began_s)
                parameters = {
                    "locked_by": self._locked_by,
                    "gauges": as_jsonb(gauges),
                    "mark": watermarks.serialize(watermark),
                }
                await transaction.fetch("sample_write", parameters)
                latest, backlog = [(0.0, gauges)], _backlog(gauges)
            elif is_due and latest:
                await self._read_vacuum(transaction)
            # Skip the schema check in the forced sample before sleep, because waking checks the schema anyway.
            if not renew:
                applied = await transaction.fetch("migrations", {})
                self.schema = await add_problems(
                    compare_migrations(list(applied), self._expected_migrations), transaction
                )
            await self._traffic.write(transaction, backlog)
            await write_successes(transaction, self._counters, self._clock)
        for age_s, gauges in latest:
            self._taken_s = now_s - age_s
            self.gauges = gauges
        self.watermark = watermark
        if self.gauges and not is_due:
            dead_rows = sum(gauge.value for gauge in self.gauges if gauge.name == "relay.table.dead_rows")
            self.unremovable_rows = dead_rows if watermark else 0.0

    async def _read_vacuum(self, transaction: Transaction) -> tuple[Row, bool]:
        """Returns the row of vacuum.sql, and whether a long transaction blocks vacuum.

        Sets `unremovable_rows` immediately, so that claims get the value even if the rest of the sample fails. That is
        when they need it most.
        """
        [vacuum] = await transaction.fetch("vacuum", {})
        is_vacuum_blocked = vacuum.lasting and vacuum.dead_rows >= MIN_DEAD_TUPLES
        self.unremovable_rows = vacuum.dead_rows if is_vacuum_blocked else 0.0
        return vacuum, is_vacuum_blocked

    async def _take_sample(
        self, transaction: Transaction, last: Watermark | None
    ) -> tuple[list[Gauge], Watermark | None]:
        """Takes a new sample. Returns its gauges and, if a long transaction blocks vacuum, a new watermark."""
        vacuum, is_vacuum_blocked = await self._read_vacuum(transaction)
        count, max_jobs = (
            self.shared_count.count,
            min(COUNT_CAP, MIN_COUNT_CAP) if self.shared_count.is_unchanged else COUNT_CAP,
        )
        watermark, listing = (
            await self._watermark_updater.advance(transaction, last) if is_vacuum_blocked else (None, None)
        )
        [endpoints] = await transaction.fetch(*counts_statement(max_jobs))
        [scope] = await transaction.fetch("sample_scope", {"cap": COUNT_CAP, **self._findings.hint_parameters()})
        self._findings.set_hints(scope.into(IncidentHints))
        job_gauges = await _job_gauges(
            transaction, scope, listing, count, max_jobs=max_jobs, running=_has_late_jobs(self.gauges)
        )
        endpoint_counts = merge_full_count(endpoints.into(EndpointCounts), count)
        return [
            *job_gauges,
            *_timer_gauges(scope),
            Gauge("relay.captures.lag", "", "", scope.capture_lag_s),
            *_endpoint_gauges(endpoint_counts),
            *_vacuum_gauges(vacuum, marked=is_vacuum_blocked),
        ], watermark

    def _report_clock(self) -> None:
        """Logs once when this machine's clock and the database's differ, and once when they agree again."""
        if self._clock.is_skewed and not self._clock_reported:
            event(logging.WARNING, "clock_differs", ahead_of_database_s=round(self._clock.offset_s or 0.0, 1))
        elif self._clock_reported and not self._clock.is_skewed:
            event(logging.INFO, "clock_agrees")
        self._clock_reported = self._clock.is_skewed


def cap_per_destination(registered: int) -> int:
    """Returns the cap on each destination's job counts. More `registered` destinations lower it, to bound the cost."""
    return min(COUNT_CAP, per_destination(TOTAL_COUNT_CAP, registered, minimum=MIN_COUNT_CAP))


async def _job_gauges(
    transaction: Transaction,
    scope: Row,
    listing: UnfinishedListing | None,
    count: BacklogCount | None,
    *,
    max_jobs: int,
    running: bool,
) -> list[Gauge]:
    """Returns the job and lane gauges. Omits zero values, because thousands of destinations may have no jobs.

    `listing` contains the unfinished jobs, if a watermark provided them. Each query counts at most `max_jobs` jobs.
    Running jobs are counted only if `running` is true, because every delivery leaves a dead tuple in their index.
    """
    cap = min(max_jobs, cap_per_destination(scope.registered))
    rows = await transaction.fetch("status", status_parameters(listing, cap=cap, running=running, count=count))
    names, gauges = list[str](), list[Gauge]()
    poison_only = await _destinations_with_only_poison_due(transaction, rows, count) if count else set()
    async for batch in iter_batches(rows):
        for each in (uncap_destination(found, count) for found in build_destination_statuses(batch, listing, cap=cap)):
            gauges += _destination_gauges(each)
            if count and each.outlook:
                gauges += _counted_lane_gauges(each, count.for_destination(each.name))
                gauges += _urgency_gauges(each, count.for_destination(each.name), only_poison=each.name in poison_only)
            else:
                names.append(each.name)
    parameters = {
        **lanes_parameters(names, listing, MAX_LANES, count),
        "show": None,
        "cap": BLOCKED_JOBS_CAP,
        "detailed": False,
    }
    lanes = [row.into(WaitingLane) for row in await transaction.fetch("lanes", parameters)]
    [(unrouted,)] = await transaction.fetch("unrouted", {"cap": max_jobs})
    unrouted, more = uncap_unrouted(unrouted, count) if unrouted >= max_jobs else (unrouted, False)
    lane_gauges = _lane_gauges(lanes)
    disagreeing = find_disagreements(await transaction.fetch(*FINGERPRINTS_STATEMENT) if scope.compared else [])
    return [
        *gauges,
        *lane_gauges,
        *(Gauge("relay.destination.disagreement", name, "", 1.0) for name in disagreeing),
        Gauge("relay.jobs.unrouted", "", "", unrouted),
        *([Gauge(_CAPPED, "", "unrouted", 1.0)] if more else []),
        *(Gauge(_CAPPED, name, "lanes", 1.0) for name in sorted({each.destination for each in lane_gauges})),
        Gauge("relay.count.age", "", "", count.age_s if count else 0.0),
    ]


def _timer_gauges(scope: Row) -> list[Gauge]:
    return [
        Gauge("relay.timers.lateness", "", "", scope.timer_late_s or 0.0),
        Gauge("relay.timers.set_aside", "", "", scope.timers_set_aside),
    ]


def _endpoint_gauges(counts: EndpointCounts) -> list[Gauge]:
    states = {"active": counts.healthy, "failing": counts.failing, "paused": counts.paused, "disabled": counts.disabled}
    capped = {"waiting": counts.waiting_more, "dead": counts.dead_more}
    return [
        *(Gauge(_CAPPED, ALL_ENDPOINTS, state, 1.0) for state, more in capped.items() if more),
        *(Gauge("relay.endpoints", "", state, endpoints) for state, endpoints in states.items()),
        Gauge("relay.endpoint.backlog", "", "", counts.waiting),
        Gauge("relay.endpoint.dead_letters", "", "", counts.dead),
        Gauge("relay.tenants.failing", "", "", counts.failing_tenants),
        Gauge("relay.tenants.newly_failing", "", "", counts.newly_failing_tenants),
    ]


def _vacuum_gauges(vacuum: Row, *, marked: bool) -> list[Gauge]:
    holder = vacuum_holder(vacuum, has_watermark=marked)
    return [
        *([Gauge("relay.vacuum.holder", "", holder.label, holder.dead_rows)] if holder else []),
        Gauge("relay.vacuum.held", "", "", vacuum.held_s),
        Gauge("relay.vacuum.horizon", "", "", vacuum.held_transactions),
        Gauge("relay.table.dead_rows", "", "", vacuum.dead_rows),
    ]


def _has_jobs(gauges: Sequence[Gauge]) -> bool:
    has_unrouted = any(gauge.name == "relay.jobs.unrouted" and gauge.value for gauge in gauges)
    return bool(_backlog(gauges)) or has_unrouted or _has_late_jobs(gauges)


def _has_late_jobs(gauges: Sequence[Gauge]) -> bool:
    """Whether a destination is late or failing, in which case the sample must also count running jobs.

    Otherwise, the gauge behind an alert could drop to 0 while the destination's few jobs are all running.
    """
    thresholds = {"relay.backlog.lateness": _LATE_S, "relay.destination.failing": 1.0}
    return any(gauge.name in thresholds and gauge.value >= thresholds[gauge.name] for gauge in gauges)


def _backlog(gauges: Sequence[Gauge]) -> dict[str, Counter[str]]:
    """Returns the outbox.traffic columns `backlog`, `dead` and `capped` for destinations with waiting or dead jobs."""
    columns = {
        "relay.backlog.due": "backlog",
        "relay.backlog.later": "backlog",
        "relay.backlog.blocked": "backlog",
        "relay.dead.letters": "dead",
        "relay.endpoint.backlog": "backlog",
        "relay.endpoint.dead_letters": "dead",
    }
    by_destination: dict[str, Counter[str]] = {}
    for gauge in gauges:
        if gauge.name in columns and gauge.value:
            by_destination.setdefault(gauge.destination or ALL_ENDPOINTS, Counter())[columns[gauge.name]] += int(
                gauge.value
            )
    for gauge in gauges:
        if gauge.name == _CAPPED and gauge.destination in by_destination and gauge.reason != "lanes":
            by_destination[gauge.destination]["capped"] = 1
    return by_destination


def _destination_gauges(status: DestinationStatus) -> list[Gauge]:
    to_send = status.due + status.retrying + status.running
    values = {
        "relay.backlog.due": status.due,
        "relay.backlog.age": status.oldest_due_age_s or 0.0,
        "relay.backlog.lateness": (status.outlook.overdue_s or 0.0)
        if status.outlook and status.paused_why is None
        else 0.0,
        "relay.backlog.later": status.later,
        "relay.backlog.retrying": status.retrying,
        "relay.backlog.scheduled": status.scheduled,
        "relay.backlog.blocked": status.blocked,
        "relay.dead.letters": status.dead,
        "relay.destination.paused": status.paused_why is not None,
        "relay.destination.failing": status.failing_since is not None and status.paused_why is None and to_send > 0,
        "relay.jobs.orphaned": status.unfinished if status.retired or not status.registered else 0,
    }
    capped = [Gauge(_CAPPED, status.name, state, 1.0) for state in status.capped if state in _STATES]
    return [*(Gauge(name, status.name, "", float(value)) for name, value in values.items() if value), *capped]


async def _destinations_with_only_poison_due(
    transaction: Transaction, rows: Sequence[Row], count: BacklogCount
) -> set[str]:
    """Returns the non-failing destinations whose due jobs are all retries of poison jobs (jobs that always fail).

    A destination qualifies in two cases: all its due jobs are early tries (extra retries that do not count as
    attempts), or all are retries and only poison jobs have opened its circuit breaker.
    """
    counts = {
        row.name: count.for_destination(row.name)
        for row in rows
        if row.failing_since is None and row.name in count.counts
    }
    early = {name for name, each in counts.items() if 0 < each.due == each.due_early}
    names = [name for name, each in counts.items() if 0 < each.due == each.due_retries and name not in early]
    published = await transaction.fetch("conditions", {"destinations": names}) if names else []
    return early | {row.name for row in published if summarize(row.replicas, row.states, row.now_epoch_s).excused}


def _urgency_gauges(status: DestinationStatus, count: JobCounts, *, only_poison: bool) -> list[Gauge]:
    """Returns the gauge relay.backlog.urgent_age: the backlog age without low-priority and poison jobs.

    There is no gauge unless the backlog is shrinking or only poison jobs are due. A value of 0 is stored too, because a
    missing gauge defaults to the overall backlog age.
    """
    age_s = 0.0 if only_poison else urgent_age_s(count, status.done_per_s)
    return [] if age_s is None else [Gauge("relay.backlog.urgent_age", status.name, "", age_s)]


def _counted_lane_gauges(status: DestinationStatus, count: JobCounts) -> list[Gauge]:
    """Returns the same blocked-lane gauges as `_lane_gauges`, but computed from the uncapped backlog count."""
    by_reason: dict[str, list[BlockedLanes]] = {}
    for why, (lanes, behind, age_s) in count.held.items():
        reason = "paused" if status.paused_why is not None and why != "dead" else why
        if reason in LANE_BLOCK_REASONS:
            by_reason.setdefault(reason, []).append(BlockedLanes(int(lanes), int(behind), age_s))
    return [gauge for reason, blocked in by_reason.items() for gauge in _reason_gauges(status.name, reason, blocked)]


def _lane_gauges(lanes: Sequence[WaitingLane]) -> list[Gauge]:
    """Returns gauges for the entities whose job queue (lane) is blocked, summed by destination and reason."""
    by_reason: dict[tuple[str, str], list[BlockedLanes]] = {}
    for lane in lanes:
        if lane.behind and lane.why in LANE_BLOCK_REASONS:
            by_reason.setdefault((lane.destination, lane.why), []).append(BlockedLanes(1, lane.behind, lane.age_s))
    return [
        gauge
        for (destination, reason), blocked in by_reason.items()
        for gauge in _reason_gauges(destination, reason, blocked)
    ]


def _reason_gauges(destination: str, reason: str, blocked: Sequence[BlockedLanes]) -> list[Gauge]:
    gauges = (
        Gauge("relay.lanes.blocked", destination, reason, sum(each.lanes for each in blocked)),
        Gauge("relay.lanes.waiting", destination, reason, sum(each.behind for each in blocked)),
        Gauge("relay.lanes.age", destination, reason, max(each.age_s for each in blocked)),
    )
    return [each for each in gauges if each.value]
