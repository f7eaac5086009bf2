"""Alerts and dashboard panels for a relay that serves multiple databases."""

import re
from pathlib import Path

import pytest

from relay.telemetry.instruments import INSTRUMENTS
from relay.telemetry.prometheus import metric_name
from tests.integration.telemetry.metrics.promtool import (
    MINUTES,
    NEVER,
    RELAY,
    alerts,
    all_panels,
    check_expressions,
    check_firing,
    firing_query,
    input_series,
)

pytestmark = pytest.mark.needs("promtool")

POLL_AGE = "relay_database_looked_age_seconds"
GROWING, FRESH = f"0+60x{MINUTES}", f"3x{MINUTES}"
PER_DATABASE_METRICS = {metric_name(each) for each in INSTRUMENTS if "database" in each.labels}


def database_series(name: str, database: str, values: str, **labels: str) -> dict[str, str]:
    return input_series(name, {**RELAY, "database": database, **labels}, values)


async def test_database_unread_alert_fires_only_if_no_replica_polls_the_database(tmp_path: Path) -> None:
    courses = {
        "read": (FRESH, FRESH),
        "read-by-one": (NEVER, FRESH),
        "lost": (GROWING, GROWING),
        "never-served": (NEVER, NEVER),
        "lost-before-a-new-replica": (GROWING, f"_x{MINUTES - 1} Inf Inf"),
        "just-listed": (f"_x{MINUTES - 1} Inf Inf",),
        "left": ("0+60x50 stale",),
    }
    series = [
        database_series(POLL_AGE, database, values, instance=str(replica))
        for database, replicas in courses.items()
        for replica, values in enumerate(replicas)
    ]
    series.append(database_series(POLL_AGE, "lost", FRESH, job="another"))
    unread = [f'{{database="{name}"}}' for name in ("lost", "never-served", "lost-before-a-new-replica")]
    assert await check_expressions(tmp_path, series, {firing_query("RelayDatabaseUnread", by="database"): unread}) == ""


@pytest.mark.parametrize("reason", ["list", "row"])
async def test_database_list_alert_fires_only_for_a_lasting_error(tmp_path: Path, reason: str) -> None:
    series = [
        input_series("relay_database_list_faults", {**RELAY, "reason": reason}, f"1x{MINUTES}"),
        input_series("relay_database_list_faults", {"job": "brief", "reason": reason}, f"0x{MINUTES - 2} 1 1"),
    ]
    expected = {firing_query("RelayDatabaseListFaulty", by="job, reason"): [f'{{job="relay", reason="{reason}"}}']}
    assert await check_expressions(tmp_path, series, expected) == ""


async def test_database_removed_with_unfinished_jobs_fires_an_alert(tmp_path: Path) -> None:
    series = [input_series("relay_databases_abandoned_total", RELAY, f"0x{MINUTES - 10} 1x10")]
    assert await check_firing(tmp_path, series, {"RelayDatabaseLeftUnfinished"}, among="RelayDatabase.*") == ""


async def test_pause_suppresses_the_backlog_alert_except_for_databases_grouped_as_others(tmp_path: Path) -> None:
    series = [
        database_series(name, database, f"{value}x{MINUTES}", destination="shop")
        for database in ("north", "(others)")
        for name, value in (("relay_backlog_age_seconds", 900), ("relay_destination_paused", 1))
    ]
    expected = {firing_query("RelayBacklogOld", by="database"): ['{database="(others)"}']}
    assert await check_expressions(tmp_path, series, expected) == ""


@pytest.mark.parametrize(("databases", "fires"), [(4, False), (5, True)])
async def test_failing_tenants_are_summed_over_databases_but_not_over_replicas(
    tmp_path: Path, databases: int, *, fires: bool
) -> None:
    series = [
        each
        for name in map(str, range(databases))
        for replica in ("one", "two")
        for each in (
            database_series("relay_tenants_failing", name, f"1x{MINUTES}", instance=replica),
            database_series("relay_endpoints", name, f"1x{MINUTES}", instance=replica, state="failing"),
            database_series("relay_endpoints", name, f"0x{MINUTES}", instance=replica, state="active"),
        )
    ]
    alert = "RelayEndpointsFailing"
    assert await check_firing(tmp_path, series, {alert} if fires else set(), among=alert) == ""


def test_per_database_alerts_group_by_database_and_include_it_in_the_summary() -> None:
    about = {
        name: rule
        for name, rule in alerts().items()
        if PER_DATABASE_METRICS & {*re.findall(r"relay_\w+", rule["expr"])}
    }
    del about["RelayEndpointsFailing"]  # This alert is about the replicas' network, not about one database.
    assert len(about) > 10
    for name, rule in about.items():
        assert "$labels.database" in rule["annotations"]["summary"], name
        assert not re.search(r"by \(namespace, job(?!, database)", rule["expr"]), name


def test_database_variable_filters_exactly_the_metrics_with_a_database_label() -> None:
    for panel in all_panels(database="chosen"):
        for name, selector in re.findall(r"(relay_\w+)\{([^}]*)\}", panel):
            assert ('database=~"chosen"' in selector) == (name in PER_DATABASE_METRICS), panel


async def test_panels_sum_over_databases_but_not_over_replicas(tmp_path: Path) -> None:
    counts = {metric_name(each) for each in INSTRUMENTS if each.kind == "gauge" and each.unit in ("{job}", "{tenant}")}
    series = [
        database_series(name, database, f"{jobs}x{MINUTES}", instance=replica, destination="shop")
        for name in counts
        for database, jobs in (("north", 2), ("south", 3))
        for replica in ("one", "two")
    ]
    shown = [each for each in all_panels() if counts & {*re.findall(r"relay_\w+", each)}]
    assert len(shown) > 12
    assert await check_expressions(tmp_path, series, {f"sum({each}) == bool 5": ["{}"] for each in shown}) == ""
