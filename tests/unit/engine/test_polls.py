"""How often the policy lets the scout poll."""

import math
from collections.abc import Sequence

import pytest

from relay.model.claim import Cursor, FirstDue
from tests.support.engine.policy import PolicyHarness


def poll(
    replica: PolicyHarness, first_due: Sequence[FirstDue] = (), *, next_due_s: float = math.inf, took_s: float = 0.0
) -> float:
    """Reports a poll with this result; returns the pause after it."""
    return replica.policy.on_polled(first_due, next_due_s=next_due_s, took_s=took_s)


def due(job_id: int) -> list[FirstDue]:
    return [FirstDue("shop", 1, retries=False, before=Cursor(id=job_id))]


@pytest.fixture
def idle() -> PolicyHarness:
    """A replica whose scout has reached its longest pause."""
    replica = PolicyHarness()
    replica.announce()
    for _ in range(8):
        poll(replica)
    return replica


@pytest.mark.parametrize(("hears", "longest"), [(True, [1.6, 3.2, 5.0, 5.0]), (False, [1.0, 1.0, 1.0, 1.0])])
def test_the_polls_of_an_idle_poller_become_rarer(*, hears: bool, longest: list[float]) -> None:
    replica = PolicyHarness(is_listening=hears)
    replica.announce()
    assert [poll(replica) for _ in range(9)] == pytest.approx([0.05, 0.1, 0.2, 0.4, 0.8, *longest], rel=0.11)


def test_while_the_flag_is_down_polls_slow_to_poll_s_and_no_further() -> None:
    replica = PolicyHarness()
    pauses_s = [poll(replica) for _ in range(50)]
    assert pauses_s[:7] == pytest.approx([0.05, 0.1, 0.2, 0.4, 0.8, 1.0, 1.0], rel=0.11)
    assert max(pauses_s) <= replica.poll_s


def test_it_polls_again_soon_after_it_found_other_due_jobs(idle: PolicyHarness) -> None:
    # Nobody claims the first one: it may be locked.
    assert [poll(idle, due(1)) for _ in range(7)] == pytest.approx([0.05, 0.1, 0.2, 0.4, 0.8, 1.0, 1.0], rel=0.11)
    assert poll(idle, due(2)) == pytest.approx(0.05, rel=0.11)


@pytest.mark.parametrize(("next_due_s", "pause_s"), [(2.0, 2.0), (0.001, 0.05)])
def test_it_polls_when_the_next_job_becomes_due(idle: PolicyHarness, next_due_s: float, pause_s: float) -> None:
    assert poll(idle, next_due_s=next_due_s) == pause_s


def test_a_woken_poller_may_poll_50_ms_after_its_last_poll(idle: PolicyHarness) -> None:
    idle.now_s += 0.02
    assert idle.policy.poll_allowed_in_s() == pytest.approx(0.03)
    idle.now_s += 0.04
    assert idle.policy.poll_allowed_in_s() == 0.0


def slow_poll(replica: PolicyHarness, took_s: float) -> float:
    """Lets a poll take its time, as soon as it is allowed; returns the pause after it."""
    replica.now_s += replica.policy.poll_allowed_in_s() + took_s
    return poll(replica, took_s=took_s)


def test_a_short_stall_causes_a_short_pause() -> None:
    replica = PolicyHarness()
    slow_poll(replica, 0.5)
    assert slow_poll(replica, 0.5) == pytest.approx(1.05, abs=0.01)


def test_while_polls_stay_slow_it_pauses_twenty_times_as_long() -> None:
    replica = PolicyHarness()
    for _ in range(5):
        slow_poll(replica, 0.1)
    assert slow_poll(replica, 0.1) == pytest.approx(2.0)
    assert replica.policy.poll_allowed_in_s() == pytest.approx(2.0)
