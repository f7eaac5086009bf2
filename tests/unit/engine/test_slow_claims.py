"""For how long claims count as slow."""

import pytest

from relay.engine.claim.schedule import Slowness


@pytest.mark.parametrize(("took_s", "jobs", "until_s"), [(0.019, 0, 0), (0.021, 0, 102), (0.05, 100, 0)])
def test_a_claim_is_slow_by_its_duration_and_its_jobs(took_s: float, jobs: int, until_s: float) -> None:
    slowness = Slowness()
    slowness.claimed(100, took_s=took_s, jobs=jobs)
    assert slowness.until_s == until_s


def test_a_fast_poller_does_not_make_claims_slow() -> None:
    slowness = Slowness()
    slowness.polled(100, took_s=0.019, pause_s=30)
    assert slowness.until_s == 0


def test_claims_stay_slow_during_the_pollers_next_poll() -> None:
    slowness = Slowness()
    slowness.polled(100, took_s=10, pause_s=30)
    assert slowness.until_s == 142


def test_a_slow_claim_does_not_cut_the_pollers_period_short() -> None:
    slowness = Slowness()
    slowness.polled(100, took_s=10, pause_s=30)
    slowness.claimed(101, took_s=1, jobs=0)
    assert slowness.until_s == 142
