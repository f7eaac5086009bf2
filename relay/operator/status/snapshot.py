"""A snapshot of the outbox: every destination, the lanes that have waited longest, and the live replicas.

To keep the snapshot cheap, its counts stop at a cap. Capped numbers are then replaced from the *full count*, a slower
count of all unfinished jobs and dead letters that replicas compute periodically and share; see full_count.py.
"""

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
from relay.model.subscription import UnlistedTopic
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

# Each count in status.sql stops at a cap. COUNT_CAP is divided among the destinations, but each destination gets at
# least the minimum. There are five such counts, and each counted row can be on a different page, so with 100
# destinations status.sql reads fewer than 20,000 pages.
COUNT_CAP = 2_000
MIN_CAP_PER_DESTINATION = 20
# How many lanes (per-entity job queues) lanes.sql scans in total, and how many it returns. At least one lane per
# destination is scanned.
MAX_LANES_SCANNED = 250
MAX_LANES_SHOWN = 10
# Limits for counting the whole backlog on demand. If no count from status.sql has reached its cap, the backlog is
# small, and any caller counts it within these job and time limits. Otherwise, only CLI commands count it, with the
# longer timeout.
_SMALL_COUNT, _SMALL_COUNT_TIMEOUT_S = 50_000, 5.0
_COMMAND_COUNT_TIMEOUT_S = 15.0
# A backlog of this many jobs takes seconds to count, so its stored count can be many minutes old.
_LARGE_BACKLOG = 50_000
# If one field in a tuple is capped, all fields in that tuple are taken from the older count of the whole backlog.
# Mixing the two sources could count a job twice if its status changed in between.
_UNFINISHED_FIELDS = ("due", "later", "retrying", "scheduled", "running", "blocked")
_DEAD_FIELDS = ("dead", "standing_lanes")
_CAPTURE_ERRORS_NOTE = "unusable rows of captured tables; see `relay capture`"


@dataclass(frozen=True, slots=True)
class DestinationStatus:
    """The state of one destination. Ages are in seconds, and rates are per second.

    `later` is the total of `retrying` and `scheduled` jobs. `standing_lanes` is the number of entities blocked by a
    dead letter. `capped` lists the fields whose values are lower bounds, and `blocked_more` is true if `blocked` is a
    lower bound. `outlook` estimates when the backlog will drain. It is None if there are no unfinished jobs or no full
    count of the backlog is available.

    `condition` is the destination's health as reported by the replicas, or None if no replica serves the database.
    `last_5_min` and `last_hour` summarize the attempts of all replicas, and are None if there were no attempts.
    `disagreement` is None unless live replicas have used different URLs or secrets for longer than a rollout takes.
    `discarded_last_hour` is the number of discarded jobs per rule.

    `failing_since` is the time since which all attempts have failed. `last_error` is the newest error that occurred in
    the last 10 minutes or belongs to a job that is still undelivered. `unlisted_topics` are the topics of the jobs that
    wait for a replica whose configuration lists them.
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
    unlisted_topics: list[str] = field(default_factory=list)

    @property
    def unfinished(self) -> int:
        """The number of pending, blocked and running jobs."""
        return self.due + self.later + self.running + self.blocked

    @property
    def waiting(self) -> int:
        """The number of unfinished jobs, excluding jobs that are scheduled for later."""
        return self.outlook.waiting if self.outlook else self.due + self.retrying + self.running + self.blocked

    @property
    def is_waiting_capped(self) -> bool:
        """Whether `waiting` is only a lower bound."""
        return self.display_cap("due", "retrying", "running", "blocked") is not None

    def display_cap(self, *names: str) -> int | None:
        """Returns the `cap` argument for `pluralize`: 0 if any named field is a lower bound, otherwise None.

        A cap of 0 makes every number print as a lower bound.
        """
        return 0 if any(name in self.capped for name in names) else None

    @property
    def delay_reason(self) -> str | None:
        """The reason why deliveries to this destination are stopped or slowed, or None if they are not."""
        reasons = [
            f"paused: {self.paused_why}" if self.paused_why else "",
            "retired" if self.retired else "",
            "" if self.registered else _CAPTURE_ERRORS_NOTE if self.name == ERROR_DESTINATION else "not registered",
        ]
        condition = self.condition
        if condition and not condition.wait_s and not self.waiting:
            # Only a successful request closes a circuit breaker, so it says nothing about an idle destination.
            condition = replace(condition, breaker="closed", sifts=False)
        return ", ".join(filter(None, reasons)) or describe_blocker(condition)


@dataclass(frozen=True, slots=True)
class LiveReplica:
    """A live replica. `connected_s` is the number of seconds since it started."""

    name: str
    version: str
    connected_s: float


@dataclass(frozen=True, slots=True)
class WaitingLane:
    """A stalled or queued lane (one entity's jobs for one destination).

    `holder` is the id of the job that the rest of the lane waits for. A lane is listed if its holder is a dead letter
    or has jobs behind it. `why` is the reason that the holder is unfinished: dead, running, retired, paused, unlisted
    (no replica lists its topic), backoff, scheduled or due. `behind` is the number of jobs behind the holder, and is a
    lower bound if it equals the status's `cap`.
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

    Live counts stop at `cap`. Numbers of unfinished or dead jobs that reach it are taken from the periodic full count
    of the backlog, as is each `outlook`. `counted_at` and `count_age_s` are the time and age of that count. If no full
    count is available, `capped` and `unrouted_more` mark the numbers that are lower bounds. A lane's `behind` always
    stops at `cap`.

    `lanes` lists the lanes that have waited longest, chosen from each destination's most delayed lanes and a sample of
    its other lanes. `destinations` and `lanes` exclude endpoints. `endpoints` summarizes all endpoints, and is None if
    they are disabled and none exist.

    `vacuum_holder` is None unless something is blocking vacuum. `asleep` is None unless the database is sleeping, in
    which case `replicas` is empty but the database is still served. `capture_lag_s` has the age of each query
    capture's oldest unhandled change. It, `findings` and `next_timer_at` are filled in only by
    `relay.operator.findings.diagnosis.diagnose`.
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
    capture_lag_s: dict[str, float] = field(default_factory=dict)

    @property
    def is_served(self) -> bool:
        """Whether a replica is connected to the database, or checks it periodically while it sleeps."""
        return bool(self.replicas or self.asleep)

    @property
    def reaches_cap(self) -> bool:
        """Whether any number has reached `cap`, and may therefore come from the older full count at `counted_at`."""
        numbers = [self.unrouted, *(max(destination.unfinished, destination.dead) for destination in self.destinations)]
        if self.endpoints:
            numbers += [self.endpoints.counts.waiting, self.endpoints.counts.dead]
        return max(numbers) >= self.cap

    @property
    def has_unfinished(self) -> bool:
        """Whether there are any pending, blocked, running, unrouted or dead jobs."""
        if self.unrouted or (self.endpoints and (self.endpoints.counts.waiting or self.endpoints.counts.dead)):
            return True
        return any(row.due or row.later or row.running or row.blocked or row.dead for row in self.destinations)


@dataclass(frozen=True, slots=True)
class Forecast:
    """The dry-run result of a pause or resume. `sentence` describes it, and `changes` is false if it has no effect."""

    changes: bool
    sentence: str


async def load_status(database: Database, registered: int, *, may_count: bool = False) -> Status:
    """Like `load_status_and_count`, but returns only the `Status`."""
    snapshot, _ = await load_status_and_count(database, registered, may_count=may_count)
    return snapshot


async def load_status_and_count(
    database: Database, registered: int, *, may_count: bool, progress: ProgressCallback = no_progress
) -> tuple[Status, BacklogCount | None]:
    """Returns the snapshot and the full count that it used. `registered` is the number of registered destinations.

    The cost is independent of the table's size, with one exception: if `may_count` is true and the stored full count is
    missing, stale or insufficient, this function runs its own full count.
    """
    cap = per_destination(COUNT_CAP, registered, minimum=MIN_CAP_PER_DESTINATION)
    samples, [vacuum], setting, counts, [(unlisted,)] = await database.transact(
        ("sample", {}), ("vacuum", {}), ("endpoint_setting", {}), ("backlog", {}), ("unlisted_topics", {})
    )
    parked = [each for each in map(UnlistedTopic._make, unlisted) if each.has_jobs]
    watermark = watermarks.deserialize(samples[0].mark) if samples else None
    listing = await watermarks.list_unfinished_since(database, watermark)
    rows, [(unrouted,)], replicas, visits, published, attempts, fingerprints = await database.transact(
        ("status", status_parameters(listing, cap=cap, running=True)),
        ("unrouted", {"cap": cap}),
        ("replicas", {}),
        ("last_visit", {}),
        ("conditions", {"destinations": None}),
        ("traffic_recent", {}),
        FINGERPRINTS_STATEMENT,
    )
    conditions = {row.name: summarize(row.replicas, row.states, row.now_epoch_s) for row in published}
    traffic, discards = parse_recent_traffic(attempts), parse_discards(attempts)
    disagreeing, sleep = find_disagreements(fingerprints), sleep_status(visits, replicas)
    last_delivery_by_name = await last_deliveries(database, [ALL_ENDPOINTS, *(row.name for row in rows)])
    destinations = [
        replace(
            destination,
            last_delivery=last_delivery_by_name[destination.name],
            condition=conditions.get(destination.name) or fallback_condition(destination.name, visits, replicas),
            last_5_min=traffic.get((destination.name, 5)),
            last_hour=traffic.get((destination.name, 60)),
            disagreement=disagreeing.get(destination.name),
            discarded_last_hour=discards.get(destination.name, {}),
            unlisted_topics=[each.topic for each in parked if each.destination == destination.name],
        )
        for destination in build_destination_statuses(rows, listing, cap=cap)
    ]
    enabled = any(row.enabled for row in setting)
    endpoints = (
        replace(
            await load_summary(database, traffic),
            last_delivery=last_delivery_by_name[ALL_ENDPOINTS],
            unlisted_topics=[each.topic for each in parked if each.destination == ALL_ENDPOINTS],
        )
        if setting
        else None
    )
    snapshot = Status(
        cap=cap,
        destinations=destinations,
        lanes=[],
        unrouted=unrouted,
        replicas=[row.into(LiveReplica) for row in replicas],
        vacuum_holder=vacuum_holder(vacuum, has_watermark=watermark is not None),
        endpoints_enabled=enabled,
        endpoints=endpoints if endpoints and (enabled or endpoints.counts.total) else None,
        asleep=sleep,
        unrouted_more=unrouted >= cap,
    )
    count = await _get_full_count(
        database,
        snapshot,
        backlog.deserialize(counts),
        may_count=may_count,
        has_watermark=watermark is not None,
        progress=progress,
    )
    parameters = lanes_parameters([destination.name for destination in destinations], listing, MAX_LANES_SCANNED, count)
    [lanes] = await database.transact(("lanes", {**parameters, "show": MAX_LANES_SHOWN, "cap": cap, "detailed": True}))
    return replace(_uncap_snapshot(snapshot, count), lanes=[row.into(WaitingLane) for row in lanes]), count


async def _get_full_count(
    database: Database,
    snapshot: Status,
    stored: BacklogCount | None,
    *,
    may_count: bool,
    has_watermark: bool,
    progress: ProgressCallback,
) -> BacklogCount | None:
    """Returns the full count to use for a snapshot: the stored count, a new count, or None.

    `has_watermark` means that vacuum is blocked. Dead tuples then make even a small backlog slow to count.
    """
    recent = stored if stored and stored.is_recent else None
    if not _is_capped(snapshot):
        if not snapshot.has_unfinished:
            return None
        if has_watermark:
            return recent
        return await full_count.count_with_timeout(
            database, stored, max_jobs=_SMALL_COUNT, timeout_s=_SMALL_COUNT_TIMEOUT_S
        )
    if may_count and _is_capped(_uncap_snapshot(snapshot, recent)):
        return await full_count.count_with_timeout(
            database, stored, max_jobs=backlog.MAX_COUNTED_JOBS, timeout_s=_COMMAND_COUNT_TIMEOUT_S, progress=progress
        )
    return recent


def _is_capped(snapshot: Status) -> bool:
    """Whether any job count in the snapshot is only a lower bound."""
    counts = snapshot.endpoints.counts if snapshot.endpoints else None
    is_destination_capped = any(
        destination.display_cap(*_UNFINISHED_FIELDS, *_DEAD_FIELDS) is not None for destination in snapshot.destinations
    )
    return is_destination_capped or snapshot.unrouted_more or bool(counts and (counts.waiting_more or counts.dead_more))


def _uncap_snapshot(snapshot: Status, count: BacklogCount | None) -> Status:
    if count is None:
        return snapshot
    unrouted, is_capped = (
        uncap_unrouted(snapshot.unrouted, count) if snapshot.unrouted_more else (snapshot.unrouted, False)
    )
    if endpoints := snapshot.endpoints:
        counts, counted = merge_full_count(endpoints.counts, count), count.for_destination(ALL_ENDPOINTS)
        is_known = count.complete and counts.waiting and not counts.waiting_more
        outlook = build_outlook(counted, counts.waiting + counted.running, is_sending=False) if is_known else None
        endpoints = replace(endpoints, counts=counts, outlook=outlook)
    destinations = [uncap_destination(destination, count) for destination in snapshot.destinations]
    return replace(
        snapshot,
        destinations=destinations,
        unrouted=unrouted,
        unrouted_more=is_capped,
        endpoints=endpoints,
        counted_at=count.counted_at,
        count_age_s=count.age_s,
    )


def uncap_unrouted(at_least: int, count: BacklogCount | None) -> tuple[int, bool]:
    """Replaces `at_least`, a capped number of unrouted jobs, with the number from the full count if possible.

    Also returns whether the result is still a lower bound.
    """
    if count is None or (jobs := count.for_destination(UNROUTED).unrouted) < at_least:
        return at_least, True
    return jobs, not count.complete


def uncap_destination(destination: DestinationStatus, count: BacklogCount | None) -> DestinationStatus:
    """Replaces a destination's capped numbers with the numbers from the full count, and adds its `outlook`.

    The numbers are not replaced if the full count is stale: if it has fewer jobs than the live counts, or if it shows a
    large backlog of due jobs that has since drained.
    """
    if count is None:
        return destination
    counted = count.for_destination(destination.name)
    has_drained = "due" not in destination.capped and counted.due >= destination.due + _LARGE_BACKLOG
    is_still_valid = counted.unfinished >= destination.unfinished and not has_drained
    for names, is_current in ((_UNFINISHED_FIELDS, is_still_valid), (_DEAD_FIELDS, counted.dead >= destination.dead)):
        if is_current and destination.display_cap(*names) is not None:
            numbers = {name: getattr(counted, name) for name in names}
            capped = {*destination.capped} - {*names} if count.complete else {*destination.capped, *names}
            destination = replace(destination, **numbers, capped=sorted(capped), blocked_more="blocked" in capped)
    if not (count.complete and destination.unfinished and destination.display_cap(*_UNFINISHED_FIELDS) is None):
        return destination
    if destination.unfinished == destination.scheduled and counted.unfinished != counted.scheduled:
        counted = JobCounts()  # only scheduled jobs remain, so the counted backlog has since been delivered
    counted = replace(counted, retrying=destination.retrying, scheduled=destination.scheduled)
    is_sending = destination.delay_reason is None and destination.failing_since is None
    attempt_s = destination.last_5_min.p50_s if destination.last_5_min else None
    return replace(
        destination, outlook=build_outlook(counted, destination.unfinished, is_sending=is_sending, attempt_s=attempt_s)
    )


def status_parameters(
    listing: UnfinishedListing | None, *, cap: int, running: bool, count: BacklogCount | None = None
) -> Parameters:
    """Returns the parameters for status.sql. They make it skip the counts that `listing` already provides.

    `listing` contains the unfinished jobs, read from a saved index position (a watermark) to skip dead tuples; see
    `relay.engine.vacuum.watermarks`.
    """
    by_destination = count.counts if count and count.complete else {}
    large = [name for name, counts in by_destination.items() if counts.unfinished >= max(_LARGE_BACKLOG, 2 * cap)]
    return {"cap": cap, "running": running, "left_out": list(listing.excluded) if listing else None, "large": large}


def build_destination_statuses(
    rows: Sequence[Row], listing: UnfinishedListing | None, *, cap: int
) -> list[DestinationStatus]:
    """Converts the rows of status.sql, and fills in the counts that the statement skipped from `listing`."""
    counts = unfinished_jobs.count_by_destination(listing.jobs, cap=cap) if listing else {}

    def with_listed_counts(status: DestinationStatus) -> DestinationStatus:
        if listing is None or status.name in listing.excluded:
            return status
        return replace(status, **counts.get(status.name, unfinished_jobs.JobCounts())._asdict())

    def with_capped(status: DestinationStatus, row: Row) -> DestinationStatus:
        caps = dict.fromkeys(_UNFINISHED_FIELDS, row.cap) | dict.fromkeys(_DEAD_FIELDS, cap)
        capped = {name for name, limit in caps.items() if getattr(status, name) >= limit}
        capped |= {name for name, more in (("blocked", status.blocked_more), ("done_per_s", row.rate_more)) if more}
        return replace(status, capped=sorted(capped))

    return [with_capped(with_listed_counts(row.into(DestinationStatus)), row) for row in rows]


def lanes_parameters(
    names: Sequence[str], listing: UnfinishedListing | None, lanes: int, count: BacklogCount | None
) -> Parameters:
    """Returns the parameters for lanes.sql. `lanes` is the total number of lanes to scan, divided among `names`."""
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
    """Predicts the effect of pausing or resuming a destination.

    `now` corresponds to `relay resume --now`, which also makes replicas end their own waits, such as an open breaker.
    """
    current = next((row for row in status.destinations if row.name == destination), None)
    paused_why, due = (current.paused_why, current.due) if current else (None, 0)
    jobs, effects = pluralize(due, "due job", cap=current.display_cap("due") if current else None), []
    if verb == "pause":
        waits = f"{jobs} and all new jobs would wait"
        effects.append("pausing again would replace the reason and the end time" if paused_why else waits)
    if verb == "resume" and paused_why:
        reason = None if now else describe_blocker(current.condition if current else None)
        when = " at the next periodic check or wake request" if status.asleep else ""
        effects.append(f"{jobs} could start" + (f", but {reason}" if reason else when))
    if now:
        woken = ", if the database were awake" if status.asleep else ""
        effects.append(f"every replica would send it a request within {HEARTBEAT_S:g} s{woken}")
    state = f"paused: {paused_why}" if paused_why else "not paused"
    return Forecast(changes=bool(effects), sentence="; ".join([f"{destination} is {state}", *effects]))


def per_destination(total: int, destinations: int, *, minimum: int = 1) -> int:
    """Divides `total` evenly among the destinations, giving each at least `minimum`."""
    return max(minimum, total // max(1, destinations))
