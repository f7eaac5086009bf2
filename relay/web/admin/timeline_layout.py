"""Lays out the timeline of an entity, which drawing.html turns into SVG. No I/O.

Positions are percentages of the width, so that the chart fits any window while its text and markers keep their size.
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
# The axis is logarithmic: the width of a gap between events is proportional to log(1 + duration / _UNIT_S).
_UNIT_S = 0.02
# The future part of the axis is at least this fraction of the width of the past part.
_MIN_FUTURE_RATIO = 0.15
# The minimum spacing, in percent, of axis labels and of HTTP status labels. Phones show every second axis label.
_TICK_SPACING, _STATUS_LABEL_SPACING = 15.0, 9.0
# A timeline with more jobs than this uses compact rows.
_DENSE_THRESHOLD = 20
# A row lists the reasons for at most this many of the job's longest waits.
_MAX_REASONS = 3
#: The legend label for each wait reason.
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
    """A time axis that compresses long gaps logarithmically, so that 20 ms is still visible next to two days."""

    def __init__(self, times: Iterable[datetime], now: datetime) -> None:
        ordered = sorted({*times})
        past = [at for at in ordered if at <= now]
        gaps = [math.log1p((later - earlier).total_seconds() / _UNIT_S) for earlier, later in pairwise(ordered)]
        before, after = gaps[: len(past) - 1], gaps[len(past) - 1 :]
        if before and after and (factor := _MIN_FUTURE_RATIO * sum(before) / sum(after)) > 1:
            gaps = [*before, *(factor * gap for gap in after)]
        sums = list(accumulate(gaps, initial=0.0))
        scale = (_RIGHT - _LEFT) / (sums[-1] or 1.0)
        self.positions = {at: round(_LEFT + scale * offset, 2) for at, offset in zip(ordered, sums, strict=True)}

    def bar(self, since: datetime, until: datetime, kind: str, title: str) -> Bar:
        """Returns a bar from `since` to `until`. Both times must have been passed to the constructor."""
        return Bar(
            self.positions[since], round(max(0.3, self.positions[until] - self.positions[since]), 2), kind, title
        )


class Bar(NamedTuple):
    """A horizontal bar for a time span. `kind` contains its CSS classes."""

    x: float
    width: float
    kind: str
    title: str


class Mark(NamedTuple):
    """A timeline marker for a request or other event.

    `label` is the response status. It is empty if it would repeat another label, or if there is no room for it.
    """

    x: float
    kind: str
    title: str
    label: str = ""


class Tick(NamedTuple):
    """An axis label. `day` is empty if the previous label has the same date."""

    x: float
    time: str
    day: str


class JobRow(NamedTuple):
    """One job's row, spanning `start` to `end`. `reasons` are the job's longest waits, in chronological order."""

    timeline: JobTimeline
    start: float
    end: float
    bars: list[Bar]
    marks: list[Mark]
    reasons: list[Wait]


class TimelineLayout(NamedTuple):
    """A laid-out timeline. `groups` has one list of rows per destination, and `timers` pairs timers with positions.

    `now` is the position of the current time, or None if all events are in the past.
    """

    groups: list[list[JobRow]]
    timers: list[tuple[WaitingTimer, float]]
    ticks: list[Tick]
    now: float | None
    #: Maps each wait reason that occurs in this timeline to its label.
    legend: dict[str, str]
    is_dense: bool


def layout_timeline(timelines: Sequence[JobTimeline], timers: Sequence[WaitingTimer]) -> TimelineLayout | None:
    """Lays out the jobs and timers on a shared time axis. Returns None if there is nothing to draw."""
    if not timelines and not timers:
        return None
    # All jobs were read by one SQL statement, so they have the same `now`.
    now = timelines[0].job.now if timelines else timers[0].now
    is_open = bool(timers) or any(timeline.job.end == now for timeline in timelines)
    times = [*(at for timeline in timelines for at in _event_times(timeline)), *(timer.run_at for timer in timers)]
    axis = Axis([*times, now] if is_open else times, now)
    # Destinations with failures come first, then those with the longest total wait, since readers look for problems.
    rows = sorted(
        (_row(timeline, axis) for timeline in timelines), key=lambda row: (_destination(row), row.timeline.job.position)
    )
    groups = sorted((list(group) for _, group in groupby(rows, _destination)), key=_severity, reverse=True)
    reasons = {wait.reason for timeline in timelines for wait in timeline.story.waits}
    return TimelineLayout(
        groups=groups,
        timers=[(timer, axis.positions[timer.run_at]) for timer in timers],
        ticks=_ticks(axis, now if is_open else None),
        now=axis.positions[now] if is_open else None,
        legend={reason: name for reason, name in REASONS.items() if reason in reasons},
        is_dense=len(timelines) > _DENSE_THRESHOLD,
    )


def _destination(row: JobRow) -> str:
    return row.timeline.job.destination or ""


def _severity(rows: Sequence[JobRow]) -> tuple[bool, float]:
    stories = [row.timeline.story for row in rows]
    return any(story.failed for story in stories), sum(wait.duration_s for story in stories for wait in story.waits)


def _event_times(timeline: JobTimeline) -> list[datetime]:
    job, story = timeline
    return [
        job.created_at,
        job.end,
        *([story.next_request_at] if story.next_request_at else []),
        *(at for request in story.requests for at in (request.began_at, request.ended_at)),
        *(at for wait in story.waits for at in (wait.since, wait.until)),
    ]


def _row(timeline: JobTimeline, axis: Axis) -> JobRow:
    job, story = timeline
    bars = [
        axis.bar(wait.since, wait.until, wait.reason, f"{wait.text} ({wording.format_elapsed(wait.duration_s)})")
        for wait in story.waits
    ]
    bars += [
        axis.bar(request.began_at, request.ended_at, "sending", f"request {request.number}")
        for request in story.requests
        if request.outcome == "delivered"
    ]
    marks = _marks(story.requests, axis)
    if (at := story.next_request_at) and not story.held_by:
        title = f"{'early try' if story.is_next_early else 'next request'} at {format_time(at)}"
        bars.append(axis.bar(job.end, at, f"ahead {'failures' if story.failed else 'scheduled'}", title))
        marks.append(Mark(axis.positions[at], "next", title, "next"))
    if job.status == "discarded":
        marks.append(Mark(axis.positions[job.end], "discarded", f"discarded at {format_time(job.end)}"))
    longest = sorted(story.waits, key=lambda wait: wait.duration_s)[-_MAX_REASONS:]
    reasons = [wait for wait in story.waits if wait in longest]
    return JobRow(timeline, axis.positions[job.created_at], axis.positions[job.end], bars, marks, reasons)


def _marks(requests: Sequence[SentRequest], axis: Axis) -> list[Mark]:
    """Returns a marker for each request. Labels are placed right to left, so that the last status is always shown."""
    marks, max_label_x = list[Mark](), math.inf
    for group in reversed(wording.group_failures(requests)):
        for request in reversed(group):
            x = axis.positions[request.ended_at]
            label = _status_label(request) if request is group[0] and x <= max_label_x else ""
            max_label_x = x - _STATUS_LABEL_SPACING if label else max_label_x
            title = f"request {request.number} {wording.describe_outcome(request)}; {wording.describe_attempt(request)}"
            kind = request.outcome if request.used_attempt else f"{request.outcome} free"
            marks.append(Mark(x, kind, f"{title}; {format_time(request.ended_at)}", label))
    return marks[::-1]


def _status_label(request: SentRequest) -> str:
    return str(request.status or {"failed": "error", "running": "running", "delivered": ""}[request.outcome])


def _ticks(axis: Axis, now: datetime | None) -> list[Tick]:
    """Returns axis labels for the current time, both ends of the axis, and as many other events as fit."""
    first, *others = axis.positions
    chosen = list[datetime]()
    for at in [*([now] if now else []), first, *others[-1:], *others]:
        if all(abs(axis.positions[at] - axis.positions[other]) >= _TICK_SPACING for other in chosen):
            chosen.append(at)
    ticks, last_day = list[Tick](), None
    for at in sorted(chosen):
        utc = at.astimezone(UTC)
        day = f"{utc.day} {utc:%b}" if utc.date() != last_day else ""
        ticks.append(Tick(axis.positions[at], "now" if at == now else f"{utc:%H:%M:%S}", day))
        last_day = utc.date()
    return ticks
