"""The label `database` is bounded, and no counter falls while databases join and leave."""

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


def worked(jobs: int, *sample: Gauge) -> OutboxSources:
    """A database from which so many jobs were delivered to `shop`."""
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


def test_a_single_database_has_neither_the_label_nor_the_metrics_of_the_list() -> None:
    page = render_scrape(SeriesCollector(idle_sources(sample=[Gauge("relay.jobs.unrouted", "", "", 0)]), 500, 0))
    assert "relay_backlog_due" in page.names
    assert [name for name, labels in page.series if "database" in name or "database" in dict(labels)] == []


def test_databases_beyond_the_limit_are_added_up() -> None:
    outboxes = {name: worked(n, Gauge("relay.backlog.due", "shop", "", 10 * n)) for n, name in enumerate("abc", 1)}
    series = SeriesCollector(multidb_sources(outboxes), 500, 1)
    assert delivered(series) == {"a": 1, "(others)": 5}
    assert render_scrape(series).value("relay_backlog_due", database="(others)", destination="shop") == 50


def test_the_other_databases_show_their_worst_age_and_state() -> None:
    good = worked(0, Gauge("relay.backlog.age", "shop", "", 5), Gauge("relay.vacuum.horizon", "", "", 7))
    bad = worked(0, Gauge("relay.backlog.age", "shop", "", 60), Gauge("relay.vacuum.horizon", "", "", 9))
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


def test_the_age_of_the_other_databases_leaves_out_where_the_destination_is_paused() -> None:
    paused = Gauge("relay.backlog.age", "shop", "", 9_000), Gauge("relay.destination.paused", "shop", "", 1)
    outboxes = {
        "a": worked(0, *paused),
        "b": worked(0, *paused),
        "c": worked(0, Gauge("relay.backlog.age", "shop", "", 5)),
    }
    page = render_scrape(SeriesCollector(multidb_sources(outboxes), 500, 1))
    ages_s = [page.value("relay_backlog_age_seconds", database=each, destination="shop") for each in ("a", "(others)")]
    assert ages_s == [9_000, 5]


def test_an_import_hides_no_backlog_of_the_other_databases() -> None:
    drains = Gauge("relay.backlog.age", "shop", "", 9_000), Gauge("relay.backlog.urgent_age", "shop", "", 0)
    stands = Gauge("relay.backlog.age", "shop", "", 400)
    page = render_scrape(
        SeriesCollector(
            multidb_sources({"a": worked(0, *drains), "b": worked(0, *drains), "c": worked(0, stands)}), 500, 1
        )
    )
    name = "relay_backlog_urgent_age_seconds"
    assert [page.value(name, database=each, destination="shop") for each in ("a", "(others)")] == [0, 400]


def test_histograms_and_what_belongs_to_the_process_have_no_database() -> None:
    page = render_scrape(
        SeriesCollector(multidb_sources({"a": worked(1), "b": worked(2)}, [SlotStats("shop", 1, 64, "open")]), 500, 10)
    )
    assert page.value("relay_attempt_duration_seconds_count", destination="shop") == 3
    assert page.value("relay_slots_limit", destination="shop") == 64
    assert page.value("relay_breaker_state", destination="shop", reason="open") == 1
    assert page.value("relay_connections_budget") == 8


def test_a_database_that_leaves_gives_its_label_to_the_next_that_joins() -> None:
    outboxes: Outboxes = {"a": worked(1), "b": worked(2)}
    series = SeriesCollector(multidb_sources(outboxes), 500, 1)
    assert delivered(series) == {"a": 1, "(others)": 2}
    del outboxes["a"]
    assert delivered(series) == {"(others)": 2}
    assert '"a"' not in render_scrape(series).text
    outboxes["c"] = worked(4)
    assert delivered(series) == {"c": 4, "(others)": 2}


def test_what_another_database_did_just_before_it_left_is_counted() -> None:
    outboxes: Outboxes = {"a": (leaving := worked(1))}
    series = SeriesCollector(multidb_sources(outboxes), 500, 0)
    assert delivered(series) == {"(others)": 1}
    deliver(leaving, 2)
    del outboxes["a"]
    assert delivered(series) == {"(others)": 3}
    assert render_scrape(series).value("relay_attempt_duration_seconds_count", destination="shop") == 3


def test_a_database_that_is_served_anew_continues_its_counters() -> None:
    outboxes: Outboxes = {"a": worked(3, Gauge("relay.backlog.due", "shop", "", 1))}
    series = SeriesCollector(multidb_sources(outboxes), 500, 1)
    assert delivered(series) == {"a": 3}
    outboxes["a"] = None
    assert delivered(series) == {"a": 3}
    assert "relay_backlog_due" not in render_scrape(series).names
    outboxes["a"] = worked(1)
    assert delivered(series) == {"a": 4}


CHANGES = st.tuples(st.sampled_from("abcd"), st.sampled_from(["serve", "lose", "leave"]), st.floats(0.001, 30))


@settings(deadline=None, max_examples=50, suppress_health_check=[HealthCheck.too_slow])
@given(st.lists(CHANGES, max_size=12))
def test_no_counter_falls(changes: list[tuple[str, str, float]]) -> None:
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
def test_with_many_destinations_fewer_databases_have_a_label(destinations: int, labelled: int) -> None:
    assert max_labeled_databases(100, destinations) == labelled


def test_the_length_of_the_page_does_not_grow_with_the_other_databases() -> None:
    def lines(databases: int) -> int:
        outboxes = {f"d-{number}": worked(1, Gauge("relay.jobs.unrouted", "", "", 0)) for number in range(databases)}
        return prometheus.render(SeriesCollector(multidb_sources(outboxes), 500, 5)).count(b"\n")

    assert lines(5) < lines(6) == lines(200)
