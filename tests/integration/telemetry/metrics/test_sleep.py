"""Metrics, alerts and dashboard panels for sleeping databases."""

import math
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path

import pytest

from relay.model.multidb import SleepState
from relay.telemetry.counters import Gauge
from relay.telemetry.series import SeriesCollector
from relay.telemetry.sources import OutboxSources
from tests.integration.telemetry.metrics.promtool import (
    MINUTES,
    RELAY,
    all_panels,
    check_expressions,
    check_firing,
    constant_series,
    firing_query,
    input_series,
)
from tests.integration.telemetry.metrics.replica import idle_outbox_sources, multidb_sources
from tests.integration.telemetry.metrics.series import (
    ASLEEP,
    POLL_AGE,
    SAMPLE_AGE,
    SEEN_AGE,
    by_database,
    render_scrape,
)
from tests.support.telemetry.scrape import Scrape

ASLEEP_STATE, AWAKE_STATE = (
    SleepState(asleep=True, seen_age_s=200, next_visit_s=100),
    SleepState(asleep=False, seen_age_s=1, next_visit_s=300),
)
ALWAYS, ZERO = f"1x{MINUTES}", f"0x{MINUTES}"
TRANSIENT_GAUGES = (
    Gauge("relay.vacuum.holder", "", "slot old", 60_000),
    Gauge("relay.vacuum.held", "", "", 1_000),
    Gauge("relay.vacuum.horizon", "", "", 2e6),
    Gauge("relay.table.dead_rows", "", "", 60_000),
    Gauge("relay.destination.disagreement", "shop", "", 1),
)


def sleeping(*sample: Gauge) -> OutboxSources:
    return replace(idle_outbox_sources(sample=sample), pool=dict, listening=lambda: None)


def scrape_with_sleep(
    outboxes: Mapping[str, OutboxSources | None], rests: Mapping[str, SleepState], most: int = 100
) -> Scrape:
    return render_scrape(SeriesCollector(replace(multidb_sources(outboxes), sleep_states=lambda: rests), 500, most))


def test_sleep_gauges_are_absent_when_sleep_is_disabled() -> None:
    assert (
        not {ASLEEP, SEEN_AGE}
        & render_scrape(SeriesCollector(multidb_sources({"a": idle_outbox_sources()}), 500, 100)).names
    )


def test_sleep_gauges_of_a_single_database_have_no_database_label() -> None:
    scrape = scrape_with_sleep({"": sleeping()}, {"": ASLEEP_STATE}, most=0)
    assert (by_database(scrape, ASLEEP), by_database(scrape, SEEN_AGE)) == ({None: 1}, {None: 200})


def test_databases_grouped_as_others_report_how_many_sleep_and_the_maximum_seen_age() -> None:
    rests = {"a": AWAKE_STATE, "b": ASLEEP_STATE, "c": AWAKE_STATE, "d": replace(ASLEEP_STATE, seen_age_s=250)}
    scrape = scrape_with_sleep({name: idle_outbox_sources() for name in rests}, rests, most=1)
    assert by_database(scrape, ASLEEP) == {"a": 0, "(others)": 2}
    assert by_database(scrape, SEEN_AGE) == {"a": 1, "(others)": 250}


def test_seen_age_gauge_is_infinite_for_a_database_that_was_never_served() -> None:
    assert by_database(scrape_with_sleep({"a": None}, {"a": replace(AWAKE_STATE, seen_age_s=math.inf)}), SEEN_AGE) == {
        "a": math.inf
    }


def test_database_added_or_removed_during_a_scrape_has_no_asleep_gauge() -> None:
    scrape = scrape_with_sleep({"a": sleeping(), "joins": None}, {"a": ASLEEP_STATE, "left": ASLEEP_STATE})
    assert by_database(scrape, ASLEEP) == {"a": 1}


@pytest.mark.parametrize("metric", ["relay_pool_limit", "relay_listen_connected", "relay_vacuum_held_seconds"])
def test_gauges_that_need_a_connection_are_reported_only_for_awake_databases(metric: str) -> None:
    scrape = scrape_with_sleep(
        {"a": sleeping(*TRANSIENT_GAUGES), "b": idle_outbox_sources(sample=TRANSIENT_GAUGES)},
        {"a": ASLEEP_STATE, "b": AWAKE_STATE},
    )
    assert by_database(scrape, metric).keys() == {"b"}


@pytest.mark.parametrize(("name", "most"), [("", 0), ("north", 1), ("north", 0)], ids=["single", "named", "others"])
@pytest.mark.needs("promtool")
async def test_sleeping_database_fires_alerts_only_for_persistent_conditions(
    tmp_path: Path, name: str, most: int
) -> None:
    outboxes = {name: sleeping(*TRANSIENT_GAUGES, Gauge("relay.destination.paused", "shop", "", 1))}
    lasting, passing = {"RelayDestinationPaused"}, {"RelayVacuumHeldBack", "RelayReplicasDisagree"}
    assert (
        await check_firing(tmp_path, constant_series(scrape_with_sleep(outboxes, {name: ASLEEP_STATE}, most)), lasting)
        == ""
    )
    assert (
        await check_firing(
            tmp_path, constant_series(scrape_with_sleep(outboxes, {name: AWAKE_STATE}, most)), lasting | passing
        )
        == ""
    )


@pytest.mark.needs("promtool")
async def test_database_unread_alert_fires_during_sleep_only_if_every_replica_is_overdue(tmp_path: Path) -> None:
    # Each replica has two series: the seconds since it last saw the database, and the seconds by which a visit or
    # sample is overdue.
    visited_daily = (f"0+60x{MINUTES}", ZERO)
    failing = (f"0+60x{MINUTES}", f"0x4 0+60x{MINUTES - 5}")
    cases = {
        "visited": [visited_daily, visited_daily],
        "visited-by-one": [failing, visited_daily],
        "slow-to-start": [(f"0+60x{MINUTES}", f"0x{MINUTES - 1} 30")],
        "lost": [failing, failing],
        "visited-but-never-woken": [(ALWAYS, failing[1])],
    }
    series = [
        input_series(name, {"job": case, "instance": str(replica), **labels}, values)
        for case, replicas in cases.items()
        for replica, (seen, overdue) in enumerate(replicas)
        for labels in ({"namespace": "single"}, {"namespace": "several", "database": "north"})
        for name, values in ((ASLEEP, ALWAYS), (SEEN_AGE, seen), (SAMPLE_AGE, overdue), (POLL_AGE, overdue))
        if name != POLL_AGE or "database" in labels
    ]
    series += [
        input_series(SAMPLE_AGE, {"job": "never-sleeps"}, f"600x{MINUTES}"),
        input_series(SAMPLE_AGE, {"job": "awake-and-rarely-sampled"}, f"600x{MINUTES}"),
        input_series(ASLEEP, {"job": "awake-and-rarely-sampled"}, ZERO),
        input_series("relay_pool_limit", {"job": "awake-and-rarely-sampled"}, ALWAYS),
    ]
    unread = [
        f'{{job="{case}", {labels}}}'
        for case in ("lost", "visited-but-never-woken")
        for labels in ('namespace="single"', 'namespace="several", database="north"')
    ]
    assert (
        await check_expressions(
            tmp_path, series, {firing_query("RelayDatabaseUnread", by="namespace, job, database"): unread}
        )
        == ""
    )


@pytest.mark.needs("promtool")
async def test_polling_only_alert_ignores_just_woken_databases_that_are_grouped_as_others(tmp_path: Path) -> None:
    cases = {"waking": ("(others)", ZERO), "failing": ("(others)", f"0+1x{MINUTES}"), "deaf": ("north", ZERO)}
    series = [
        input_series(name, {"job": case, "database": database}, values)
        for case, (database, failures) in cases.items()
        for name, values in (
            (ASLEEP, ZERO),
            ("relay_listen_connected", ZERO),
            ("relay_listen_failures_total", failures),
        )
    ]
    series.append(input_series("relay_listen_connected", {"job": "never-sleeps", "database": "(others)"}, ZERO))
    expected = [f'{{job="{case}"}}' for case in ("failing", "deaf", "never-sleeps")]
    assert await check_expressions(tmp_path, series, {firing_query("RelayPollingOnly", by="job"): expected}) == ""


@pytest.mark.needs("promtool")
async def test_lane_that_stays_blocked_during_sleep_fires_the_lanes_blocked_alert(tmp_path: Path) -> None:
    courses = {
        "": (ALWAYS, ALWAYS),
        "blocked": (ALWAYS, ALWAYS),
        "free": (ALWAYS, ZERO),
        "just-asleep": (f"0x{MINUTES - 10} 1x9", ALWAYS),
        "just-started": (f"_x{MINUTES - 10} 1x10", ALWAYS),
        "(others)": (ALWAYS, ALWAYS),
    }
    lane = {"destination": "shop", "reason": "dead"}
    series = [
        input_series(name, {**RELAY, **({"database": database} if database else {}), **labels}, values)
        for database, (asleep, blocked) in courses.items()
        for name, labels, values in (
            (ASLEEP, {}, asleep),
            ("relay_lanes_blocked", lane, blocked),
            ("relay_lanes_age_seconds", lane, f"5x{MINUTES}"),
        )
    ]
    expected = {firing_query("RelayLanesBlocked", by="database"): ["{}", '{database="blocked"}']}
    assert await check_expressions(tmp_path, series, expected) == ""


@pytest.mark.parametrize("name", ["", "north"])
@pytest.mark.needs("promtool")
async def test_sleep_panels_have_values(tmp_path: Path, name: str) -> None:
    shown = {f"group({each})": ["{}"] for each in all_panels() if ASLEEP in each or SEEN_AGE in each}
    assert len(shown) == 3
    assert (
        await check_expressions(
            tmp_path, constant_series(scrape_with_sleep({name: sleeping()}, {name: ASLEEP_STATE})), shown
        )
        == ""
    )
