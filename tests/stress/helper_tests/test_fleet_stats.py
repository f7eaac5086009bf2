"""The statistics that the fleet test uses to detect an exceeded limit."""

from tests.stress.fleet.stats import max_in_window, peak_in_flight, rate_ratio
from tests.support.receiver import Arrival


def arrival(started_s: float, ended_s: float) -> Arrival:
    return Arrival("/", {}, b"", started_s, ended_s, 204)


def test_max_in_window_uses_a_sliding_window() -> None:
    assert max_in_window([0, 6, 9, 12, 15.9, 16, 30], 10) == 4
    assert max_in_window([], 10) == 0


def test_rate_ratio_counts_only_requests_within_the_phase() -> None:
    assert rate_ratio([0, 1, 2, 3, 4], (1, 4), rate_per_s=2) == 0.5


def test_back_to_back_requests_do_not_count_as_concurrent() -> None:
    serial = [arrival(0, 1), arrival(1, 2), arrival(2, 3)]
    assert peak_in_flight(serial) == 1
    assert peak_in_flight([*serial, arrival(0.5, 2.5)]) == 2
