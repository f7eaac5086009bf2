"""Flow control under steady traffic and combinations of failures, using the simulation in flow_scenarios.py."""

import pytest

from tests.unit.engine.flow_scenarios import (
    HANGS,
    INCIDENT_UNTIL_S,
    FlowScenario,
    Noise,
    ScenarioRun,
    find_shortfall,
    random_scenario,
)

pytestmark = pytest.mark.slow

NOISES = {
    "nothing fails": Noise(),
    "a topic hangs": Noise(HANGS, 1 / 7, of_topic=True),
    **{f"a topic gets {status}": Noise(status, 1 / 7, of_topic=True) for status in (500, 502, 503, 504, 524)},
    "a large topic gets 502": Noise(502, 1 / 3, of_topic=True),
    **{f"one server of three returns {status}": Noise(status, 1 / 3) for status in (500, 502, 503)},
}


def simulate_runs(**world):
    return [ScenarioRun(FlowScenario(seed, replicas=replicas, **world)) for seed in (1, 2, 3) for replicas in (1, 2)]


@pytest.mark.parametrize("name", NOISES)
def test_failures_of_other_jobs_delay_no_first_attempt_by_more_than_10_s(name):
    assert max(each.longest_wait_s(0) for each in simulate_runs(noise=NOISES[name], jobs_per_s=5)) <= 10


@pytest.mark.parametrize("name", NOISES)
def test_period_of_slow_responses_delays_first_attempts_by_at_most_10_s(name):
    found = simulate_runs(noise=NOISES[name], incident="slow")
    assert max(each.longest_wait_s(0) for each in found) <= 10
    assert max(each.longest_wait_s(INCIDENT_UNTIL_S + 15) for each in found) <= 5


def test_hanging_jobs_of_one_topic_are_not_mistaken_for_overload_at_a_slow_receiver():
    found = simulate_runs(noise=NOISES["a topic hangs"], incident="slow", slow_s=11.5, jobs_per_s=2)
    assert max(each.longest_wait_s(0) for each in found) <= 10


def test_429s_for_a_subset_of_jobs_delay_first_attempts_by_at_most_30_s():
    assert max(each.longest_wait_s(0) for each in simulate_runs(noise=Noise(429, 1 / 7, of_topic=True))) <= 30


@pytest.mark.long
def test_flow_control_falls_short_of_the_ideal_in_at_most_2_of_25_scenarios():
    missed = {world: how for world in map(random_scenario, range(10_000, 10_025)) if (how := find_shortfall(world))}
    assert len(missed) <= 2, missed


@pytest.mark.long
@pytest.mark.timeout(1_200)
def test_flow_control_falls_short_of_the_ideal_in_at_most_24_of_300_scenarios(pytestconfig, length, report):
    """Pass `--seed N` to run the 300 scenarios that start at seed N instead."""
    if length.is_short:
        pytest.skip("needs --length full")
    given = pytestconfig.getoption("seed")
    first = 10_000 if given is None else given
    missed = {world: how for world in map(random_scenario, range(first, first + 300)) if (how := find_shortfall(world))}
    for world, how in missed.items():
        report(f"{world}: {how}")
    report(f"{len(missed)} of 300 worlds missed")
    assert len(missed) <= 24
