"""Computes the coordinates of the charts of outbox.traffic. Templates draw them as inline SVG."""

import math
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import UTC

from relay.model.endpoints import ALL_ENDPOINTS
from relay.operator.status.traffic import Step, TrafficHistory

WIDTH, HEIGHT = 600, 120
# For each period: the minutes between two labels of the time axis, and their format.
_TICKS = {"1h": (15, "%H:%M"), "24h": (360, "%H:%M"), "7d": (1_440, "%a")}


@dataclass(frozen=True, slots=True)
class Series:
    """One part of stacked bars, with a value for each step. `style` is its CSS class."""

    style: str
    name: str
    values: Sequence[int]

    @property
    def legend_entry(self) -> tuple[str, str]:
        """Its entry in the key of a chart."""
        return self.style, self.name


@dataclass(frozen=True, slots=True)
class Bar:
    """The value of one series in one step, in SVG units."""

    style: str
    x: float
    y: float
    width: float
    height: float


@dataclass(frozen=True, slots=True)
class Chart:
    """`top` is the value at the upper edge. Each of the `lines` has the points of its polylines, one for each gap."""

    top: float
    bars: Sequence[Bar] = ()
    lines: Mapping[str, Sequence[str]] = field(default_factory=dict)

    @property
    def count_labels(self) -> list[str]:
        """The labels of the top, the middle and the bottom, for a chart of counts. Half a job gets none."""
        return [f"{value:,.0f}" if value % 1 == 0 else "" for value in (self.top, self.top / 2, 0)]

    @property
    def duration_labels(self) -> list[str]:
        """The labels of the top, the middle and the bottom, for a chart of durations."""
        return [*(f"{value:g} s" if value >= 1 else f"{value * 1000:g} ms" for value in (self.top, self.top / 2)), "0"]


def attempts(steps: Sequence[Step]) -> Chart:
    """Returns a chart of the attempts in each step."""
    top = _round_up(max((each.delivered + each.failed for each in steps), default=0))
    delivered = Series("delivered", "delivered", [each.delivered for each in steps])
    return Chart(top, _bars([delivered, Series("failed", "failed", [each.failed for each in steps])], top))


def durations(steps: Sequence[Step]) -> Chart:
    """Returns a chart of the percentiles of attempt durations in each step, in seconds."""
    top = _round_up(max((each.p99_s or 0.0 for each in steps), default=0.0), smallest=0.001)
    percentiles: dict[str, Callable[[Step], float | None]] = {
        "p99": lambda each: each.p99_s,
        "p95": lambda each: each.p95_s,
        "p50": lambda each: each.p50_s,
    }
    return Chart(top, lines={name: _lines(steps, value, top) for name, value in percentiles.items()})


def backlog_series(history: TrafficHistory) -> list[Series]:
    """Splits the waiting jobs into those of the largest destinations, and the rest."""
    parts = [
        Series(
            f"share-{rank}",
            "all endpoints" if name == ALL_ENDPOINTS else name,
            [backlogs.get(each.at, 0) for each in history.steps],
        )
        for rank, (name, backlogs) in enumerate(history.largest.items())
    ]
    rest = [each.backlog - sum(part.values[place] for part in parts) for place, each in enumerate(history.steps)]
    if not parts:
        return [Series("share-0", "waiting", rest)]
    return [*parts, Series("others", "others", rest)] if any(rest) else parts


def waiting(steps: Sequence[Step], parts: Sequence[Series] = ()) -> Chart:
    """Returns a chart of the backlog, in its `parts`, and of the dead letters in each step that has a sample.

    The lower bounds of a count that was cut short get lines of their own, so that they do not look like a change.
    """
    top = _round_up(max((max(each.backlog, each.dead) for each in steps), default=0))
    numbers: dict[str, Callable[[Step], float | None]] = {
        "backlog": lambda each: each.backlog if each.sampled and not each.capped else None,
        "backlog capped": lambda each: each.backlog if each.capped else None,
    }
    if any(each.dead for each in steps):
        numbers["dead"] = lambda each: each.dead if each.sampled and not each.capped else None
        numbers["dead capped"] = lambda each: each.dead if each.capped else None
    # The smallest part is at the bottom, where its growth shows against a flat line.
    return Chart(top, _bars(parts[::-1], top), {name: _lines(steps, value, top) for name, value in numbers.items()})


def ticks(history: TrafficHistory) -> list[tuple[float, str]]:
    """Returns the round times of the period in UTC, each with its distance from the left edge in percent."""
    minutes, pattern = _TICKS[history.period]
    return [
        (round(100 * place / len(history.steps), 1), each.at.astimezone(UTC).strftime(pattern))
        for place, each in enumerate(history.steps)
        if each.at.timestamp() % (60 * minutes) == 0
    ]


def _bars(stack: Sequence[Series], top: float) -> list[Bar]:
    """Stacks the series, the first at the bottom. A value of 0 gets no bar."""
    bars = []
    for place, values in enumerate(zip(*(each.values for each in stack), strict=True)):
        width, y = WIDTH / len(stack[0].values), float(HEIGHT)
        gap = min(2.0, width / 8)
        x = round(place * width + gap / 2, 1)
        for series, value in zip(stack, values, strict=True):
            if height := value * HEIGHT / top:
                y -= height
                bars.append(Bar(series.style, x, round(y, 1), round(width - gap, 1), round(height, 1)))
    return bars


def _lines(steps: Sequence[Step], value: Callable[[Step], float | None], top: float) -> list[str]:
    """Interrupts the line where a step has no value. A single step becomes a short horizontal line."""
    lines: list[list[str]] = [[]]
    width = WIDTH / len(steps)
    for place, each in enumerate(steps):
        found = value(each)
        if found is None:
            lines.append([])
            continue
        y = round(HEIGHT - found / top * HEIGHT, 1)
        lines[-1] += [f"{round(place * width, 1)},{y}", f"{round((place + 1) * width, 1)},{y}"]
    return [" ".join(points) for points in lines if points]


def _round_up(value: float, smallest: float = 1.0) -> float:
    """Rounds up to 1, 2 or 5 times a power of ten."""
    if value <= smallest:
        return smallest
    power: float = 10.0 ** math.floor(math.log10(value))
    return next(power * factor for factor in (1, 2, 5, 10) if power * factor >= value * (1 - 1e-9))
