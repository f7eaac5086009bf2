"""When sleeping databases are visited (checked for work), and when awake databases count as idle."""

import math
from collections import Counter
from itertools import product

import pytest

from relay.model.destination import Destination
from relay.model.multidb import VisitRow
from relay.multidb.visit_schedule import Activity, maintenance_interval_s, needs_sync, next_visit_in_s


@pytest.mark.parametrize("epoch_s", [0.0, 59.9, 1_800_000_000.25])
def test_consecutive_checks_of_a_sleeping_database_are_one_interval_apart(epoch_s):
    first_s = next_visit_in_s("acme", epoch_s, every_s=60, lag=0.5)

    assert 0 < first_s <= 60
    assert next_visit_in_s("acme", epoch_s + first_s + 1, every_s=60, lag=0.5) == pytest.approx(59)


def test_periodic_check_is_not_repeated_if_its_timer_fires_slightly_early():
    due_s = next_visit_in_s("acme", 0, every_s=60, lag=0.5)

    assert next_visit_in_s("acme", due_s - 0.001, every_s=60, lag=0.5) == 60


def visits_by_tenth(names):
    tenths = Counter(math.ceil(next_visit_in_s(name, 0, every_s=100, lag=0) / 10) for name in names)
    return [tenths[tenth] for tenth in range(1, 11)]


@pytest.mark.parametrize("pattern", ["{}", "db{}", "tenant-{}", "customer_{:05}", "eu1-{}-live", "shop{}-v2"])
def test_periodic_checks_of_numbered_databases_are_spread_evenly_over_the_interval(pattern):
    assert visits_by_tenth(map(pattern.format, range(1_000))) == pytest.approx([100] * 10, abs=5)


@pytest.mark.parametrize("characters", ["abcdefghij", "01234abcde"])
def test_periodic_checks_of_arbitrarily_named_databases_are_spread_over_the_interval(characters):
    assert visits_by_tenth(map("".join, product(characters, repeat=3))) == pytest.approx([100] * 10, abs=35)


def test_names_with_the_same_numbers_in_a_different_order_get_different_check_times():
    names = [f"region{region}-shard{shard}" for region, shard in product(range(10), repeat=2)]

    assert len({next_visit_in_s(name, 0, every_s=3_600, lag=0) for name in names}) == len(names)


def test_replicas_check_a_sleeping_database_within_seconds_of_each_other():
    first_s, last_s = (next_visit_in_s("acme", 0, every_s=3_600, lag=lag) for lag in (0, 1))

    assert last_s - first_s == pytest.approx(5)


@pytest.mark.parametrize(("ages_s", "expected_s"), [([86_400, None], 3_600), ([0, 600, 30], 30)])
def test_maintenance_interval_is_the_shortest_retention_age_and_at_most_an_hour(ages_s, expected_s):
    assert maintenance_interval_s(ages_s) == expected_s


def active_at(*times_s, sleep_after_s=30):
    activity = Activity(sleep_after_s)
    for at_s in times_s:
        activity.record(at_s)
    return activity


def test_database_counts_as_idle_once_sleep_after_s_passes_if_no_other_database_is_waiting():
    assert [active_at(0).is_idle(now_s, has_waiters=False) for now_s in (29, 30)] == [False, True]


def test_database_with_one_job_is_idle_after_500_ms_if_others_are_waiting():
    assert [active_at(0).is_idle(now_s, has_waiters=True) for now_s in (0.4, 0.5)] == [False, True]


def test_database_with_steady_work_is_not_idle_during_a_short_pause():
    assert [active_at(*range(11)).is_idle(now_s, has_waiters=True) for now_s in (12, 13)] == [False, True]


def test_activity_before_a_long_pause_does_not_extend_the_idle_timeout():
    assert active_at(*range(11), 20).is_idle(20.5, has_waiters=True)


@pytest.mark.parametrize(("generation", "lacks"), [(1, False), (2, False), (3, True)])
def test_database_needs_its_destinations_synced_only_if_the_config_generation_is_newer(generation, lacks):
    found = VisitRow(*[None] * len(VisitRow._fields))._replace(generation=2, subscribed=True)
    destinations = [Destination("shop", "http://127.0.0.1/")]
    assert needs_sync(found, destinations, endpoints=False, generation=generation) is lacks
