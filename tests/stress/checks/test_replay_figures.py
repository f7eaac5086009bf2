"""The figures of `make replay` show a replay that is incomplete or out of order."""

from tests.stress.replay.figures import doubled, inversions
from tests.support.percentile import p99
from tests.support.receiver import Arrival


def arrivals(*numbers: int, live: int = 100) -> list[Arrival]:
    """Requests of one entity, in this order; numbers from `live` on are not replayed."""
    return [
        Arrival(
            "/",
            {"Relay-Sequence": str(number), "Relay-Entity-Key": "e", "Relay-Attempt": "1"}
            | ({} if number >= live else {"Relay-Redrive": "true"}),
            b"",
            at,
        )
        for at, number in enumerate(numbers)
    ]


def test_a_live_job_does_not_come_between_replayed_ones() -> None:
    assert inversions(arrivals(100, 1, 2, 1, 3, 101)) == 0
    assert inversions(arrivals(1, 100, 2)) == 1
    assert inversions(arrivals(2, 1)) == 1


def test_an_attempt_that_arrives_twice_is_doubled() -> None:
    assert (doubled(arrivals(1, 2)), doubled(arrivals(1, 2, 1))) == (0, 1)


def test_the_99th_percentile_of_few_values_is_the_largest() -> None:
    assert (p99([3, 1, 2]), p99(range(1, 201))) == (3, 198)
