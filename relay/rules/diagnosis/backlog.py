"""What a full count says about a destination's backlog: how late it is, how it changes, and when it will be gone."""

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import datetime, timedelta
from typing import NamedTuple, TypeVar

from relay.rules.cooldown import Cooldown
from relay.text.counts import pluralize
from relay.text.times import format_duration

# From one count to the next, this many times its duration passes. So counting takes 2 % of the time.
_PERIOD_FACTOR = 50
# An idle replica samples about once a minute.
_RECENT_S = 90.0
T = TypeVar("T")

#: An entity with fewer waiting jobs does not count as busy.
BUSY_THRESHOLD = 100
# More busy entities than these keep enough requests in flight for another limit to decide.
_FEW = 16
# The change is measured over about this time, and at least over `_SHORTEST_S`.
_WINDOW_S, _SHORTEST_S = 60.0, 2.0
# A backlog that takes less time is the usual work in progress, whose trend is noise.
_BRIEF_S = 10.0
# A few jobs that have just failed are no trend, so their retry says more about the end.
_FEW_RETRIES = 10


class BlockedLanes(NamedTuple):
    """The lanes that wait for one reason, the jobs behind their first ones, and the age of the oldest first one."""

    lanes: int
    behind: int
    age_s: float


@dataclass(frozen=True, slots=True)
class JobCounts:
    """The jobs of one destination in a full count; see backlog_count.sql.

    `sendable` and `overdue_s` leave out scheduled jobs, and those behind such a job or a dead letter. `free_s` is
    `overdue_s` without the wait behind a job that was then redriven. `queued_s` and `queued_id` are about the latest
    lane that moves and has several jobs. `busy` has the lengths of the busy lanes if they are few. `held` has the
    fields of a `BlockedLanes` for each `why`, and `lane_ids` a job of the latest lane of each, and of each `busy` lane.
    `behind` jobs wait for an earlier one of their lane, and `stuck` of those for a dead or a scheduled one.
    `urgent_s` is None unless jobs of priority 3 are due, and then the longest wait of a more urgent job that can move.
    """

    due: int = 0
    retrying: int = 0
    scheduled: int = 0
    running: int = 0
    blocked: int = 0
    dead: int = 0
    standing_lanes: int = 0
    unrouted: int = 0
    due_retries: int = 0
    due_early: int = 0
    postponed: int = 0
    behind: int = 0
    stuck: int = 0
    retry_in_s: float | None = None
    next_retry_in_s: float | None = None
    sendable: int = 0
    late_s: float | None = None
    overdue_s: float | None = None
    free_s: float | None = None
    urgent_s: float | None = None
    queued_s: float | None = None
    queued_id: int | None = None
    longest: int = 0
    busy: Sequence[int] = ()
    held: Mapping[str, Sequence[float]] = field(default_factory=dict)
    lane_ids: Sequence[int] = ()
    failing_id: int | None = None
    death_id: int | None = None
    lease_id: int | None = None
    change_per_s: float | None = None
    longest_change_per_s: float | None = None

    @property
    def later(self) -> int:
        """The jobs that wait for a retry or for their time."""
        return self.retrying + self.scheduled

    @property
    def unfinished(self) -> int:
        """The jobs that wait or run."""
        return self.due + self.later + self.running + self.blocked


class TrendPoint(NamedTuple):
    """An earlier count: its time in seconds since the epoch, and `sendable` and `longest` of each destination."""

    at_s: float
    sizes: Mapping[str, Sequence[int]]


@dataclass(frozen=True, slots=True)
class Outlook:
    """The unfinished `jobs`, and what will become of them. Times are in seconds.

    All are `waiting` except those that a producer has scheduled for later. Of these, `retrying` have failed. The
    first planned retry is due in `next_retry_in_s`, and the last in `retry_in_s`. `behind` wait for an earlier job of
    their entity, and `stuck` of those for a dead letter or a scheduled job.

    The oldest is `late_s` late: since it could first be sent, or since a person last sent it again. The next fields
    leave out scheduled and stuck jobs. `overdue_s` is the lateness of the rest, and `change_per_s` how their number has
    changed in about the last minute; null before a second count. `ends_in_s` is null unless it shrinks, and never
    before the last retry. If `busy_entities` is not 0, so many entities decide that time, since each gets one request
    at a time.
    """

    jobs: int
    late_s: float | None
    overdue_s: float | None
    change_per_s: float | None
    ends_in_s: float | None
    busy_entities: int
    waiting: int
    retrying: int
    behind: int
    stuck: int
    retry_in_s: float | None
    next_retry_in_s: float | None


class DrainEta(NamedTuple):
    """When a backlog will be gone, in words. `in_s` orders several ends, and is infinite if none is in sight."""

    in_s: float
    text: str


def estimate_drain(outlook: Outlook | None, per_s: float, *, has_dead: bool, wait_s: float = 0.0) -> DrainEta:
    """Returns the end of a backlog that is delivered at `per_s`, and whose next request has to wait for `wait_s`."""
    if outlook is None:
        return DrainEta(math.inf, "not known yet")
    retry_s = max(outlook.retry_in_s or 0.0, wait_s)
    found, first = _end_of_sendable(outlook, per_s, retry_s), "dead letters" if has_dead else "scheduled jobs"
    if outlook.stuck and not retry_s and (outlook.stuck >= outlook.waiting or not found.in_s):
        return DrainEta(math.inf, f"blocked by {first}")
    if outlook.busy_entities:
        entities = pluralize(outlook.busy_entities, "busy entity", "busy entities")
        found = DrainEta(found.in_s, f"{found.text}; limited by {entities}, so more replicas would not help")
    if outlook.stuck and found.in_s < math.inf:
        return DrainEta(math.inf, f"{found.text}, except {outlook.stuck:,} behind {first}")
    return found


def _end_of_sendable(outlook: Outlook, per_s: float, retry_s: float) -> DrainEta:
    ends_in_s, change_per_s = outlook.ends_in_s, outlook.change_per_s
    jobs = outlook.waiting - outlook.stuck
    grows = (change_per_s or 0.0) > 0 and jobs > max(_FEW_RETRIES, _BRIEF_S * per_s)
    if retry_s and retry_s >= (ends_in_s or 0.0) and not grows:
        # A job that arrives can bring the retries along, but it ends no wait of a circuit breaker or a Retry-After.
        when = _roughly(retry_s)
        is_own = retry_s == outlook.retry_in_s
        return DrainEta(retry_s, f"with a retry in {when}, or sooner" if is_own else f"not before a retry in {when}")
    is_brief = (outlook.overdue_s or 0.0) < _BRIEF_S and jobs <= max(1.0, _BRIEF_S * per_s)
    if is_brief and not retry_s:
        return DrainEta(0.0, "within seconds")
    if ends_in_s is not None:
        return DrainEta(ends_in_s, f"in about {_roughly(ends_in_s)}")
    if change_per_s is None or change_per_s < 0:
        return DrainEta(math.inf, "not known yet")
    growth = f"{change_per_s:,.0f}/s" if change_per_s >= 10 else f"{math.ceil(60 * change_per_s):,}/min"
    return DrainEta(math.inf, f"no estimate: growing by {growth}" if change_per_s else "no estimate: not shrinking")


def describe_next_try(outlook: Outlook | None, *, has_due: bool, wait_s: float) -> str | None:
    """Says by when a destination gets its next request, if that is known. A new job can come sooner."""
    due_in_s = 0.0 if has_due else outlook.next_retry_in_s if outlook else None
    if due_in_s is None:
        return None
    in_s = max(due_in_s, wait_s)
    return f"next try within {_roughly(in_s)}" if in_s > 0 else "next try due now"


def _roughly(seconds: float) -> str:
    """Returns an estimated duration, rounded up. It has seconds only below two minutes."""
    unit_s = 1 if seconds < 120 else 60 if seconds < 86_400 else 3_600
    return format_duration(unit_s * math.ceil(seconds / unit_s))


def urgent_age_s(count: JobCounts, per_s: float) -> float | None:
    """Returns how long more urgent jobs have waited beside a backlog of priority 3; None unless that drains.

    A backlog also shrinks when its jobs expire or die, so the rate of deliveries, `per_s`, must be above 0 too.
    """
    is_draining = per_s > 0 and (count.change_per_s or 0.0) < 0
    return count.urgent_s if is_draining else None


def limiting_lanes(lanes: Sequence[T]) -> Sequence[T]:
    """Returns the busy lanes, or nothing if there are too many to decide the end."""
    return lanes if len(lanes) <= _FEW else ()


def baseline(points: Sequence[TrendPoint], now_s: float) -> TrendPoint | None:
    """Returns the point from which the change is measured: the oldest in the window, or else the newest before it."""
    usable = [each for each in points if now_s - each.at_s >= _SHORTEST_S]
    return next((each for each in usable if now_s - each.at_s <= _WINDOW_S), usable[-1] if usable else None)


def append_point(points: Sequence[TrendPoint], new: TrendPoint) -> list[TrendPoint]:
    """Returns the points that a later count can need, oldest first."""
    kept = [each for each in points if 0 <= new.at_s - each.at_s <= _WINDOW_S]
    return kept if kept and new.at_s - kept[-1].at_s < _SHORTEST_S else [*kept, new]


def build_outlook(count: JobCounts, jobs: int, *, is_sending: bool, attempt_s: float | None = None) -> Outlook:
    """Returns the outlook of a destination whose attempts usually take `attempt_s`.

    Unless it `is_sending`, something other than its entities holds it up.
    """
    together_s = _gone_in_s(count.sendable, count.change_per_s)
    alone_s = _longest_gone_in_s(count, attempt_s) if count.busy else None
    ends_in_s = together_s
    decide = 2 * sum(count.busy) > count.sendable
    if together_s is not None and alone_s is not None:
        ends_in_s, decide = max(together_s, alone_s), decide or alone_s > together_s
    busy = len(count.busy) if decide and is_sending else 0
    retry_in_s = count.retry_in_s if count.later else None
    if count.retrying and retry_in_s is None:
        ends_in_s = None  # the count is older than the retries, or was taken by an earlier version
    return Outlook(
        jobs,
        count.late_s,
        count.overdue_s,
        count.change_per_s,
        None if ends_in_s is None else max(ends_in_s, retry_in_s or 0.0),
        busy,
        waiting=max(0, jobs - max(0, count.scheduled - count.postponed)),
        retrying=count.retrying + count.due_retries,
        behind=count.behind,
        stuck=count.stuck,
        retry_in_s=retry_in_s,
        next_retry_in_s=count.next_retry_in_s if count.later else None,
    )


def _longest_gone_in_s(count: JobCounts, attempt_s: float | None) -> float | None:
    """Returns the time that the longest lane needs.

    While other jobs take the slots, each job of a lane queues behind them. Its present pace would then give days for
    what takes minutes once they are gone.
    """
    at_this_pace_s = _gone_in_s(count.longest, count.longest_change_per_s)
    others_s = _gone_in_s(count.sendable - sum(count.busy), count.change_per_s)
    of_busy_per_s = len(count.busy) * (count.longest_change_per_s or 0.0)
    if others_s is None or attempt_s is None or (count.change_per_s or 0.0) >= 2 * of_busy_per_s:
        return at_this_pace_s
    afterwards_s = others_s + count.longest * attempt_s
    return min(afterwards_s, at_this_pace_s or afterwards_s)


def _gone_in_s(jobs: int, change_per_s: float | None) -> float | None:
    return jobs / -change_per_s if change_per_s is not None and change_per_s < 0 else None


@dataclass(frozen=True, slots=True)
class BacklogCount:
    """The jobs of each destination at a time. Unless it is `complete`, its numbers are lower bounds.

    `took_before_s` is the duration of the count before it. `stranded` is the number of stranded lanes, if it is known.
    The count stays true while the job table has the `stamp` (backlog_lock.sql), until a job's time comes at
    `changes_at_s`. At `counting_at_s`, a replica was taking the next count. Both are seconds since the epoch.
    """

    counted_at: datetime
    age_s: float
    took_s: float
    complete: bool
    counts: Mapping[str, JobCounts]
    earlier: Sequence[TrendPoint] = ()
    took_before_s: float = 0.0
    stranded: int | None = None
    stamp: str | None = None
    changes_at_s: float | None = None
    counting_at_s: float | None = None

    @property
    def now_s(self) -> float:
        """The database's time when this count was read, in seconds since the epoch."""
        return self.counted_at.timestamp() + self.age_s

    @property
    def jobs(self) -> int:
        """All jobs that were counted."""
        return sum(each.unfinished + each.dead + each.unrouted for each in self.counts.values())

    @property
    def is_idle(self) -> bool:
        """Whether no job was due or running, and none has become due since."""
        is_active = any(each.due or each.running for each in self.counts.values())
        return self.complete and not is_active and self.age_s >= 0 and self.now_s < (self.changes_at_s or math.inf)

    @property
    def period_s(self) -> float:
        """The least age at which a replica may replace it."""
        return Cooldown(self.took_before_s).scaled_pause_s(_PERIOD_FACTOR, self.took_s)

    @property
    def is_recent(self) -> bool:
        """Whether replicas that count as often as they may would not have replaced it long ago."""
        return 0 <= self.age_s <= _RECENT_S + self.period_s + 2 * self.took_s

    def for_destination(self, name: str) -> JobCounts:
        """Returns the jobs of a destination."""
        return self.counts.get(name) or JobCounts()


def with_trend(count: BacklogCount, last: BacklogCount | None) -> BacklogCount:
    """Returns a complete count with the change since the counts that the `last` one remembers."""
    now_s, counts = count.counted_at.timestamp(), count.counts
    points = last.earlier if last and last.is_recent else ()
    if since := baseline(points, now_s):
        counts = {name: _compared(each, since.sizes.get(name), now_s - since.at_s) for name, each in counts.items()}
    sizes = {name: (each.sendable, each.longest) for name, each in counts.items() if each.sendable}
    return replace(count, counts=counts, earlier=append_point(points, TrendPoint(now_s, sizes)))


def _compared(now: JobCounts, then: Sequence[int] | None, passed_s: float) -> JobCounts:
    sendable, longest = then or (0, 0)
    return replace(
        now, change_per_s=(now.sendable - sendable) / passed_s, longest_change_per_s=(now.longest - longest) / passed_s
    )


def extrapolate_count(last: BacklogCount) -> BacklogCount:
    """Returns what a new count would find if the `last` one `is_idle` and no job has changed."""
    count = replace(
        last,
        counted_at=last.counted_at + timedelta(seconds=last.age_s),
        age_s=0.0,
        took_s=0.0,
        took_before_s=last.took_s or last.took_before_s,
        counts={name: _aged(each, last.age_s) for name, each in last.counts.items()},
    )
    return with_trend(count, last)


def _aged(each: JobCounts, passed_s: float) -> JobCounts:
    def plus(seconds: float | None, more_s: float) -> float | None:
        return None if seconds is None else seconds + more_s

    return replace(
        each,
        retry_in_s=plus(each.retry_in_s, -passed_s),
        next_retry_in_s=plus(each.next_retry_in_s, -passed_s),
        late_s=plus(each.late_s, passed_s),
        overdue_s=plus(each.overdue_s, passed_s),
        free_s=plus(each.free_s, passed_s),
        queued_s=plus(each.queued_s, passed_s),
        # The age of a lane is 0 while its first job is scheduled for later.
        held={why: (lanes, behind, age_s and age_s + passed_s) for why, (lanes, behind, age_s) in each.held.items()},
    )
