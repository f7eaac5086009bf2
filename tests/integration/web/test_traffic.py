"""The charts of the dashboard."""

from contextlib import closing
from datetime import UTC, datetime, timedelta, timezone
from typing import get_args

import pytest

from relay.database.connection.pool import Database
from relay.operator.status.traffic import PERIODS, Step, TrafficHistory, load_traffic_history
from relay.web.admin import chart
from tests.support.engine.plan import Mode, Planner, buffers
from tests.support.queries import Connection

AT = datetime(2026, 1, 1, tzinfo=UTC)


def test_bars_are_stacked_and_scaled_to_a_round_number() -> None:
    drawn = chart.attempts([Step(AT, 30, 10, 0, 0, 0.01, 0.02, 0.02), Step(AT, 0, 0, 0, 0, None, None, None)])
    assert drawn.top == 50
    assert [(bar.style, bar.y, bar.height) for bar in drawn.bars] == [("delivered", 48, 72), ("failed", 24, 24)]


async def test_backlog_chart_has_a_series_for_each_destination_with_a_high_peak(
    database: str, connection: Connection
) -> None:
    await connection.execute(
        "INSERT INTO outbox.traffic (step, at, destination, backlog)"
        " SELECT 'minute', date_trunc('minute', now()) - ago * interval '1 min', name, jobs"
        " FROM (VALUES ('a', 1, 1), ('b', 1, 2), ('c', 1, 30), ('c', 2, 30), ('d', 1, 40), ('ep.*', 2, 50),"
        "              ('e', 1, 3), ('earlier', 90, 900)) AS v (name, ago, jobs)"
    )
    async with Database(database, name="test") as pool:
        of_all, of_one = await load_traffic_history(pool, "1h"), await load_traffic_history(pool, "1h", "c")
    shares = [(each.name, sum(each.values)) for each in chart.backlog_series(of_all)]
    assert shares == [("all endpoints", 50), ("d", 40), ("c", 60), ("e", 3), ("others", 3)]
    assert [(each.name, sum(each.values)) for each in chart.backlog_series(of_one)] == [("waiting", 60)]


async def test_traffic_totals_include_a_destination_that_sorts_after_z(database: str, connection: Connection) -> None:
    """In the Estonian collation, `users` sorts after `z`. The test server lacks that collation, so this uses `~`."""
    await connection.execute(
        "INSERT INTO outbox.traffic (step, at, destination, backlog)"
        " VALUES ('minute', date_trunc('minute', now()), '~', 7)"
    )
    async with Database(database, name="test") as pool:
        found = await load_traffic_history(pool, "1h")
    assert sum(each.backlog for each in found.steps) == 7


async def test_largest_backlogs_query_reads_no_more_buffers_than_the_totals_query(
    database: str, connection: Connection
) -> None:
    await connection.execute(
        "INSERT INTO outbox.traffic (step, at, destination, backlog)"
        " SELECT s.step, date_trunc(s.step, now(), 'UTC') - ago * ('1 ' || s.step)::interval, 'd' || n, n"
        " FROM (VALUES ('minute', 120), ('hour', 192)) AS s (step, steps), generate_series(0, s.steps) ago,"
        "      generate_series(1, 100) n ORDER BY 1, 2; ANALYZE outbox.traffic"
    )
    parameters = {"step": "minute", "steps": 60, "destination": None, "limit": 4}
    with closing(Planner(database)) as planner:
        for mode in get_args(Mode):
            planner.explain("traffic_largest", parameters, mode, analyze=True)  # warms up the catalog caches
            # If a new minute starts between the two queries, the second reads fewer rows, so the assertion still holds.
            totals, split = (
                buffers(planner.explain(name, parameters, mode, analyze=True))
                for name in ("traffic", "traffic_largest")
            )
            assert split <= totals


@pytest.mark.parametrize(
    ("period", "ticks"),
    [
        ("1h", [(16.7, "00:00"), (41.7, "00:15"), (66.7, "00:30"), (91.7, "00:45")]),
        ("24h", [(16.7, "18:00"), (41.7, "00:00"), (66.7, "06:00"), (91.7, "12:00")]),
    ],
)
def test_time_axis_has_ticks_at_round_utc_times(period: str, ticks: list[tuple[float, str]]) -> None:
    unit, steps = PERIODS[period]
    times = [AT.astimezone(timezone(timedelta(hours=5))) + timedelta(**{f"{unit}s": n - 10}) for n in range(steps)]
    assert chart.ticks(TrafficHistory(period, [Step(at, 0, 0, 0, 0, None, None, None) for at in times], {})) == ticks


def test_duration_line_has_a_gap_for_intervals_without_attempts() -> None:
    drawn = chart.durations([Step(AT, 1, 0, 0, 0, value, value, value) for value in (0.01, 0.02, None, 0.04)])
    assert [len(points.split()) for points in drawn.lines["p50"]] == [4, 2]
    assert drawn.top == 0.05


def test_period_without_attempts_can_be_drawn() -> None:
    steps = [Step(AT, 0, 0, 0, 0, None, None, None)] * 60
    assert chart.durations(steps).lines["p50"] == []
    assert chart.attempts(steps).bars == []
    assert len(chart.waiting(steps).lines["backlog"]) == 1
