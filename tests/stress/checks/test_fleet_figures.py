"""The figures of `make fleet` show a limit that does not hold."""

from tests.stress.fleet.figures import in_flight, inversions, overlaps, ratio, worst_window
from tests.support.receiver import Arrival


def arrival(started_s: float, ended_s: float, sequence: int = 1) -> Arrival:
    """A request of one entity."""
    headers = {"Relay-Sequence": str(sequence), "Relay-Entity-Key": "order-1"}
    return Arrival("/", headers, b"", started_s, ended_s, 204)


def test_the_worst_window_begins_anywhere() -> None:
    assert worst_window([0, 6, 9, 12, 15.9, 16, 30], 10) == 4
    assert worst_window([], 10) == 0


def test_the_ratio_counts_only_the_phase() -> None:
    assert ratio([0, 1, 2, 3, 4], (1, 4), rate_per_s=2) == 0.5


def test_requests_that_touch_are_not_open_together() -> None:
    serial = [arrival(0, 1), arrival(1, 2), arrival(2, 3)]
    assert (in_flight(serial), overlaps(serial)) == (1, 0)
    at_once = [*serial, arrival(0.5, 2.5)]
    assert (in_flight(at_once), overlaps(at_once)) == (2, 3)


def test_only_first_arrivals_count_for_the_order() -> None:
    assert inversions([arrival(0, 0, 1), arrival(1, 1, 2), arrival(2, 2, 1), arrival(3, 3, 3)]) == 0
    assert inversions([arrival(0, 0, 2), arrival(1, 1, 1)]) == 1
