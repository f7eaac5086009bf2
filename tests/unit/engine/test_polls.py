"""The intervals at which the claim policy schedules polls for due jobs."""

import math
from collections.abc import Sequence

import pytest

from relay.model.claim import Cursor, FirstDue
from tests.support.engine.policy import PolicyHarness


def poll(
    replica: PolicyHarness, first_due: Sequence[FirstDue] = (), *, next_due_s: float = math.inf, took_s: float = 0.0
) -> float:
    """Reports a poll with the given result, and returns the delay until the next poll."""
    return replica.policy.on_polled(first_due, next_due_s=next_due_s, took_s=took_s)


def due(job_id: int) -> list[FirstDue]:
    return [FirstDue("shop", 1, retries=False, before=Cursor(id=job_id))]


@pytest.fixture
def idle() -> PolicyHarness:
    """A replica whose poll interval has reached its maximum."""
    replica = PolicyHarness()
    replica.announce()
    for _ in range(8):
        poll(replica)
    return replica


@pytest.mark.parametrize(("hears", "longest"), [(True, [1.6, 3.2, 5.0, 5.0]), (False, [1.0, 1.0, 1.0, 1.0])])
def test_poll_interval_doubles_up_to_a_maximum_while_polls_find_nothing(*, hears: bool, longest: list[float]) -> None:
    replica = PolicyHarness(is_listening=hears)
    replica.announce()
    assert [poll(replica) for _ in range(9)] == pytest.approx([0.05, 0.1, 0.2, 0.4, 0.8, *longest], rel=0.11)


def test_poll_interval_is_capped_at_poll_s_while_inserts_send_no_notify() -> None:
    replica = PolicyHarness()
    pauses_s = [poll(replica) for _ in range(50)]
    assert pauses_s[:7] == pytest.approx([0.05, 0.1, 0.2, 0.4, 0.8, 1.0, 1.0], rel=0.11)
    assert max(pauses_s) <= replica.poll_s


def test_poll_interval_resets_only_when_a_poll_finds_a_different_due_job(idle: PolicyHarness) -> None:
    # Job 1 is never claimed, for example because its row is locked.
    assert [poll(idle, due(1)) for _ in range(7)] == pytest.approx([0.05, 0.1, 0.2, 0.4, 0.8, 1.0, 1.0], rel=0.11)
    assert poll(idle, due(2)) == pytest.approx(0.05, rel=0.11)


@pytest.mark.parametrize(("next_due_s", "pause_s"), [(2.0, 2.0), (0.001, 0.05)])
def test_next_poll_is_scheduled_for_when_the_next_job_becomes_due(
    idle: PolicyHarness, next_due_s: float, pause_s: float
) -> None:
    assert poll(idle, next_due_s=next_due_s) == pause_s


def test_woken_poller_waits_until_50_ms_after_its_last_poll(idle: PolicyHarness) -> None:
    idle.now_s += 0.02
    assert idle.policy.poll_allowed_in_s() == pytest.approx(0.03)
    idle.now_s += 0.04
    assert idle.policy.poll_allowed_in_s() == 0.0


def slow_poll(replica: PolicyHarness, took_s: float) -> float:
    """Runs a poll that takes `took_s` as soon as polling is allowed, and returns the delay until the next poll."""
    replica.now_s += replica.policy.poll_allowed_in_s() + took_s
    return poll(replica, took_s=took_s)


def test_two_slow_polls_delay_the_next_poll_by_only_about_1_s() -> None:
    replica = PolicyHarness()
    slow_poll(replica, 0.5)
    assert slow_poll(replica, 0.5) == pytest.approx(1.05, abs=0.01)


def test_consistently_slow_polls_are_spaced_at_20_times_their_duration() -> None:
    replica = PolicyHarness()
    for _ in range(5):
        slow_poll(replica, 0.1)
    assert slow_poll(replica, 0.1) == pytest.approx(2.0)
    assert replica.policy.poll_allowed_in_s() == pytest.approx(2.0)
