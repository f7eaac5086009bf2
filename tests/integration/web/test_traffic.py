"""The charts of the dashboard."""

from datetime import UTC, datetime

from relay.operator.status.traffic import Step
from relay.web.admin import chart

AT = datetime(2026, 1, 1, tzinfo=UTC)


def test_bars_are_scaled_to_a_round_number() -> None:
    drawn = chart.attempts([Step(AT, 30, 10, 0, 0, 0.01, 0.02, 0.02), Step(AT, 0, 0, 0, 0, None, None, None)])
    assert drawn.top == 50
    [full, empty] = drawn.bars
    assert (full.delivered_height, full.failed_height) == (72.0, 24.0)
    assert full.delivered_y + full.delivered_height == chart.HEIGHT
    assert full.failed_y + full.failed_height == full.delivered_y
    assert (empty.delivered_height, empty.failed_height) == (0, 0)


def test_a_line_has_a_gap_for_steps_without_attempts() -> None:
    drawn = chart.durations([Step(AT, 1, 0, 0, 0, value, value, value) for value in (0.01, 0.02, None, 0.04)])
    assert [len(points.split()) for points in drawn.lines["p50"]] == [4, 2]
    assert drawn.top == 0.05


def test_a_period_without_attempts_can_be_drawn() -> None:
    steps = [Step(AT, 0, 0, 0, 0, None, None, None)] * 60
    assert chart.durations(steps).lines["p50"] == []
    assert len(chart.attempts(steps).bars) == 60
    assert len(chart.waiting(steps).lines["backlog"]) == 1
