"""How long a loop pauses when its queries are slow."""

from math import inf

import pytest

from relay.rules.cooldown import Cooldown, deletion_pause_s


def test_a_single_slow_query_causes_no_pause() -> None:
    cooldown = Cooldown()
    assert [cooldown.pause_s(took_s) for took_s in (0.25, 0.0, 0.25, 0.0)] == [0.0] * 4


def test_two_slow_queries_cause_a_pause_of_20_times_the_shorter() -> None:
    cooldown = Cooldown()
    assert [cooldown.pause_s(took_s) for took_s in (0.5, 0.25, 1.0)] == [0.0, 5.0, 5.0]


def test_a_pause_lasts_at_most_30_seconds() -> None:
    cooldown = Cooldown()
    assert [cooldown.pause_s(60.0), cooldown.pause_s(60.0)] == [0.0, 30.0]


def test_a_loop_with_a_factor_of_its_own_has_the_same_guard_and_no_longest_pause() -> None:
    cooldown = Cooldown()
    assert [cooldown.scaled_pause_s(50, took_s) for took_s in (8.0, 0.0, 8.0, 4.0)] == [0.0, 0.0, 0.0, 200.0]


@pytest.mark.parametrize(
    ("covered_s", "rest"),
    [(inf, 9.0), (20.0, 9.0), (5.0, 3.5), (1.0, 1.0), (0.0, 1.0)],
    ids=["no hurry", "faster than deliveries", "as fast as deliveries", "half the time", "all at one moment"],
)
def test_deletion_takes_a_tenth_of_the_time_or_keeps_pace(covered_s: float, rest: float) -> None:
    assert deletion_pause_s(1.0, covered_s) == rest
