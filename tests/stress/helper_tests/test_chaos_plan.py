"""How a seed determines the plan of a chaos run."""

from dataclasses import replace
from itertools import product

from tests.stress.chaos.plan import FEATURES, INCOMPATIBLE_FEATURES, choose_plan, uncovered_pairs


def test_sixty_seeds_cover_every_compatible_pair_of_features():
    plans = [choose_plan(seed) for seed in range(60)]
    assert uncovered_pairs(plans) == []
    assert not any(set(INCOMPATIBLE_FEATURES) <= set(each.features) for each in plans)


def test_uncovered_feature_pair_is_reported():
    all_but = [
        replace(choose_plan(1), features=tuple(each for each in FEATURES if each != name))
        for name in ("sleep", "https")
    ]
    assert uncovered_pairs(all_but) == [("sleep", "https")]


def test_forcing_a_feature_changes_no_other_choice():
    with_, without = choose_plan(5, with_=["https"]), choose_plan(5, without=["https"])
    assert set(with_.features) - set(without.features) == {"https"}
    assert replace(with_, features=()) == replace(without, features=())


def test_seeds_cover_every_combination_of_network_and_commit_latency():
    figures = [choose_plan(seed).as_json() for seed in range(200)]
    found = {(each.get("round_trip_ms"), each.get("commit_ms")) for each in figures}
    assert found == set(product((None, 2, 10, 30), (None, 2, 5, 20)))
