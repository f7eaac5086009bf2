"""A snapshot of the outbox: every destination, the lanes that have waited longest, and the live replicas."""

from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from datetime import datetime
from typing import Literal

from relay.database.connection.pool import Database
from relay.database.row import Row
from relay.database.statements import Parameters
from relay.endpoints.summary import EndpointSummary, load_summary, merge_full_count
from relay.engine.fleet.fingerprints import FINGERPRINTS_STATEMENT, find_disagreements
from relay.engine.vacuum import unfinished_jobs, watermarks
from relay.model.captures import ERROR_DESTINATION
from relay.model.endpoints import ALL_ENDPOINTS
from relay.model.finding import Finding
from relay.model.fleet import HEARTBEAT_S, Disagreement
from relay.model.traffic import LastDelivery, Traffic
from relay.model.watermarks import UnfinishedListing
from relay.multidb.sleep_status import Asleep, fallback_condition, sleep_status
from relay.operator.progress import ProgressCallback, no_progress
from relay.operator.status import backlog, full_count
from relay.operator.status.backlog import UNROUTED
from relay.operator.status.last_delivery import last_deliveries
from relay.operator.status.traffic import parse_discards, parse_recent_traffic
from relay.operator.status.vacuum import VacuumHolder, vacuum_holder
from relay.rules.diagnosis.backlog import BacklogCount, JobCounts, Outlook, build_outlook
from relay.rules.diagnosis.destination_condition import Condition, LastError, describe_blocker, summarize
from relay.text.counts import pluralize

# The cap of each count in status.sql: for all destinations together, and the minimum for one destination. Each counted
# row can be on a page of its own, and there are five such counts: with 100 destinations, status.sql reads fewer than
# 20,000 pages.
COUNT_CAP = 2_000
MIN_CAP_PER_DESTINATION = 20
# How many lanes lanes.sql scans for all destinations together, at least one for each, and how many of them it returns.
MAX_LANES_SCANNED = 250
MAX_LANES_SHOWN = 10
# The limits of a full count that the caller takes itself. While no number has reached its cap, every caller counts
# so many jobs, for so many seconds. Otherwise only a command counts, for longer.
_SMALL_COUNT, _SMALL_COUNT_S = 50_000, 5.0
_OWN_COUNT_S = 15.0
# A backlog of so many jobs takes seconds to count, so its count can be many minutes old.
_LARGE_BACKLOG = 50_000
# The counts that are taken from a full count together, so that a job that has changed its state is counted once.
_UNFINISHED = ("due", "later", "retrying", "scheduled", "running", "blocked")
_DEAD = ("dead", "standing_lanes")
_FAULTS = "unusable rows of captured tables; see `relay capture`"


@dataclass(frozen=True, slots=True)
class DestinationStatus:
    """The state of one destination. Ages are in seconds, rates per second.

    `later` jobs are `retrying` or `scheduled`. `standing_lanes` are blocked by a dead job. `capped` names the
    numbers that mean "or more"; `blocked_more` says the same of `blocked`. `outlook` is None if no job waits or runs,
    and without a full count. `condition` is what the live replicas know of it,
    None if no replica is connected or visits. `last_5_min` and `last_hour` have the attempts of all replicas,
    None without any. `disagreement` is None unless live replicas have had different URLs or secrets for longer than a
    rollout. `discarded_last_hour` has the number of jobs for each rule that has discarded any.

    Since `failing_since`, attempts have failed and none has succeeded. `last_error` is the newest one of the last 10
    minutes, or of a job that is still not delivered.
    """

    name: str
    registered: bool
    retired: bool
    paused_why: str | None
    due: int
    oldest_due_age_s: float | None
    later: int
    running: int
    blocked: int
    blocked_more: bool
    dead: int
    standing_lanes: int
    done_per_s: float
    condition: Condition | None = None
    last_5_min: Traffic | None = None
    last_hour: Traffic | None = None
    disagreement: Disagreement | None = None
    discarded_last_hour: dict[str, int] = field(default_factory=dict)
    retrying: int = 0
    scheduled: int = 0
    failing_since: datetime | None = None
    last_error: LastError | None = None
    capped: list[str] = field(default_factory=list)
    outlook: Outlook | None = None
    last_delivery: LastDelivery | None = None

    @property
    def unfinished(self) -> int:
        """The jobs that wait or run."""
        return self.due + self.later + self.running + self.blocked

    @property
    def waiting(self) -> int:
        """The unfinished jobs, except those that are scheduled for later."""
        return self.outlook.waiting if self.outlook else self.due + self.retrying + self.running + self.blocked

    @property
    def is_waiting_capped(self) -> bool:
        """Whether `waiting` means "or more"."""
        return self.display_cap("due", "retrying", "running", "blocked") is not None

    def display_cap(self, *names: str) -> int | None:
        """The `cap` with which these numbers or their sum are printed: 0 if one means "or more", otherwise None."""
        return 0 if any(name in self.capped for name in names) else None

    @property
    def delay_reason(self) -> str | None:
        """Why replicas send nothing to it, or less than they could; None if nothing is wrong."""
        remarks = [
            f"paused: {self.paused_why}" if self.paused_why else "",
            "retired" if self.retired else "",
            "" if self.registered else _FAULTS if self.name == ERROR_DESTINATION else "not registered",
        ]
        return ", ".join(filter(None, remarks)) or describe_blocker(self.condition)


@dataclass(frozen=True, slots=True)
class LiveReplica:
    """A live replica, and for how many seconds it has been running."""

    name: str
    version: str
    connected_s: float


@dataclass(frozen=True, slots=True)
class WaitingLane:
    """A lane with jobs behind its holder, or with a dead holder.

    `why` tells what keeps the holder: dead, running, retired, paused, backoff, scheduled or due. `behind` counts the
    jobs behind it; `cap` means "or more".
    """

    destination: str
    entity_key: str
    holder: int
    why: str
    behind: int
    age_s: float


@dataclass(frozen=True, slots=True)
class Status:
    """Everything that `relay status` shows.

    Where the unfinished or the dead jobs reach `cap`, their numbers are from the full count at `counted_at`, like each
    `outlook`. Without a full count they stop at `cap`, and `capped` or `unrouted_more` says so. A lane's `behind`
    always stops at `cap`. `lanes` are those with the oldest holders, among each destination's most delayed lanes and a
    sample of its others. `vacuum_holder` is None unless somebody holds back vacuum. `destinations` and `lanes` leave
    the endpoints out. `endpoints` has them all together, and is None if they are not enabled and none exists. `asleep`
    is None unless the database sleeps: then it has no `replicas`, and is served nevertheless. Only
    `relay.operator.findings.diagnosis.examine` fills `findings` and `next_timer_at`. `count_age_s` is the count's age.
    """

    cap: int
    destinations: list[DestinationStatus]
    lanes: list[WaitingLane]
    unrouted: int
    replicas: list[LiveReplica]
    vacuum_holder: VacuumHolder | None
    endpoints_enabled: bool = False
    endpoints: EndpointSummary | None = None
    asleep: Asleep | None = None
    findings: list[Finding] = field(default_factory=list)
    counted_at: datetime | None = None
    unrouted_more: bool = False
    next_timer_at: datetime | None = None
    count_age_s: float | None = None

    @property
    def is_served(self) -> bool:
        """Whether a replica is connected, or visits the database while it sleeps."""
        return bool(self.replicas or self.asleep)

    @property
    def reaches_cap(self) -> bool:
        """Whether a number has reached `cap`, and so may be that of `counted_at`."""
        numbers = [self.unrouted, *(max(each.unfinished, each.dead) for each in self.destinations)]
        if self.endpoints:
            numbers += [self.endpoints.counts.waiting, self.endpoints.counts.dead]
        return max(numbers) >= self.cap

    @property
    def has_unfinished(self) -> bool:
        """Whether any job waits, runs, is unrouted or is a dead letter."""
        if self.unrouted or (self.endpoints and (self.endpoints.counts.waiting or self.endpoints.counts.dead)):
            return True
        return any(each.due or each.later or each.running or each.blocked or each.dead for each in self.destinations)


@dataclass(frozen=True, slots=True)
class Forecast:
    """The effect that a change would have. `changes` is false if nothing would change."""

    changes: bool
    sentence: str


async def load_status(database: Database, registered: int, *, may_count: bool = False) -> Status:
    """Returns the snapshot; see `load_status_and_count`."""
    found, _ = await load_status_and_count(database, registered, may_count=may_count)
    return found


async def load_status_and_count(
    database: Database, registered: int, *, may_count: bool, progress: ProgressCallback = no_progress
) -> tuple[Status, BacklogCount | None]:
    """Returns the snapshot, and the full count that it has used. `registered` is the number of destinations.

    The cost does not grow with the table, unless the caller `may_count` and the replicas have no count that helps.
    """
    cap = per_destination(COUNT_CAP, registered, minimum=MIN_CAP_PER_DESTINATION)
    samples, [vacuum], setting, counts = await database.transact(
        ("sample", {}), ("vacuum", {}), ("endpoint_setting", {}), ("backlog", {})
    )
    mark = watermarks.deserialize(samples[0].mark) if samples else None
    listing = await watermarks.list_unfinished_since(database, mark)
    found, [(unrouted,)], replicas, visits, published, attempts, fingerprints = await database.transact(
        ("status", status_parameters(listing, cap=cap, running=True)),
        ("unrouted", {"cap": cap}),
        ("replicas", {}),
        ("last_visit", {}),
        ("conditions", {"destinations": None}),
        ("traffic_recent", {}),
        FINGERPRINTS_STATEMENT,
    )
    known = {row.name: summarize(row.replicas, row.states, row.now_epoch_s) for row in published}
    traffic, discards = parse_recent_traffic(attempts), parse_discards(attempts)
    disagreeing, sleep = find_disagreements(fingerprints), sleep_status(visits, replicas)
    last = await last_deliveries(database, [ALL_ENDPOINTS, *(row.name for row in found)])
    destinations = [
        replace(
            each,
            last_delivery=last[each.name],
            condition=known.get(each.name) or fallback_condition(each.name, visits, replicas),
            last_5_min=traffic.get((each.name, 5)),
            last_hour=traffic.get((each.name, 60)),
            disagreement=disagreeing.get(each.name),
            discarded_last_hour=discards.get(each.name, {}),
        )
        for each in build_destination_statuses(found, listing, cap=cap)
    ]
    enabled = any(row.enabled for row in setting)
    endpoints = replace(await load_summary(database, traffic), last_delivery=last[ALL_ENDPOINTS]) if setting else None
    snapshot = Status(
        cap=cap,
        destinations=destinations,
        lanes=[],
        unrouted=unrouted,
        replicas=[row.into(LiveReplica) for row in replicas],
        vacuum_holder=vacuum_holder(vacuum, has_watermark=mark is not None),
        endpoints_enabled=enabled,
        endpoints=endpoints if endpoints and (enabled or endpoints.counts.total) else None,
        asleep=sleep,
        unrouted_more=unrouted >= cap,
    )
    count = await _count_for(
        database, snapshot, backlog.deserialize(counts), may_count=may_count, marked=mark is not None, progress=progress
    )
    some = lanes_parameters([each.name for each in destinations], listing, MAX_LANES_SCANNED, count)
    [lanes] = await database.transact(("lanes", {**some, "show": MAX_LANES_SHOWN, "cap": cap, "retired": True}))
    return replace(_corrected(snapshot, count), lanes=[row.into(WaitingLane) for row in lanes]), count


async def _count_for(
    database: Database,
    snapshot: Status,
    shared: BacklogCount | None,
    *,
    may_count: bool,
    marked: bool,
    progress: ProgressCallback,
) -> BacklogCount | None:
    """Returns the full count for a snapshot. While vacuum is held back, even a small backlog is slow to count."""
    recent = shared if shared and shared.is_recent else None
    if not _is_capped(snapshot):
        if not snapshot.has_unfinished:
            return None
        if marked:
            return recent
        return await full_count.count_with_timeout(database, shared, max_jobs=_SMALL_COUNT, timeout_s=_SMALL_COUNT_S)
    if may_count and _is_capped(_corrected(snapshot, recent)):
        return await full_count.count_with_timeout(
            database, shared, max_jobs=backlog.MAX_COUNTED_JOBS, timeout_s=_OWN_COUNT_S, progress=progress
        )
    return recent


def _is_capped(snapshot: Status) -> bool:
    """Whether a count of jobs is only a lower bound."""
    census = snapshot.endpoints.counts if snapshot.endpoints else None
    of_destinations = any(each.display_cap(*_UNFINISHED, *_DEAD) is not None for each in snapshot.destinations)
    return of_destinations or snapshot.unrouted_more or bool(census and (census.waiting_more or census.dead_more))


def _corrected(snapshot: Status, count: BacklogCount | None) -> Status:
    if count is None:
        return snapshot
    unrouted, more = uncap_unrouted(snapshot.unrouted, count) if snapshot.unrouted_more else (snapshot.unrouted, False)
    if endpoints := snapshot.endpoints:
        census, own = merge_full_count(endpoints.counts, count), count.for_destination(ALL_ENDPOINTS)
        is_known = count.complete and census.waiting and not census.waiting_more
        known = build_outlook(own, census.waiting + own.running, is_sending=False) if is_known else None
        endpoints = replace(endpoints, counts=census, outlook=known)
    destinations = [uncap_destination(each, count) for each in snapshot.destinations]
    return replace(
        snapshot,
        destinations=destinations,
        unrouted=unrouted,
        unrouted_more=more,
        endpoints=endpoints,
        counted_at=count.counted_at,
        count_age_s=count.age_s,
    )


def uncap_unrouted(at_least: int, count: BacklogCount | None) -> tuple[int, bool]:
    """Returns the number of unrouted jobs, whose count has reached its cap, and whether it still means "or more"."""
    if count is None or (jobs := count.for_destination(UNROUTED).unrouted) < at_least:
        return at_least, True
    return jobs, not count.complete


def uncap_destination(each: DestinationStatus, count: BacklogCount | None) -> DestinationStatus:
    """Returns a destination with its `outlook`, and the numbers of a full count in place of those that are capped.

    A count that has fewer jobs than have just been seen is out of date, and corrects nothing. So is one whose
    large backlog of due jobs has gone since.
    """
    if count is None:
        return each
    own = count.for_destination(each.name)
    has_drained = "due" not in each.capped and own.due >= each.due + _LARGE_BACKLOG
    is_still_valid = own.unfinished >= each.unfinished and not has_drained
    for names, is_current in ((_UNFINISHED, is_still_valid), (_DEAD, own.dead >= each.dead)):
        if is_current and each.display_cap(*names) is not None:
            numbers = {name: getattr(own, name) for name in names}
            capped = {*each.capped} - {*names} if count.complete else {*each.capped, *names}
            each = replace(each, **numbers, capped=sorted(capped), blocked_more="blocked" in capped)
    if not (count.complete and each.unfinished and each.display_cap(*_UNFINISHED) is None):
        return each
    if each.unfinished == each.scheduled and own.unfinished != own.scheduled:
        own = JobCounts()  # the late jobs were delivered since the count
    own = replace(own, retrying=each.retrying, scheduled=each.scheduled)
    is_sending = each.delay_reason is None and each.failing_since is None
    attempt_s = each.last_5_min.p50_s if each.last_5_min else None
    return replace(each, outlook=build_outlook(own, each.unfinished, is_sending=is_sending, attempt_s=attempt_s))


def status_parameters(
    listing: UnfinishedListing | None, *, cap: int, running: bool, count: BacklogCount | None = None
) -> Parameters:
    """Returns the parameters of status.sql, which does not count what the `listing` already has.

    The listing has the unfinished jobs as read from a mark, which skips dead rows; see `relay.engine.vacuum.watermarks`.
    """
    known = count.counts if count and count.complete else {}
    large = [name for name, each in known.items() if each.unfinished >= max(_LARGE_BACKLOG, 2 * cap)]
    return {"cap": cap, "running": running, "left_out": list(listing.excluded) if listing else None, "large": large}


def build_destination_statuses(
    rows: Sequence[Row], listing: UnfinishedListing | None, *, cap: int
) -> list[DestinationStatus]:
    """Returns the rows of status.sql, with the counts that it left to the `listing`."""
    counts = unfinished_jobs.count_by_destination(listing.jobs, cap=cap) if listing else {}

    def filled(each: DestinationStatus) -> DestinationStatus:
        if listing is None or each.name in listing.excluded:
            return each
        return replace(each, **counts.get(each.name, unfinished_jobs.JobCounts())._asdict())

    def with_capped(each: DestinationStatus, row: Row) -> DestinationStatus:
        caps = dict.fromkeys(_UNFINISHED, row.cap) | dict.fromkeys(_DEAD, cap)
        capped = {name for name, most in caps.items() if getattr(each, name) >= most}
        capped |= {name for name, more in (("blocked", each.blocked_more), ("done_per_s", row.rate_more)) if more}
        return replace(each, capped=sorted(capped))

    return [with_capped(filled(row.into(DestinationStatus)), row) for row in rows]


def lanes_parameters(
    names: Sequence[str], listing: UnfinishedListing | None, lanes: int, count: BacklogCount | None
) -> Parameters:
    """Returns the parameters of lanes.sql with which these destinations share so many `lanes`."""
    max_lanes = per_destination(lanes, len(names))
    first_ids = None if listing is None else unfinished_jobs.blocking_head_ids(listing.jobs, limit=max_lanes)
    late_ids = [job_id for name in names for job_id in count.for_destination(name).lane_ids] if count else []
    left_out = list(listing.excluded) if listing else []
    return {
        "destinations": list(names),
        "max_lanes": max_lanes,
        "first_ids": first_ids,
        "left_out": left_out,
        "late_ids": late_ids,
    }


def forecast(status: Status, destination: str, verb: Literal["pause", "resume"], *, now: bool) -> Forecast:
    """Returns what a pause or resumption of the destination would do. With `now`, replicas also end their own waits."""
    found = next((each for each in status.destinations if each.name == destination), None)
    paused_why, due = (found.paused_why, found.due) if found else (None, 0)
    jobs, effects = pluralize(due, "due job", cap=found.display_cap("due") if found else None), []
    if verb == "pause":
        waits = f"{jobs} and all new jobs would wait"
        effects.append("pausing again would replace the reason and the end time" if paused_why else waits)
    if verb == "resume" and paused_why:
        reason = None if now else describe_blocker(found.condition if found else None)
        when = " at the next visit or wake request" if status.asleep else ""
        effects.append(f"{jobs} could start" + (f", but {reason}" if reason else when))
    if now:
        woken = ", if the database were awake" if status.asleep else ""
        effects.append(f"every replica would send it a request within {HEARTBEAT_S:g} s{woken}")
    state = f"paused: {paused_why}" if paused_why else "not paused"
    return Forecast(changes=bool(effects), sentence="; ".join([f"{destination} is {state}", *effects]))


def per_destination(total: int, destinations: int, *, minimum: int = 1) -> int:
    """Returns the share of `total` for each destination, at least `least`."""
    return max(minimum, total // max(1, destinations))
