"""The round-robin queue for TLS handshakes, and the rate limiter that admits handshakes by their CPU cost."""

import random

import pytest

from relay.http.tls.handshake_rate import MAX_PER_ITERATION, HandshakeRateLimiter
from relay.http.tls.round_robin import PRIORITY_TURNS, RoundRobinQueue


def queue_of(*places: str) -> RoundRobinQueue[str]:
    """Builds a queue from the given entries. The first letter of each entry is its owner."""
    line: RoundRobinQueue[str] = RoundRobinQueue()
    for place in places:
        line.add(place[0], place)
    return line


def test_tenants_alternate_regardless_of_how_many_handshakes_each_has_queued() -> None:
    line = queue_of(*(f"a{n}" for n in range(500)), *(f"b{n}" for n in range(100)))
    served = [line.pop() for _ in range(100)]
    assert [each[0] for each in served[-6:]] in (list("ababab"), list("bababa"))
    assert [each for each in served if each[0] == "b"][:3] == ["b0", "b1", "b2"]


def test_newer_jobs_overtake_a_large_fan_out_for_a_limited_number_of_turns() -> None:
    line: RoundRobinQueue[str] = RoundRobinQueue()
    for number in range(5_000):
        line.add(f"tenant-{number}", f"news-{number}", due_s=1.0)
        if number == 2_500:
            for order in range(PRIORITY_TURNS + 1):
                line.add("late", f"order-{order}", due_s=2.0)
    served = [line.pop() for _ in range(100)]
    assert [each for each in served if each.startswith("order")] == served[1 : 2 * PRIORITY_TURNS : 2]


@pytest.mark.parametrize("seed", range(5))
def test_new_tenants_at_most_double_the_wait_of_tenants_already_queued(seed: int) -> None:
    rng, line, served = random.Random(seed), queue_of(*"abcdefgh"), set()
    for turn in range(16):
        for number in range(rng.randrange(4)):
            line.add(f"new-{turn}-{number}", f"new-{turn}-{number}", due_s=turn + 1)
        if line:
            served.add(line.pop())
    assert served >= set("abcdefgh")


def test_discarded_entry_is_never_popped() -> None:
    line = queue_of("a1", "b1", "b2")
    for place in ("a1", "a1", "b1", "c1"):
        line.discard(place[0], place)
    assert (len(line), line.pop(), len(line)) == (1, "b2", 0)


def limiter_with_cost(cost_s: float) -> HandshakeRateLimiter:
    pace = HandshakeRateLimiter()
    for _ in range(100):
        pace.record(cost_s)
    return pace


def admitted_in_ten_seconds(pace: HandshakeRateLimiter, steps_waiting: int) -> int:
    admitted = 0
    for now_ms in range(10_000):
        for _ in range(pace.admissible(now_ms / 1000, steps_waiting)):
            pace.admit(now_ms / 1000)
            admitted += 1
    return admitted - MAX_PER_ITERATION


@pytest.mark.parametrize(
    ("cost_s", "steps_waiting", "admitted"),
    [(0.001, 0, 10_000), (0.005, 0, 2_000), (0.005, 4, 1_000), (0.005, 5_000, 250), (60.0, 0, 200)],
)
def test_handshake_admission_rate_falls_as_handshake_cost_or_queued_work_rises(
    cost_s: float, steps_waiting: int, admitted: int
) -> None:
    assert admitted_in_ten_seconds(limiter_with_cost(cost_s), steps_waiting) == pytest.approx(admitted, abs=2)


def test_handshakes_per_event_loop_iteration_grow_with_the_time_spent_on_other_work() -> None:
    assert [limiter_with_cost(0.001).iteration_quota(others_s) for others_s in (0.0, 0.003, 0.009, 60.0)] == [
        1,
        1,
        3,
        MAX_PER_ITERATION,
    ]


def test_queued_tenant_moves_ahead_when_it_adds_the_newest_job() -> None:
    line = queue_of("a1", "b1", "c1", "d1")
    line.add("c", "c2", due_s=1.0)
    assert [line.pop(), line.pop()] == ["a1", "c1"]
