"""Samples the gauges that need a query: one replica takes each sample, and all replicas read it."""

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
from relay.endpoints.counts import Census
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

# Where the count of one destination's jobs stops. With many destinations it stops earlier, so that the counts of all
# together stay below TOTAL_COUNT_CAP, but not before MIN_COUNT_CAP. The full count gives the numbers beyond.
COUNT_CAP = 5_000
TOTAL_COUNT_CAP = 40_000
MIN_COUNT_CAP = 100
# Where the count of the jobs blocked in one lane stops, and how many lanes are examined for all destinations together.
BLOCKED_JOBS_CAP = 100
MAX_LANES = 500
# While nothing happens, a sample is read again after this many times `every_s`.
_IDLE_FACTOR = 6
# Among many endpoints some jobs always wait. That keeps no replica busy, but each minute of a chart needs a sample.
_ENDPOINTS_FACTOR = 4
# A full count pauses for the sample after so many seconds, so that no gauge or mark waits for its end. Before the
# database sleeps, it gets longer.
_COUNT_BUDGET_S, _LAST_COUNT_S = 2.0, 30.0
# A job that is later than this is no work in progress.
_LATE_S = 60.0
_CAPPED = "relay.count.capped"
# The numbers of a destination that have a gauge.
_STATES = frozenset({"due", "later", "retrying", "scheduled", "blocked", "dead"})


class Sampler:
    """Reads the latest sample with each step, and takes a new one if that is `every_s` old.

    If no job waits and none was settled since the latest sample, a new one is taken only when that is six times as old;
    four times if only jobs of endpoints wait.

    Samples are also rarer while they are slow (`relay.rules.cooldown`). While a long transaction holds vacuum back,
    each sample stores a mark (see `relay.maintenance.watermark`), so that the next one can skip the dead rows.

    While there are jobs to count, a full count precedes the sample, as often as its duration allows. While
    that count is known to be unchanged, the sample itself counts only few jobs.

    A lock lets only one replica take a sample. So the database does this work once an interval, however many replicas
    there are and however often their metrics are read. Each step also writes the attempts in `tally` to outbox.traffic,
    and the times of its successes for the finding about web pages.
    """

    def __init__(
        self,
        database: Database,
        tally: Counters,
        *,
        locked_by: str,
        clock: DatabaseClock,
        every_s: Callable[[], float],
        rng: random.Random,
        incidents: IncidentTracker | None = None,
    ) -> None:
        self._database = database
        self._tally = tally
        self._traffic = TrafficWriter(tally)
        self._clock = clock
        self._clock_reported = False
        self._locked_by = locked_by
        # At which age a sample is replaced, in seconds. A reload may change it.
        self._every_s = every_s
        self._rng = rng
        self._cooldown = Cooldown()
        self._cooldown_s = 0.0
        self._findings = FindingsReader(database, incidents)
        self._topics = TopicGauges(self._findings.read)
        self._marker = WatermarkUpdater()
        self._wanted = known_migrations()
        self._taken_s = time.monotonic()
        #: The full count, which also tells other loops that they have nothing to look for.
        self.shared_count = SharedCount(database)
        #: The dead rows of the job table if vacuum is held back, otherwise 0; None before the first sample.
        self.unremovable_rows: float | None = None
        #: The latest sample; empty before the first one.
        self.gauges: list[Gauge] = []
        #: The mark of that sample; None unless vacuum is held back.
        self.watermark: Watermark | None = None
        #: How the database's schema compares with this version's, as of the last step; None before the first one.
        self.schema: SchemaComparison | None = None

    @property
    def age_s(self) -> float:
        """Seconds since any replica took the latest sample; before the first one, since this replica started."""
        return time.monotonic() - self._taken_s

    async def step(self) -> float:
        """Reads the sample if that is due; returns the seconds until the next step."""
        if self.shared_count.is_counting or self.age_s >= self._rest_factor() * self._every_s():
            await self._count_and_sample()
        return 0.0 if self.shared_count.is_counting else self._every_s() * self._rng.uniform(0.8, 1.2)

    async def force_sample(self) -> None:
        """Takes a new sample whatever the age of the latest, since the database keeps it while it sleeps."""
        await self._count_and_sample(renew=True)

    async def flush(self) -> None:
        """Writes the last attempts of a replica that stops, which has no time for a count."""
        if self.age_s >= self._rest_factor() * self._every_s():
            await self._sample()

    async def _count_and_sample(self, *, renew: bool = False) -> None:
        """Takes a full count if the last sample had jobs, and then a sample.

        If the last sample had no jobs and the new one has too many to count, the count and a second sample follow.
        """
        had_jobs, for_s = _has_jobs(self.gauges), _LAST_COUNT_S if renew else _COUNT_BUDGET_S
        if not had_jobs:
            self.shared_count.clear()
        elif renew or self.shared_count.is_counting or self.age_s >= self._every_s():
            await self.shared_count.refresh(every_s=0.0 if renew else self._every_s(), for_s=for_s)
        if renew or self.age_s >= self._every_s():
            await self._topics.refresh(self.gauges, every_s=0.0 if renew else self._every_s())
        await self._sample(renew=renew)
        is_capped = any(each.name == _CAPPED for each in self.gauges)
        if not had_jobs and (is_capped or (renew and _has_jobs(self.gauges))):
            await self.shared_count.refresh(every_s=0.0, for_s=for_s)
            await self._sample(renew=True)
        await self.check_incidents(before_sleep=renew)

    async def check_incidents(self, *, before_sleep: bool) -> None:
        """Opens and closes incidents, if the sample that this replica has just taken calls for a check."""
        await self._findings.check_incidents(self.gauges, every_s=self._every_s(), before_sleep=before_sleep)

    def _rest_factor(self) -> int:
        """The multiple of `every_s` after which an idle database's sample is read again; 0 if it is not idle."""
        usable = self.schema is not None and self.schema.usable and bool(self.gauges)
        waiting = _backlog(self.gauges).keys()
        if not usable or self._tally.last_settle_s >= self._taken_s or waiting - {ALL_ENDPOINTS}:
            return 0
        return _ENDPOINTS_FACTOR if waiting else _IDLE_FACTOR

    async def _sample(self, *, renew: bool = False) -> None:
        """Reads the sample, the database's clock and its schema version."""
        now_s, backlog = time.monotonic(), dict[str, Counter[str]]()
        async with self._database.transaction() as transaction:
            await self._clock.synchronize(transaction)
            self._report_clock()
            [(locked,)] = await transaction.fetch("sample_lock", {})
            samples = await transaction.fetch("sample", {})
            latest = [(row.age_s, row.gauges) for row in samples]
            mark = watermarks.deserialize(samples[0].mark) if samples else None
            is_due = renew or all(age_s >= max(self._every_s(), self._cooldown_s) for age_s, _ in latest)
            if locked and is_due:
                began_s = time.monotonic()
                gauges, mark = await self._take(transaction, mark)
                gauges += self._topics.gauges
                self._cooldown_s = self._cooldown.pause_s(time.monotonic() - began_s)
                written = {"locked_by": self._locked_by, "gauges": as_jsonb(gauges), "mark": watermarks.serialize(mark)}
                await transaction.fetch("sample_write", written)
                latest, backlog = [(0.0, gauges)], _backlog(gauges)
            elif is_due and latest:
                await self._read_vacuum(transaction)
            # The next waking compares the schema anyway.
            if not renew:
                applied = await transaction.fetch("migrations", {})
                self.schema = await add_problems(compare_migrations(list(applied), self._wanted), transaction)
            await self._traffic.write(transaction, backlog)
            await write_successes(transaction, self._tally, self._clock)
        for age_s, gauges in latest:
            self._taken_s = now_s - age_s
            self.gauges = [Gauge(*each) for each in gauges]
        self.watermark = mark
        if self.gauges and not is_due:
            dead_rows = sum(each.value for each in self.gauges if each.name == "relay.table.dead_rows")
            self.unremovable_rows = dead_rows if mark else 0.0

    async def _read_vacuum(self, transaction: Transaction) -> tuple[Row, bool]:
        """Returns the row of vacuum.sql, and whether vacuum is held back.

        Claims need to know that most when samples fail, so they learn it at once, whatever becomes of the sample.
        """
        [vacuum] = await transaction.fetch("vacuum", {})
        held_back = vacuum.lasting and vacuum.dead_rows >= MIN_DEAD_TUPLES
        self.unremovable_rows = vacuum.dead_rows if held_back else 0.0
        return vacuum, held_back

    async def _take(self, transaction: Transaction, last: Watermark | None) -> tuple[list[Gauge], Watermark | None]:
        """Returns a new sample, and its mark if vacuum is held back."""
        vacuum, held_back = await self._read_vacuum(transaction)
        count, most = (
            self.shared_count.count,
            min(COUNT_CAP, MIN_COUNT_CAP) if self.shared_count.is_unchanged else COUNT_CAP,
        )
        mark, listing = await self._marker.advance(transaction, last) if held_back else (None, None)
        [endpoints] = await transaction.fetch(*counts_statement(most))
        [scope] = await transaction.fetch("sample_scope", {"cap": COUNT_CAP})
        self._findings.set_hints(scope.into(IncidentHints))
        of_jobs = await _of_jobs(transaction, scope, listing, count, most=most, running=_has_late_jobs(self.gauges))
        census = merge_full_count(endpoints.into(Census), count)
        return [*of_jobs, *_of_timers(scope), *_of_endpoints(census), *_of_vacuum(vacuum, marked=held_back)], mark

    def _report_clock(self) -> None:
        """Logs once when this machine's clock and the database's differ, and once when they agree again."""
        if self._clock.is_skewed and not self._clock_reported:
            event(logging.WARNING, "clock_differs", ahead_of_database_s=round(self._clock.offset_s or 0.0, 1))
        elif self._clock_reported and not self._clock.is_skewed:
            event(logging.INFO, "clock_agrees")
        self._clock_reported = self._clock.is_skewed


def cap_per_destination(registered: int) -> int:
    """Where the counts of one destination stop if this many are registered, which bounds the cost of a sample."""
    return min(COUNT_CAP, per_destination(TOTAL_COUNT_CAP, registered, minimum=MIN_COUNT_CAP))


async def _of_jobs(
    transaction: Transaction,
    scope: Row,
    listing: UnfinishedListing | None,
    count: BacklogCount | None,
    *,
    most: int,
    running: bool,
) -> list[Gauge]:
    """Returns the gauges of jobs and lanes, without those that are 0: thousands of destinations may have no jobs.

    `listing` has the unfinished jobs, if a mark has given them. No count of its own goes beyond `most` jobs. The
    `running` jobs are counted only on request, since their index has a dead entry for each delivery.
    """
    cap = min(most, cap_per_destination(scope.registered))
    rows = await transaction.fetch("status", status_parameters(listing, cap=cap, running=running, count=count))
    names, gauges = list[str](), list[Gauge]()
    with_bad_jobs = await _with_only_bad_jobs_due(transaction, rows, count) if count else set()
    async for part in iter_batches(rows):
        for each in (uncap_destination(found, count) for found in build_destination_statuses(part, listing, cap=cap)):
            gauges += _of_destination(each)
            if count and each.outlook:
                gauges += _of_held(each, count.for_destination(each.name))
                gauges += _of_urgency(each, count.for_destination(each.name), are_bad=each.name in with_bad_jobs)
            else:
                names.append(each.name)
    some = {
        **lanes_parameters(names, listing, MAX_LANES, count),
        "show": None,
        "cap": BLOCKED_JOBS_CAP,
        "retired": False,
    }
    lanes = [row.into(WaitingLane) for row in await transaction.fetch("lanes", some)]
    [(unrouted,)] = await transaction.fetch("unrouted", {"cap": most})
    unrouted, more = uncap_unrouted(unrouted, count) if unrouted >= most else (unrouted, False)
    of_lanes = _of_lanes(lanes)
    disagreeing = find_disagreements(await transaction.fetch(*FINGERPRINTS_STATEMENT) if scope.compared else [])
    return [
        *gauges,
        *of_lanes,
        *(Gauge("relay.destination.disagreement", name, "", 1.0) for name in disagreeing),
        Gauge("relay.jobs.unrouted", "", "", unrouted),
        *([Gauge(_CAPPED, "", "unrouted", 1.0)] if more else []),
        *(Gauge(_CAPPED, name, "lanes", 1.0) for name in sorted({each.destination for each in of_lanes})),
        Gauge("relay.count.age", "", "", count.age_s if count else 0.0),
    ]


def _of_timers(scope: Row) -> list[Gauge]:
    return [
        Gauge("relay.timers.lateness", "", "", scope.timer_late_s or 0.0),
        Gauge("relay.timers.set_aside", "", "", scope.timers_set_aside),
    ]


def _of_endpoints(census: Census) -> list[Gauge]:
    states = {"active": census.healthy, "failing": census.failing, "paused": census.paused, "disabled": census.disabled}
    capped = {"waiting": census.waiting_more, "dead": census.dead_more}
    return [
        *(Gauge(_CAPPED, ALL_ENDPOINTS, state, 1.0) for state, more in capped.items() if more),
        *(Gauge("relay.endpoints", "", state, endpoints) for state, endpoints in states.items()),
        Gauge("relay.endpoint.backlog", "", "", census.waiting),
        Gauge("relay.endpoint.dead_letters", "", "", census.dead),
        Gauge("relay.tenants.failing", "", "", census.failing_tenants),
        Gauge("relay.tenants.newly_failing", "", "", census.newly_failing_tenants),
    ]


def _of_vacuum(vacuum: Row, *, marked: bool) -> list[Gauge]:
    holder = vacuum_holder(vacuum, has_watermark=marked)
    return [
        *([Gauge("relay.vacuum.holder", "", holder.label, holder.dead_rows)] if holder else []),
        Gauge("relay.vacuum.held", "", "", vacuum.held_s),
        Gauge("relay.vacuum.horizon", "", "", vacuum.held_transactions),
        Gauge("relay.table.dead_rows", "", "", vacuum.dead_rows),
    ]


def _has_jobs(gauges: Sequence[Gauge]) -> bool:
    has_unrouted = any(each.name == "relay.jobs.unrouted" and each.value for each in gauges)
    return bool(_backlog(gauges)) or has_unrouted or _has_late_jobs(gauges)


def _has_late_jobs(gauges: Sequence[Gauge]) -> bool:
    """Whether an alert may rest on a few jobs. Its gauge must not drop to 0 while all of them are running."""
    least = {"relay.backlog.lateness": _LATE_S, "relay.destination.failing": 1.0}
    return any(each.name in least and each.value >= least[each.name] for each in gauges)


def _backlog(gauges: Sequence[Gauge]) -> dict[str, Counter[str]]:
    """Returns `backlog`, `dead` and `capped` of outbox.traffic for each destination that has waiting or dead jobs."""
    columns = {
        "relay.backlog.due": "backlog",
        "relay.backlog.later": "backlog",
        "relay.backlog.blocked": "backlog",
        "relay.dead.letters": "dead",
        "relay.endpoint.backlog": "backlog",
        "relay.endpoint.dead_letters": "dead",
    }
    found: dict[str, Counter[str]] = {}
    for each in gauges:
        if each.name in columns and each.value:
            found.setdefault(each.destination or ALL_ENDPOINTS, Counter())[columns[each.name]] += int(each.value)
    for each in gauges:
        if each.name == _CAPPED and each.destination in found and each.reason != "lanes":
            found[each.destination]["capped"] = 1
    return found


def _of_destination(each: DestinationStatus) -> list[Gauge]:
    to_send = each.due + each.retrying + each.running
    values = {
        "relay.backlog.due": each.due,
        "relay.backlog.age": each.oldest_due_age_s or 0.0,
        "relay.backlog.lateness": (each.outlook.overdue_s or 0.0) if each.outlook and each.paused_why is None else 0.0,
        "relay.backlog.later": each.later,
        "relay.backlog.retrying": each.retrying,
        "relay.backlog.scheduled": each.scheduled,
        "relay.backlog.blocked": each.blocked,
        "relay.dead.letters": each.dead,
        "relay.destination.paused": each.paused_why is not None,
        "relay.destination.failing": each.failing_since is not None and each.paused_why is None and to_send > 0,
        "relay.jobs.orphaned": each.unfinished if each.retired or not each.registered else 0,
    }
    capped = [Gauge(_CAPPED, each.name, state, 1.0) for state in each.capped if state in _STATES]
    return [*(Gauge(name, each.name, "", float(value)) for name, value in values.items() if value), *capped]


async def _with_only_bad_jobs_due(transaction: Transaction, rows: Sequence[Row], count: BacklogCount) -> set[str]:
    """Returns the working destinations whose due jobs are all early tries, or retries behind an excused breaker."""
    counts = {
        row.name: count.for_destination(row.name)
        for row in rows
        if row.failing_since is None and row.name in count.counts
    }
    early = {name for name, each in counts.items() if 0 < each.due == each.due_early}
    names = [name for name, each in counts.items() if 0 < each.due == each.due_retries and name not in early]
    published = await transaction.fetch("conditions", {"destinations": names}) if names else []
    return early | {row.name for row in published if summarize(row.replicas, row.states, row.now_epoch_s).excused}


def _of_urgency(each: DestinationStatus, count: JobCounts, *, are_bad: bool) -> list[Gauge]:
    """Returns the urgent age where it may be below the age. It is stored even if it is 0, since the age stands in."""
    age_s = 0.0 if are_bad else urgent_age_s(count, each.done_per_s)
    return [] if age_s is None else [Gauge("relay.backlog.urgent_age", each.name, "", age_s)]


def _of_held(each: DestinationStatus, count: JobCounts) -> list[Gauge]:
    """Returns the gauges of `_of_lanes` from a full count."""
    found: dict[str, list[BlockedLanes]] = {}
    for why, (lanes, behind, age_s) in count.held.items():
        reason = "paused" if each.paused_why is not None and why != "dead" else why
        if reason in LANE_BLOCK_REASONS:
            found.setdefault(reason, []).append(BlockedLanes(int(lanes), int(behind), age_s))
    return [gauge for reason, some in found.items() for gauge in _of_reason(each.name, reason, some)]


def _of_lanes(lanes: Sequence[WaitingLane]) -> list[Gauge]:
    """Adds up the lanes with waiting jobs that cannot advance, by destination and reason."""
    found: dict[tuple[str, str], list[BlockedLanes]] = {}
    for each in lanes:
        if each.behind and each.why in LANE_BLOCK_REASONS:
            found.setdefault((each.destination, each.why), []).append(BlockedLanes(1, each.behind, each.age_s))
    return [gauge for (destination, reason), some in found.items() for gauge in _of_reason(destination, reason, some)]


def _of_reason(destination: str, reason: str, some: Sequence[BlockedLanes]) -> list[Gauge]:
    gauges = (
        Gauge("relay.lanes.blocked", destination, reason, sum(each.lanes for each in some)),
        Gauge("relay.lanes.waiting", destination, reason, sum(each.behind for each in some)),
        Gauge("relay.lanes.age", destination, reason, max(each.age_s for each in some)),
    )
    return [each for each in gauges if each.value]
