"""How the shutdown deadlines are derived from `replica.termination_grace_s`."""

import pytest

from tests.support.config_loading import Load

SLOW = "destinations: {a: {url: 'https://a.example', signed: false, deadline_s: 50}}\n"


@pytest.mark.parametrize(("grace_s", "drain_s", "settle_s"), [(10, 5, 7.5), (15, 7.5, 11.25), (30, 20, 25)])
def test_short_grace_period_shortens_shutdown_deadlines_but_not_deadline_s_or_lease_s(
    loaded: Load, grace_s: float, drain_s: float, settle_s: float
) -> None:
    settings = loaded(f"replica: {{termination_grace_s: {grace_s}}}")
    assert settings.shutdown_deadlines() == (drain_s, settle_s)
    assert (settings.defaults.deadline_s, settings.replica.lease_s) == (15, 60)


@pytest.mark.parametrize(
    ("text", "times"),
    [
        ("{}", (25, 35)),
        ("replica: {termination_grace_s: 35}", (25, 30)),
        ("replica: {termination_grace_s: 600}", (25, 595)),
        ("{replica: {drain_s: 6.5, termination_grace_s: 16.5}, defaults: {deadline_s: 1}}", (6.5, 11.5)),
    ],
)
def test_long_grace_period_keeps_the_drain_time_and_reserves_5_s_for_closing(
    loaded: Load, text: str, times: tuple[float, float]
) -> None:
    assert loaded(text).shutdown_deadlines() == times


@pytest.mark.parametrize(("grace_s", "drain_s"), [(40, 30), (90, 55)])
def test_default_drain_time_covers_the_longest_deadline_within_the_grace_period(
    loaded: Load, grace_s: float, drain_s: float
) -> None:
    assert loaded(SLOW, RELAY_REPLICA_TERMINATION_GRACE_S=str(grace_s)).shutdown_deadlines().drain_s == drain_s
