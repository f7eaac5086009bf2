"""What a full count says about a destination's backlog: how late it is, how it changes, and when it will be gone."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from typing import NamedTuple, TypeVar

from relay.rules.cooldown import Cooldown
from relay.text.counts import counted
from relay.text.times import duration

# From one count to the next, this many times its duration passes. So counting takes 2 % of the time.
_PERIOD_FACTOR = 50
# An idle replica samples about once a minute.
_RECENT_S = 90.0
T = TypeVar("T")

#: An entity with fewer waiting jobs does not count as busy.
BUSY_FROM = 100
# More busy entities than these keep enough requests in flight for another limit to decide.
_FEW = 16
# The change is measured over about this time, and at least over `_SHORTEST_S`.
_WINDOW_S, _SHORTEST_S = 60.0, 2.0
# A backlog that is less late is the usual work in progress.
_NOTABLE_S = 60.0


class Held(NamedTuple):
    """The lanes that wait for one reason, the jobs behind their first ones, and the age of the oldest first one."""

    lanes: int
    behind: int
    age_s: float


@dataclass(frozen=True, slots=True)
class Counted:
    """The jobs of one destination in a full count; see backlog_count.sql.

    `sendable` and `overdue_s` leave out scheduled jobs, and those behind such a job or a dead letter. `free_s` is
    `overdue_s` without the wait behind a job that was then redriven. `queued_s` and `queued_id` are about the latest
    lane that moves and has several jobs. `busy` has the lengths of the busy lanes if they are few. `held` has the
    fields of a `Held` for each `why`, and `lane_ids` a job of the latest lane of each, and of each `busy` lane.
    """

    due: int = 0
    retrying: int = 0
    scheduled: int = 0
    running: int = 0
    blocked: int = 0
    dead: int = 0
    standing_lanes: int = 0
    unrouted: int = 0
    sendable: int = 0
    late_s: float | None = None
    overdue_s: float | None = None
    free_s: float | None = None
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


class Point(NamedTuple):
    """An earlier count: its time in seconds since the epoch, and `sendable` and `longest` of each destination."""

    at_s: float
    sizes: Mapping[str, Sequence[int]]


@dataclass(frozen=True, slots=True)
class Outlook:
    """The `jobs` that wait or run, and what will become of them. Times are in seconds.

    The oldest is `late_s` late: since it could first be sent, or since a person last sent it again. The other fields
    leave out scheduled jobs, and the jobs behind those or behind a dead letter. `overdue_s` is the lateness of the
    rest, and `change_per_s` how their number has changed in about the last minute; null before a second count.
    `ends_in_s` is null unless it shrinks. If `busy_entities` is not 0, so many entities decide that time, since each
    gets one request at a time.
    """

    jobs: int
    late_s: float | None
    overdue_s: float | None
    change_per_s: float | None
    ends_in_s: float | None
    busy_entities: int

    @property
    def trend(self) -> str:
        """How the backlog changes, and when it will be gone."""
        if self.overdue_s is None:
            return "waits behind dead letters or scheduled jobs"
        if self.change_per_s is None:
            return "no earlier count to compare with"
        if not self.change_per_s:
            return "does not shrink"
        per_s = abs(self.change_per_s)
        rate = f"{per_s:,.0f}/s" if per_s >= 10 else f"{60 * per_s:,.0f}/min"
        if self.change_per_s > 0:
            return f"grows by {rate}"
        return f"shrinks by {rate}" + (f", gone in about {_roughly(self.ends_in_s)}" if self.ends_in_s else "")

    @property
    def sentence(self) -> str:
        """The trend, and the entities that decide it."""
        if not self.busy_entities:
            return self.trend
        entities = counted(self.busy_entities, "busy entity", "busy entities")
        return f"{self.trend}; the end depends on {entities}, so more replicas would not help"


def _roughly(seconds: float) -> str:
    """Returns an estimated duration, which has seconds only below two minutes."""
    return duration(seconds if seconds < 120 else 60 * round(seconds / 60))


def notable(outlooks: Mapping[str, Outlook | None]) -> dict[str, Outlook]:
    """Returns the backlogs that are more than the usual work in progress, the largest first."""
    late = [(name, each) for name, each in outlooks.items() if each and (each.late_s or 0.0) >= _NOTABLE_S]
    return dict(sorted(late, key=lambda named: -named[1].jobs))


def few(lanes: Sequence[T]) -> Sequence[T]:
    """Returns the busy lanes, or nothing if there are too many to decide the end."""
    return lanes if len(lanes) <= _FEW else ()


def baseline(points: Sequence[Point], now_s: float) -> Point | None:
    """Returns the point from which the change is measured: the oldest in the window, or else the newest before it."""
    usable = [each for each in points if now_s - each.at_s >= _SHORTEST_S]
    return next((each for each in usable if now_s - each.at_s <= _WINDOW_S), usable[-1] if usable else None)


def remembered(points: Sequence[Point], new: Point) -> list[Point]:
    """Returns the points that a later count can need, oldest first."""
    kept = [each for each in points if 0 <= new.at_s - each.at_s <= _WINDOW_S]
    return kept if kept and new.at_s - kept[-1].at_s < _SHORTEST_S else [*kept, new]


def outlook(count: Counted, jobs: int, *, is_sending: bool, attempt_s: float | None = None) -> Outlook:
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
    return Outlook(jobs, count.late_s, count.overdue_s, count.change_per_s, ends_in_s, busy)


def _longest_gone_in_s(count: Counted, attempt_s: float | None) -> float | None:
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
class Count:
    """The jobs of each destination at a time. Unless it is `complete`, its numbers are lower bounds.

    `took_before_s` is the duration of the count before it.
    """

    counted_at: datetime
    age_s: float
    took_s: float
    complete: bool
    counts: Mapping[str, Counted]
    earlier: Sequence[Point] = ()
    took_before_s: float = 0.0

    @property
    def period_s(self) -> float:
        """The least age at which a replica may replace it."""
        return Cooldown(self.took_before_s).times(_PERIOD_FACTOR, self.took_s)

    @property
    def is_recent(self) -> bool:
        """Whether replicas that count as often as they may would not have replaced it long ago."""
        return 0 <= self.age_s <= _RECENT_S + self.period_s

    def of(self, name: str) -> Counted:
        """Returns the jobs of a destination."""
        return self.counts.get(name) or Counted()
