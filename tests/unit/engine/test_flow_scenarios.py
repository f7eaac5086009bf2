"""Flow control in steady traffic and with several troubles at once, in the simulation of flow_scenarios.py."""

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
    **{f"one server of three answers {status}": Noise(status, 1 / 3) for status in (500, 502, 503)},
}


def lives(**world):
    return [ScenarioRun(FlowScenario(seed, replicas=replicas, **world)) for seed in (1, 2, 3) for replicas in (1, 2)]


@pytest.mark.parametrize("name", NOISES)
def test_failures_of_other_jobs_keep_no_first_attempt_waiting_for_10_s(name):
    assert max(each.longest_wait_s(0) for each in lives(noise=NOISES[name], jobs_per_s=5)) <= 10


@pytest.mark.parametrize("name", NOISES)
def test_slow_answers_keep_no_first_attempt_waiting_during_the_spell_or_after_it(name):
    found = lives(noise=NOISES[name], incident="slow")
    assert max(each.longest_wait_s(0) for each in found) <= 10
    assert max(each.longest_wait_s(INCIDENT_UNTIL_S + 15) for each in found) <= 5


def test_a_topic_that_hangs_is_not_taken_for_a_queue_while_answers_are_near_the_deadline():
    found = lives(noise=NOISES["a topic hangs"], incident="slow", slow_s=11.5, jobs_per_s=2)
    assert max(each.longest_wait_s(0) for each in found) <= 10


def test_a_receiver_that_limits_one_tenant_is_not_slowed_to_a_trickle():
    assert max(each.longest_wait_s(0) for each in lives(noise=Noise(429, 1 / 7, of_topic=True))) <= 30


@pytest.mark.long
def test_at_most_2_of_25_worlds_are_missed():
    missed = {world: how for world in map(random_scenario, range(10_000, 10_025)) if (how := find_shortfall(world))}
    assert len(missed) <= 2, missed


@pytest.mark.long
@pytest.mark.timeout(1_200)
def test_at_most_24_of_300_worlds_are_missed(pytestconfig, length, report):
    """`--seed` chooses the first of other worlds."""
    if length.is_short:
        pytest.skip("needs --length full")
    given = pytestconfig.getoption("seed")
    first = 10_000 if given is None else given
    missed = {world: how for world in map(random_scenario, range(first, first + 300)) if (how := find_shortfall(world))}
    for world, how in missed.items():
        report(f"{world}: {how}")
    report(f"{len(missed)} of 300 worlds missed")
    assert len(missed) <= 24
