"""Computes the coordinates of the charts of outbox.traffic. Templates draw them as inline SVG."""

import math
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field

from relay.operator.status.traffic import Step

WIDTH, HEIGHT = 600, 120


@dataclass(frozen=True, slots=True)
class Bar:
    """The attempts of one step in SVG units: delivered at the bottom, failed on top."""

    x: float
    width: float
    delivered_y: float
    delivered_height: float
    failed_y: float
    failed_height: float


@dataclass(frozen=True, slots=True)
class Chart:
    """`top` is the value at the upper edge. Each of the `lines` has the points of its polylines, one for each gap."""

    top: float
    bars: Sequence[Bar] = ()
    lines: Mapping[str, Sequence[str]] = field(default_factory=dict)

    @property
    def counts(self) -> list[str]:
        """The labels of the top, the middle and the bottom, for a chart of counts. Half a job gets none."""
        return [f"{value:,.0f}" if value % 1 == 0 else "" for value in (self.top, self.top / 2, 0)]

    @property
    def seconds(self) -> list[str]:
        """The labels of the top, the middle and the bottom, for a chart of durations."""
        return [*(f"{value:g} s" if value >= 1 else f"{value * 1000:g} ms" for value in (self.top, self.top / 2)), "0"]


def attempts(steps: Sequence[Step]) -> Chart:
    """Returns a chart of the attempts in each step."""
    top = _round_up(max((each.delivered + each.failed for each in steps), default=0))
    return Chart(top, bars=[_bar(place, WIDTH / len(steps), each, HEIGHT / top) for place, each in enumerate(steps)])


def durations(steps: Sequence[Step]) -> Chart:
    """Returns a chart of the percentiles of attempt durations in each step, in seconds."""
    top = _round_up(max((each.p99_s or 0.0 for each in steps), default=0.0), smallest=0.001)
    percentiles: dict[str, Callable[[Step], float | None]] = {
        "p99": lambda each: each.p99_s,
        "p95": lambda each: each.p95_s,
        "p50": lambda each: each.p50_s,
    }
    return Chart(top, lines={name: _lines(steps, value, top) for name, value in percentiles.items()})


def waiting(steps: Sequence[Step]) -> Chart:
    """Returns a chart of the backlog and the dead letters in each step that has a sample.

    The lower bounds of a count that was cut short get lines of their own, so that they do not look like a change.
    """
    top = _round_up(max((max(each.backlog, each.dead) for each in steps), default=0))
    numbers: dict[str, Callable[[Step], float | None]] = {
        "backlog": lambda each: each.backlog if each.sampled and not each.capped else None,
        "dead": lambda each: each.dead if each.sampled and not each.capped else None,
        "backlog capped": lambda each: each.backlog if each.capped else None,
        "dead capped": lambda each: each.dead if each.capped else None,
    }
    return Chart(top, lines={name: _lines(steps, value, top) for name, value in numbers.items()})


def _bar(place: int, width: float, each: Step, scale: float) -> Bar:
    delivered, failed = each.delivered * scale, each.failed * scale
    gap = min(2.0, width / 4)
    return Bar(
        x=round(place * width + gap / 2, 1),
        width=round(width - gap, 1),
        delivered_y=round(HEIGHT - delivered, 1),
        delivered_height=round(delivered, 1),
        failed_y=round(HEIGHT - delivered - failed, 1),
        failed_height=round(failed, 1),
    )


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
