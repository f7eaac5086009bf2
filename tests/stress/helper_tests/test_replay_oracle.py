"""The replay test's oracle detects out-of-order replays and duplicate attempts."""

from tests.stress.replay.oracle import as_ordered_requests, duplicate_attempts
from tests.support.oracle import Request, from_arrivals, inversions
from tests.support.percentile import p99
from tests.support.receiver import Arrival

LIVE = 100


def requests(*numbers: int, attempt: int = 1) -> list[Request]:
    """Returns requests for one entity in the given order. Numbers below LIVE are replayed jobs; the rest are live."""
    usual = {"Relay-Entity-Key": "e", "Relay-Attempt": str(attempt)}
    replayed = {**usual, "Relay-Redrive": "true"}
    return from_arrivals(
        Arrival("/", {**(replayed if number < LIVE else usual), "Relay-Sequence": str(number)}, b"", at, at, 204)
        for at, number in enumerate(numbers)
    )


def test_new_job_between_replayed_jobs_is_an_ordering_violation() -> None:
    assert inversions(as_ordered_requests(requests(100, 1, 2, 2, 3, 101))) == []
    assert len(inversions(as_ordered_requests(requests(1, 100, 2)))) == 1
    assert len(inversions(as_ordered_requests(requests(2, 1)))) == 1


def test_attempt_that_arrives_twice_is_reported_as_a_duplicate() -> None:
    assert duplicate_attempts(requests(1, 2) + requests(2, attempt=2)) == []
    assert len(duplicate_attempts(requests(1, 2, 1))) == 1


def test_the_99th_percentile_of_few_values_is_the_largest() -> None:
    assert (p99([3, 1, 2]), p99(range(1, 201))) == (3, 198)
