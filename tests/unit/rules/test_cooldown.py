"""How long a loop pauses when its queries are slow."""

from math import inf

import pytest

from relay.rules.cooldown import Cooldown, deletion_pause_s


def test_single_slow_query_causes_no_pause() -> None:
    cooldown = Cooldown()
    assert [cooldown.pause_s(took_s) for took_s in (0.25, 0.0, 0.25, 0.0)] == [0.0] * 4


def test_two_slow_queries_cause_a_pause_20_times_as_long_as_the_faster_query() -> None:
    cooldown = Cooldown()
    assert [cooldown.pause_s(took_s) for took_s in (0.5, 0.25, 1.0)] == [0.0, 5.0, 5.0]


def test_cooldown_pause_lasts_at_most_30_seconds() -> None:
    cooldown = Cooldown()
    assert [cooldown.pause_s(60.0), cooldown.pause_s(60.0)] == [0.0, 30.0]


def test_scaled_pause_uses_the_shorter_of_two_durations_and_has_no_cap() -> None:
    cooldown = Cooldown()
    assert [cooldown.scaled_pause_s(50, took_s) for took_s in (8.0, 0.0, 8.0, 4.0)] == [0.0, 0.0, 0.0, 200.0]


@pytest.mark.parametrize(
    ("covered_s", "rest"),
    [(inf, 9.0), (20.0, 9.0), (5.0, 3.5), (1.0, 1.0), (0.0, 1.0)],
    ids=["no hurry", "faster than deliveries", "as fast as deliveries", "half the time", "all at one moment"],
)
def test_deleting_old_jobs_takes_10_percent_of_the_time_or_up_to_50_percent_to_keep_up(
    covered_s: float, rest: float
) -> None:
    assert deletion_pause_s(1.0, covered_s) == rest
