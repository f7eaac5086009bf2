"""Benchmark ratios between two systems are not skewed by variations in machine speed."""

import pytest

from benchmarks.compare.ordinary import CASES
from benchmarks.kit.comparison import paired_ratios
from benchmarks.kit.drains import DrainResult
from benchmarks.kit.release import compare_cpu
from benchmarks.produce.insert import Cost, compare_alternating


def test_a_steady_slowdown_does_not_change_the_ratio() -> None:
    bare_ms, relay_ms = [1.0, 1.2, 1.4, 1.6], [1.1, 1.3, 1.5]
    assert paired_ratios(bare_ms, relay_ms) == pytest.approx([1.0, 1.0, 1.0])


def test_each_measurement_is_compared_with_the_adjacent_baseline_measurements() -> None:
    assert paired_ratios([1.0, 1.0, 2.0, 2.0], [1.0, 1.0, 1.0]) == pytest.approx([1.0, 1.5, 2.0])


def test_outlier_round_does_not_change_the_insert_cost_ratio() -> None:
    # Round 1 warms the caches. Both sides are slow in round 3, and only one side is slow in round 4.
    ours_us, other_us = iter([900.0, 20.0, 40.0, 500.0]), iter([10.0, 10.0, 20.0, 10.0])
    found = compare_alternating({"topic": (ours_us.__next__, other_us.__next__)}, turns=3)
    assert found == {"topic": Cost(us=40.0, other_us=10.0, ratio=2.0)}


def test_compared_sides_alternate_which_runs_first() -> None:
    calls = []
    compare_alternating({"topic": (lambda: calls.append("ours") or 1.0, lambda: calls.append("other") or 1.0)}, turns=2)
    assert calls[2:] == ["ours", "other", "other", "ours"]


def test_a_regression_in_postgresql_alone_raises_the_cpu_ratio():
    current = DrainResult("current", jobs=1_000, wall_s=1, client_s=0.3, postgres_s=0.2)
    earlier = DrainResult("earlier", jobs=1_000, wall_s=1, client_s=0.3, postgres_s=0.1)
    assert compare_cpu([current], [earlier]).ratio == pytest.approx(1.25)


@pytest.mark.parametrize(("case", "limit"), [("ordered", 6_400), ("unordered", 6_400), ("busy", 100)])
def test_theoretical_throughput_limit_assumes_one_concurrent_request_per_entity(case, limit):
    assert CASES[case].limit_per_s == limit
