"""The `database` label has bounded cardinality, and counters never decrease as databases are added and removed."""

from dataclasses import replace

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from relay.telemetry import prometheus
from relay.telemetry.counters import Gauge
from relay.telemetry.multidb import max_labeled_databases
from relay.telemetry.series import SeriesCollector
from relay.telemetry.sources import OutboxSources, SlotStats
from tests.integration.telemetry.metrics.replica import idle_outbox_sources, idle_sources, multidb_sources
from tests.integration.telemetry.metrics.series import render_scrape

Outboxes = dict[str, OutboxSources | None]


def outbox_with_deliveries(jobs: int, *sample: Gauge) -> OutboxSources:
    """Returns the metric sources of a database that has delivered `jobs` jobs to `shop`."""
    outbox = idle_outbox_sources(sample=sample)
    deliver(outbox, jobs)
    return outbox


def deliver(outbox: OutboxSources, jobs: int, seconds: float = 0.2) -> None:
    counts = outbox.counters.by_destination["shop"]
    counts.delivered += jobs
    for _ in range(jobs):
        counts.attempt_s.add(seconds)


def delivered(series: SeriesCollector) -> dict[str, float]:
    found = render_scrape(series).series.items()
    return {dict(labels)["database"]: value for (name, labels), value in found if name == "relay_jobs_delivered_total"}


def test_single_database_has_no_database_label_or_database_list_metrics() -> None:
    page = render_scrape(SeriesCollector(idle_sources(sample=[Gauge("relay.jobs.unrouted", "", "", 0)]), 500, 0))
    assert "relay_backlog_due" in page.names
    assert [name for name, labels in page.series if "database" in name or "database" in dict(labels)] == []


def test_databases_beyond_the_label_limit_are_summed_as_others() -> None:
    outboxes = {
        name: outbox_with_deliveries(n, Gauge("relay.backlog.due", "shop", "", 10 * n))
        for n, name in enumerate("abc", 1)
    }
    series = SeriesCollector(multidb_sources(outboxes), 500, 1)
    assert delivered(series) == {"a": 1, "(others)": 5}
    assert render_scrape(series).value("relay_backlog_due", database="(others)", destination="shop") == 50


def test_databases_grouped_as_others_report_their_worst_age_and_state() -> None:
    good = outbox_with_deliveries(
        0, Gauge("relay.backlog.age", "shop", "", 5), Gauge("relay.vacuum.horizon", "", "", 7)
    )
    bad = outbox_with_deliveries(
        0, Gauge("relay.backlog.age", "shop", "", 60), Gauge("relay.vacuum.horizon", "", "", 9)
    )
    outboxes = {
        "good": replace(good, clock_offset_s=lambda: 1, sample_age_s=lambda: 2, loop_lag_s=lambda: [("claim", 1)]),
        "bad": replace(
            bad, clock_offset_s=lambda: -90, sample_age_s=lambda: 30, loop_lag_s=lambda: [("claim", 4)], listening=bool
        ),
    }
    page = render_scrape(SeriesCollector(multidb_sources(outboxes), 500, 0))
    assert page.value("relay_backlog_age_seconds", database="(others)", destination="shop") == 60
    assert page.value("relay_loop_behind_seconds", database="(others)", loop="claim") == 4
    names = ("clock_offset_seconds", "sample_age_seconds", "listen_connected", "vacuum_horizon")
    assert [page.value(f"relay_{name}", database="(others)") for name in names] == [-90, 30, 0, 9]


def test_backlog_age_of_databases_grouped_as_others_excludes_paused_destinations() -> None:
    paused = Gauge("relay.backlog.age", "shop", "", 9_000), Gauge("relay.destination.paused", "shop", "", 1)
    outboxes = {
        "a": outbox_with_deliveries(0, *paused),
        "b": outbox_with_deliveries(0, *paused),
        "c": outbox_with_deliveries(0, Gauge("relay.backlog.age", "shop", "", 5)),
    }
    page = render_scrape(SeriesCollector(multidb_sources(outboxes), 500, 1))
    ages_s = [page.value("relay_backlog_age_seconds", database=each, destination="shop") for each in ("a", "(others)")]
    assert ages_s == [9_000, 5]


def test_bulk_import_does_not_mask_an_urgent_backlog_among_databases_grouped_as_others() -> None:
    drains = Gauge("relay.backlog.age", "shop", "", 9_000), Gauge("relay.backlog.urgent_age", "shop", "", 0)
    stands = Gauge("relay.backlog.age", "shop", "", 400)
    page = render_scrape(
        SeriesCollector(
            multidb_sources(
                {
                    "a": outbox_with_deliveries(0, *drains),
                    "b": outbox_with_deliveries(0, *drains),
                    "c": outbox_with_deliveries(0, stands),
                }
            ),
            500,
            1,
        )
    )
    name = "relay_backlog_urgent_age_seconds"
    assert [page.value(name, database=each, destination="shop") for each in ("a", "(others)")] == [0, 400]


def test_histograms_and_process_metrics_have_no_database_label() -> None:
    page = render_scrape(
        SeriesCollector(
            multidb_sources(
                {"a": outbox_with_deliveries(1), "b": outbox_with_deliveries(2)}, [SlotStats("shop", 1, 64, "open")]
            ),
            500,
            10,
        )
    )
    assert page.value("relay_attempt_duration_seconds_count", destination="shop") == 3
    assert page.value("relay_slots_limit", destination="shop") == 64
    assert page.value("relay_breaker_state", destination="shop", reason="open") == 1
    assert page.value("relay_connections_budget") == 8


def test_removing_a_database_frees_a_label_for_the_next_added_database() -> None:
    outboxes: Outboxes = {"a": outbox_with_deliveries(1), "b": outbox_with_deliveries(2)}
    series = SeriesCollector(multidb_sources(outboxes), 500, 1)
    assert delivered(series) == {"a": 1, "(others)": 2}
    del outboxes["a"]
    assert delivered(series) == {"(others)": 2}
    assert '"a"' not in render_scrape(series).text
    outboxes["c"] = outbox_with_deliveries(4)
    assert delivered(series) == {"c": 4, "(others)": 2}


def test_database_grouped_as_others_has_its_last_deliveries_counted_after_removal() -> None:
    outboxes: Outboxes = {"a": (leaving := outbox_with_deliveries(1))}
    series = SeriesCollector(multidb_sources(outboxes), 500, 0)
    assert delivered(series) == {"(others)": 1}
    deliver(leaving, 2)
    del outboxes["a"]
    assert delivered(series) == {"(others)": 3}
    assert render_scrape(series).value("relay_attempt_duration_seconds_count", destination="shop") == 3


def test_counters_continue_when_a_database_is_served_again() -> None:
    outboxes: Outboxes = {"a": outbox_with_deliveries(3, Gauge("relay.backlog.due", "shop", "", 1))}
    series = SeriesCollector(multidb_sources(outboxes), 500, 1)
    assert delivered(series) == {"a": 3}
    outboxes["a"] = None
    assert delivered(series) == {"a": 3}
    assert "relay_backlog_due" not in render_scrape(series).names
    outboxes["a"] = outbox_with_deliveries(1)
    assert delivered(series) == {"a": 4}


CHANGES = st.tuples(st.sampled_from("abcd"), st.sampled_from(["serve", "lose", "leave"]), st.floats(0.001, 30))


@settings(deadline=None, max_examples=50, suppress_health_check=[HealthCheck.too_slow])
@given(st.lists(CHANGES, max_size=12))
def test_counters_never_decrease_as_databases_come_and_go(changes: list[tuple[str, str, float]]) -> None:
    outboxes: Outboxes = {}
    series, before = SeriesCollector(multidb_sources(outboxes), 500, 1), dict[str, float]()
    for name, change, seconds in changes:
        if change == "leave":
            outboxes.pop(name, None)
        elif change == "lose":
            outboxes[name] = None
        else:
            outboxes[name] = outbox = idle_outbox_sources()
            deliver(outbox, 1, seconds)
        lines = [line.rpartition(" ") for line in prometheus.render(series).decode().splitlines()]
        after = {key: float(value) for key, _, value in lines if key.startswith(("relay_jobs_deliv", "relay_attempt_"))}
        assert [key for key in before if after.get(key, 0) < before[key] and f'database="{name}"' not in key] == []
        before = after


@pytest.mark.parametrize(("destinations", "labelled"), [(0, 100), (10, 100), (20, 50), (500, 2)])
def test_database_label_limit_shrinks_with_many_destinations(destinations: int, labelled: int) -> None:
    assert max_labeled_databases(100, destinations) == labelled


def test_scrape_size_does_not_grow_with_databases_beyond_the_label_limit() -> None:
    def lines(databases: int) -> int:
        outboxes = {
            f"d-{number}": outbox_with_deliveries(1, Gauge("relay.jobs.unrouted", "", "", 0))
            for number in range(databases)
        }
        return prometheus.render(SeriesCollector(multidb_sources(outboxes), 500, 5)).count(b"\n")

    assert lines(5) < lines(6) == lines(200)
