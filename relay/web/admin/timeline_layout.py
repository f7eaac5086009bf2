"""Lays out the timeline of an entity, which drawing.html turns into SVG. No I/O.

Positions are percentages of the width, so that the picture fits any window while its text and marks keep their size.
"""

import math
from collections.abc import Iterable, Sequence
from datetime import UTC, datetime
from itertools import accumulate, groupby, pairwise
from typing import NamedTuple

from relay.model.timeline import SentRequest, Wait
from relay.operator.timeline import wording
from relay.operator.timeline.entity import WaitingTimer
from relay.operator.timeline.record import JobTimeline
from relay.text.times import format_time

_LEFT, _RIGHT = 2.0, 98.0
# A gap between two events is as wide as the logarithm of its length in this unit.
_UNIT_S = 0.02
# The future is at least so wide, as a share of the past.
_LEAST_FUTURE = 0.15
# The room that a label of the axis needs, and that of an answer. A phone shows every second label of the axis.
_TICK_ROOM, _ANSWER_ROOM = 15.0, 9.0
# With more jobs than this, the rows are lower.
_ROOMY = 20
# How many of its waits a row names.
_MOST_REASONS = 3
#: The name of each reason in the key.
REASONS = {
    "failures": "Retrying",
    "earlier_job": "Blocked",
    "scheduled": "Scheduled",
    "paused": "Destination paused",
    "dead": "Dead",
    "redrive": "Before redrive",
    "replay": "Before replay",
    "unrouted": "Unrouted",
    "unknown": "Pending",
}


class Axis:
    """Places the times of all events in their order. A long gap is shortened, so that 20 ms show beside two days."""

    def __init__(self, times: Iterable[datetime], now: datetime) -> None:
        ordered = sorted({*times})
        past = [at for at in ordered if at <= now]
        gaps = [math.log1p((later - earlier).total_seconds() / _UNIT_S) for earlier, later in pairwise(ordered)]
        before, after = gaps[: len(past) - 1], gaps[len(past) - 1 :]
        if before and after and (factor := _LEAST_FUTURE * sum(before) / sum(after)) > 1:
            gaps = [*before, *(factor * each for each in after)]
        sums = list(accumulate(gaps, initial=0.0))
        scale = (_RIGHT - _LEFT) / (sums[-1] or 1.0)
        self.positions = {at: round(_LEFT + scale * each, 2) for at, each in zip(ordered, sums, strict=True)}

    def bar(self, since: datetime, until: datetime, kind: str, title: str) -> "Bar":
        """Returns the bar between two of its times."""
        return Bar(
            self.positions[since], round(max(0.3, self.positions[until] - self.positions[since]), 2), kind, title
        )


class Bar(NamedTuple):
    """A span of time. `kind` has its CSS classes."""

    x: float
    width: float
    kind: str
    title: str


class Mark(NamedTuple):
    """A request or another moment. `label` is its answer, unless that repeats the last one or has no room."""

    x: float
    kind: str
    title: str
    label: str = ""


class Tick(NamedTuple):
    """A label of the axis. `day` is empty unless it differs from that of the labels before."""

    x: float
    time: str
    day: str


class JobRow(NamedTuple):
    """A job from `start` to `end`. `reasons` are its longest waits, in order."""

    timeline: JobTimeline
    start: float
    end: float
    bars: list[Bar]
    marks: list[Mark]
    reasons: list[Wait]


class TimelineLayout(NamedTuple):
    """The rows of each destination, and the timers with their positions. `now` is None if all is in the past."""

    groups: list[list[JobRow]]
    timers: list[tuple[WaitingTimer, float]]
    ticks: list[Tick]
    now: float | None
    #: The reasons that occur, with their names.
    legend: dict[str, str]
    is_dense: bool


def layout_timeline(told: Sequence[JobTimeline], timers: Sequence[WaitingTimer]) -> TimelineLayout | None:
    """Returns the picture; None if there is nothing to draw."""
    if not told and not timers:
        return None
    # The jobs come from one statement, and so agree on the time.
    now = told[0].job.now if told else timers[0].now
    is_open = bool(timers) or any(each.job.end == now for each in told)
    times = [*(at for each in told for at in _times(each)), *(each.run_at for each in timers)]
    axis = Axis([*times, now] if is_open else times, now)
    # The destination that made a job wait longest comes first, since that is what the reader looks for.
    rows = sorted((_row(each, axis) for each in told), key=lambda row: (_destination(row), row.timeline.job.id))
    groups = sorted((list(group) for _, group in groupby(rows, _destination)), key=_trouble, reverse=True)
    reasons = {wait.reason for each in told for wait in each.story.waits}
    return TimelineLayout(
        groups=groups,
        timers=[(each, axis.positions[each.run_at]) for each in timers],
        ticks=_ticks(axis, now if is_open else None),
        now=axis.positions[now] if is_open else None,
        legend={reason: name for reason, name in REASONS.items() if reason in reasons},
        is_dense=len(told) > _ROOMY,
    )


def _destination(row: JobRow) -> str:
    return row.timeline.job.destination or ""


def _trouble(rows: Sequence[JobRow]) -> tuple[bool, float]:
    stories = [row.timeline.story for row in rows]
    return any(each.failed for each in stories), sum(wait.duration_s for each in stories for wait in each.waits)


def _times(told: JobTimeline) -> list[datetime]:
    job, story = told
    return [
        job.created_at,
        job.end,
        *([story.next_request_at] if story.next_request_at else []),
        *(at for each in story.requests for at in (each.began_at, each.ended_at)),
        *(at for each in story.waits for at in (each.since, each.until)),
    ]


def _row(told: JobTimeline, axis: Axis) -> JobRow:
    job, story = told
    bars = [
        axis.bar(each.since, each.until, each.reason, f"{each.text} ({wording.format_elapsed(each.duration_s)})")
        for each in story.waits
    ]
    bars += [
        axis.bar(each.began_at, each.ended_at, "sending", f"request {each.number}")
        for each in story.requests
        if each.outcome == "delivered"
    ]
    marks = _marks(story.requests, axis)
    if (at := story.next_request_at) and not story.held_by:
        title = f"{'early try' if story.is_next_early else 'next request'} at {format_time(at)}"
        bars.append(axis.bar(job.end, at, f"ahead {'failures' if story.failed else 'scheduled'}", title))
        marks.append(Mark(axis.positions[at], "next", title, "next"))
    if job.status == "discarded":
        marks.append(Mark(axis.positions[job.end], "discarded", f"discarded at {format_time(job.end)}"))
    longest = sorted(story.waits, key=lambda each: each.duration_s)[-_MOST_REASONS:]
    reasons = [each for each in story.waits if each in longest]
    return JobRow(told, axis.positions[job.created_at], axis.positions[job.end], bars, marks, reasons)


def _marks(requests: Sequence[SentRequest], axis: Axis) -> list[Mark]:
    """Returns a mark for each request. The last answer always has its label, so the labels are placed backwards."""
    marks, room = list[Mark](), math.inf
    for run in reversed(wording.group_failures(requests)):
        for each in reversed(run):
            x = axis.positions[each.ended_at]
            label = _answer(each) if each is run[0] and x <= room else ""
            room = x - _ANSWER_ROOM if label else room
            title = f"request {each.number} {wording.describe_outcome(each)}; {wording.attempts_used([each])}"
            kind = each.outcome if each.used_attempt else f"{each.outcome} free"
            marks.append(Mark(x, kind, f"{title}; {format_time(each.ended_at)}", label))
    return marks[::-1]


def _answer(request: SentRequest) -> str:
    return str(request.status or {"failed": "error", "running": "running", "delivered": ""}[request.outcome])


def _ticks(axis: Axis, now: datetime | None) -> list[Tick]:
    """Labels the present, both ends, and as many events between them as have room."""
    first, *others = axis.positions
    chosen = list[datetime]()
    for at in [*([now] if now else []), first, *others[-1:], *others]:
        if all(abs(axis.positions[at] - axis.positions[each]) >= _TICK_ROOM for each in chosen):
            chosen.append(at)
    ticks, last_day = list[Tick](), None
    for at in sorted(chosen):
        utc = at.astimezone(UTC)
        day = f"{utc.day} {utc:%b}" if utc.date() != last_day else ""
        ticks.append(Tick(axis.positions[at], "now" if at == now else f"{utc:%H:%M:%S}", day))
        last_day = utc.date()
    return ticks
