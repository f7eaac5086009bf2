"""Estimates of a backlog's trend and drain time, computed from two counts of its jobs."""

from dataclasses import replace

import pytest

from relay.rules.diagnosis.backlog import (
    JobCounts,
    TrendPoint,
    append_point,
    baseline,
    build_outlook,
    describe_next_try,
    estimate_drain,
    limiting_lanes,
)

DRAINS = JobCounts(due=60_000, sendable=60_000, late_s=3_600.0, overdue_s=3_600.0, longest=3, change_per_s=-100.0)
BUSY = replace(DRAINS, longest=1_200, busy=[1_200, 1_100], longest_change_per_s=-1.0)


@pytest.mark.parametrize(
    ("count", "message"),
    [
        (DRAINS, "clears in about 10 min"),
        (replace(DRAINS, change_per_s=0.5), "growing by 30 jobs per minute"),
        (replace(DRAINS, change_per_s=0.0), "not shrinking"),
        (replace(DRAINS, change_per_s=None), "no estimate yet"),
        (replace(DRAINS, stuck=60_000, sendable=0), "blocked by dead letters"),
        (
            replace(DRAINS, stuck=6_000, sendable=54_000),
            "clears in about 9 min; 6,000 jobs will stay blocked by dead letters",
        ),
        (replace(DRAINS, retrying=1, retry_in_s=3_470.0), "waiting for retries, due within 58 min"),
        (replace(DRAINS, retrying=1, retry_in_s=30.0), "clears in about 10 min"),
        (replace(DRAINS, retrying=1, retry_in_s=5.0, change_per_s=2.88), "growing by 173 jobs per minute"),
        (replace(DRAINS, retrying=1), "no estimate yet"),
        (JobCounts(due=3, sendable=3, late_s=0.1, overdue_s=0.1, change_per_s=0.05), "clears within seconds"),
        (replace(BUSY, longest_change_per_s=-10.0), "clears in about 10 min"),
        (
            BUSY,
            "clears in about 20 min; 2 busy entities must be sent one job at a time, so more replicas would not help",
        ),
    ],
)
def test_drain_estimate_gives_a_time_or_the_reason_why_there_is_none(count: JobCounts, message: str) -> None:
    assert estimate_drain(build_outlook(count, count.due, is_sending=True), 100.0, has_dead=True).text == message


def test_drain_estimate_is_never_before_a_planned_retry_or_the_end_of_a_retry_after_delay() -> None:
    assert build_outlook(replace(DRAINS, retrying=1, retry_in_s=3_480.0), 60_000, is_sending=True).ends_in_s == 3_480
    assert (
        estimate_drain(build_outlook(DRAINS, 60_000, is_sending=False), 100.0, has_dead=False, wait_s=900.0).in_s == 900
    )


@pytest.mark.parametrize(
    ("jobs", "text"), [(493, "growing by 3 jobs per minute"), (3, "waiting for the next try in 5 s")]
)
def test_backlog_growth_is_reported_while_sending_is_delayed_unless_the_backlog_is_tiny(jobs: int, text: str) -> None:
    found = build_outlook(JobCounts(due=jobs, sendable=jobs, change_per_s=0.05), jobs, is_sending=False)
    assert estimate_drain(found, 0.0, has_dead=False, wait_s=5.0).text == text


@pytest.mark.parametrize(
    ("has_due", "wait_s", "when"), [(False, 44, "within 5 min"), (True, 44, "within 44 s"), (True, 0, "due now")]
)
def test_next_try_is_when_the_delay_ends_if_a_job_is_due_and_otherwise_at_the_next_retry(
    wait_s: float, when: str, *, has_due: bool
) -> None:
    found = build_outlook(JobCounts(retrying=2, next_retry_in_s=290.0, retry_in_s=9_000.0), 2, is_sending=False)
    assert describe_next_try(found, has_due=has_due, wait_s=wait_s) == f"next try {when}"


def test_drain_estimate_assumes_a_busy_entity_speeds_up_after_the_other_jobs_drain() -> None:
    starved = replace(DRAINS, longest=10_000, busy=[10_000], longest_change_per_s=-0.01)
    assert build_outlook(starved, 60_000, is_sending=True, attempt_s=0.1).ends_in_s == 500 + 1_000


def test_drain_estimate_uses_the_observed_rate_if_one_entity_is_the_whole_backlog() -> None:
    alone = replace(DRAINS, longest=60_000, busy=[60_000], change_per_s=-2.0, longest_change_per_s=-2.0)
    assert build_outlook(alone, 60_000, is_sending=True, attempt_s=0.1).ends_in_s == 30_000


def test_busy_entities_are_not_reported_while_the_destination_is_not_sending() -> None:
    assert build_outlook(BUSY, 60_000, is_sending=False).busy_entities == 0


def test_busy_entities_count_as_the_bottleneck_only_if_there_are_few() -> None:
    assert (len(limiting_lanes([500] * 5)), len(limiting_lanes([500] * 64))) == (5, 0)


@pytest.mark.parametrize(("now_s", "since_s"), [(101, 50), (125, 100), (300, 100), (51, None)])
def test_backlog_trend_is_measured_over_about_a_minute(now_s: float, since_s: float | None) -> None:
    found = baseline([TrendPoint(50, {}), TrendPoint(100, {})], now_s)
    assert (found and found.at_s) == since_s


def test_backlog_trend_keeps_a_bounded_number_of_points_when_sampled_frequently() -> None:
    points: list[TrendPoint] = []
    for tenths in range(3_000):
        points = append_point(points, TrendPoint(tenths / 10, {}))
    assert 25 <= len(points) <= 31
