"""Computes the coordinates of the traffic charts, which templates draw as inline SVG.

The data comes from the table outbox.traffic. A *step* is one time bucket of a chart: a minute or an hour.
"""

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
    """One series of a stacked bar chart, with one value per time step. `style` is its CSS class."""

    style: str
    name: str
    values: Sequence[int]

    @property
    def legend_entry(self) -> tuple[str, str]:
        """The CSS class and label for the chart's legend."""
        return self.style, self.name


@dataclass(frozen=True, slots=True)
class Bar:
    """One segment of a stacked bar, in SVG units."""

    style: str
    x: float
    y: float
    width: float
    height: float


@dataclass(frozen=True, slots=True)
class Chart:
    """The geometry of a chart. `top` is the maximum of the y-axis.

    `lines` maps a CSS class to SVG polyline point lists. A gap in the data starts a new polyline.
    """

    top: float
    bars: Sequence[Bar] = ()
    lines: Mapping[str, Sequence[str]] = field(default_factory=dict)

    @property
    def count_labels(self) -> list[str]:
        """The top, middle and bottom y-axis labels of a chart of counts. A fractional value gets an empty label."""
        return [f"{value:,.0f}" if value % 1 == 0 else "" for value in (self.top, self.top / 2, 0)]

    @property
    def duration_labels(self) -> list[str]:
        """The top, middle and bottom y-axis labels of a chart of durations."""
        return [*(f"{value:g} s" if value >= 1 else f"{value * 1000:g} ms" for value in (self.top, self.top / 2)), "0"]


def attempts(steps: Sequence[Step]) -> Chart:
    """Returns a stacked bar chart of the delivered and failed attempts per time step."""
    top = _round_up(max((step.delivered + step.failed for step in steps), default=0))
    delivered = Series("delivered", "delivered", [step.delivered for step in steps])
    return Chart(top, _bars([delivered, Series("failed", "failed", [step.failed for step in steps])], top))


def durations(steps: Sequence[Step]) -> Chart:
    """Returns a line chart of the attempt duration percentiles per time step, in seconds."""
    top = _round_up(max((step.p99_s or 0.0 for step in steps), default=0.0), smallest=0.001)
    percentiles: dict[str, Callable[[Step], float | None]] = {
        "p99": lambda step: step.p99_s,
        "p95": lambda step: step.p95_s,
        "p50": lambda step: step.p50_s,
    }
    return Chart(top, lines={name: _lines(steps, value, top) for name, value in percentiles.items()})


def backlog_series(history: TrafficHistory) -> list[Series]:
    """Splits the backlog into one series for each of the largest destinations, and one series for the remainder."""
    parts = [
        Series(
            f"share-{rank}",
            "all endpoints" if name == ALL_ENDPOINTS else name,
            [backlogs.get(step.at, 0) for step in history.steps],
        )
        for rank, (name, backlogs) in enumerate(history.largest.items())
    ]
    rest = [step.backlog - sum(part.values[index] for part in parts) for index, step in enumerate(history.steps)]
    if not parts:
        return [Series("share-0", "waiting", rest)]
    return [*parts, Series("others", "others", rest)] if any(rest) else parts


def waiting(steps: Sequence[Step], parts: Sequence[Series] = ()) -> Chart:
    """Returns a chart of the backlog and dead-letter counts over time, with `parts` drawn as stacked bars.

    A count that stopped at its limit is only a lower bound. Such counts get separate lines, so that they do not look
    like a real drop.
    """
    top = _round_up(max((max(step.backlog, step.dead) for step in steps), default=0))
    numbers: dict[str, Callable[[Step], float | None]] = {
        "backlog": lambda step: step.backlog if step.sampled and not step.capped else None,
        "backlog capped": lambda step: step.backlog if step.capped else None,
    }
    if any(step.dead for step in steps):
        numbers["dead"] = lambda step: step.dead if step.sampled and not step.capped else None
        numbers["dead capped"] = lambda step: step.dead if step.capped else None
    # Stack the smallest series at the bottom, where its growth is visible against a flat baseline.
    return Chart(top, _bars(parts[::-1], top), {name: _lines(steps, value, top) for name, value in numbers.items()})


def ticks(history: TrafficHistory) -> list[tuple[float, str]]:
    """Returns the time axis ticks, as pairs of the offset from the left edge in percent and a UTC label."""
    minutes, pattern = _TICKS[history.period]
    return [
        (round(100 * index / len(history.steps), 1), step.at.astimezone(UTC).strftime(pattern))
        for index, step in enumerate(history.steps)
        if step.at.timestamp() % (60 * minutes) == 0
    ]


def _bars(stack: Sequence[Series], top: float) -> list[Bar]:
    """Stacks the series, the first at the bottom. A value of 0 gets no bar."""
    bars = []
    for index, values in enumerate(zip(*(series.values for series in stack), strict=True)):
        width, y = WIDTH / len(stack[0].values), float(HEIGHT)
        gap = min(2.0, width / 8)
        x = round(index * width + gap / 2, 1)
        for series, value in zip(stack, values, strict=True):
            if height := value * HEIGHT / top:
                y -= height
                bars.append(Bar(series.style, x, round(y, 1), round(width - gap, 1), round(height, 1)))
    return bars


def _lines(steps: Sequence[Step], value: Callable[[Step], float | None], top: float) -> list[str]:
    """Returns SVG polyline point lists, split at steps without a value. Each step is a short horizontal segment."""
    lines: list[list[str]] = [[]]
    width = WIDTH / len(steps)
    for index, step in enumerate(steps):
        number = value(step)
        if number is None:
            lines.append([])
            continue
        y = round(HEIGHT - number / top * HEIGHT, 1)
        lines[-1] += [f"{round(index * width, 1)},{y}", f"{round((index + 1) * width, 1)},{y}"]
    return [" ".join(points) for points in lines if points]


def _round_up(value: float, smallest: float = 1.0) -> float:
    """Rounds up to 1, 2 or 5 times a power of ten."""
    if value <= smallest:
        return smallest
    power: float = 10.0 ** math.floor(math.log10(value))
    return next(power * factor for factor in (1, 2, 5, 10) if power * factor >= value * (1 - 1e-9))
