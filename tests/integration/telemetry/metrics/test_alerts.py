"""Alerting rules and dashboard panels, evaluated on the metrics of healthy and failing replicas.

A real replica is scraped twice, and promtool receives series that continue the trend between the two scrapes. Rare
conditions use synthetic series instead.
"""

import asyncio
import re
import subprocess
import time
from collections.abc import Collection, Mapping
from dataclasses import replace
from pathlib import Path

import pytest
from aiohttp import web as http

from relay.endpoints.counts import detect_outage
from relay.telemetry.instruments import INSTRUMENTS
from relay.telemetry.prometheus import metric_name
from tests.integration.telemetry.metrics.promtool import (
    MINUTES,
    RELAY,
    RULES,
    ScrapePair,
    alerts,
    all_panels,
    check_expressions,
    check_firing,
    firing_query,
    input_series,
    scrape_pair,
)
from tests.support.engine.fleets import add_mismatched_replicas
from tests.support.installation import Installation
from tests.support.markdown import inline_code, table
from tests.support.queries import Connection
from tests.support.receiver import Arrival, Receiver, status
from tests.support.samples import NO_ENDPOINTS
from tests.support.schema.queries import STUCK_CAPTURE
from tests.support.telemetry.scrape import ReplicaClient

pytestmark = pytest.mark.needs("promtool")

OTHER_RELAYS = ({"namespace": "shop", "job": "another"}, {"namespace": "bank", "job": "relay"})
PER_RELAY_LABELS = "alertname, namespace, job"
TROUBLE_ALERTS = {
    "RelayBacklogOld",
    "RelayBreakerOpen",
    "RelayCaptureStuck",
    "RelayDeadLettersGrowing",
    "RelayDestinationFailing",
    "RelayDestinationPaused",
    "RelayLanesBlocked",
    "RelayLeasesLost",
    "RelayOrphanedJobs",
    "RelayReplicasDisagree",
    "RelayTimersOverdue",
    "RelayTimersSetAside",
    "RelayUnroutedGrowing",
    "RelayVacuumHeldBack",
}


def alert_label_sets(alerts: Collection[str], relays: Collection[Mapping[str, str]]) -> list[str]:
    """Returns a label set for each alert and relay, as `firing_query(by=PER_RELAY_LABELS)` reports them."""
    return [
        f'{{alertname="{alert}", namespace="{each["namespace"]}", job="{each["job"]}"}}'
        for alert in alerts
        for each in relays
    ]


def panels(**chosen: str) -> list[str]:
    """Returns the dashboard expressions that have values when the relay serves a single database."""
    return [each for each in all_panels(**chosen) if "relay_database" not in each]


def test_promtool_accepts_the_rules() -> None:
    done = subprocess.run(["promtool", "check", "rules", str(RULES)], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


def test_every_alert_is_listed_as_tested() -> None:
    assert alerts().keys() == TROUBLE_ALERTS | {
        "RelayClockDiffers", "RelayConfigurationRefused", "RelayEventsLost", "RelayLaneHealed", "RelayNoProgress",
        "RelayPollingOnly", "RelayReplicaAbsent", "RelayEndpointsUnusable", "RelayEndpointsFailing",
        "RelayDatabaseUnread", "RelayDatabaseListFaulty", "RelayDatabaseLeftUnfinished", "RelayProxyDown",
        "RelayBacklogLate", "RelayTopicFailing", "RelayDatabaseReadOnly",
    }  # fmt: skip


def test_alerts_doc_lists_exactly_the_alerts_and_their_severities() -> None:
    rows = [(*inline_code(row[0]), row[1]) for row in table("docs/operate/alerts.md", "alert")]
    assert rows == [(name, rule["labels"]["severity"]) for name, rule in alerts().items()]


def test_every_rule_groups_by_namespace_and_job() -> None:
    for name, rule in alerts().items():
        groupings = re.findall(
            r"(\b(?:sum|max|min|avg|count|group)|\bon|\bignoring|\bwithout)( (?:by )?\([^)]*\)|\()", rule["expr"]
        )
        assert groupings, f"{name}: {rule['expr']}"
        kept = [how for _, how in groupings if re.fullmatch(r" (?:by )?\(namespace, job\b[^)]*\)", how)]
        assert len(kept) == len(groupings), f"{name}: {rule['expr']}"


async def test_replica_absent_is_the_only_alert_that_fires_when_no_replica_is_running(tmp_path: Path) -> None:
    assert await check_firing(tmp_path, [], {"RelayReplicaAbsent"}) == ""


@pytest.mark.parametrize(
    ("counter", "alert"),
    [
        ("relay_lanes_healed_total", "RelayLaneHealed"),
        ("relay_events_lost_total", "RelayEventsLost"),
        ("relay_endpoint_unusable_total", "RelayEndpointsUnusable"),
    ],
)
async def test_single_increment_of_an_error_counter_fires_the_matching_alert(
    tmp_path: Path, counter: str, alert: str
) -> None:
    counted = {"series": f'{counter}{{instance="one"}}', "values": f"0x{MINUTES - 10} 1x10"}
    assert await check_firing(tmp_path, [counted], {alert}, among=alert) == ""


@pytest.mark.parametrize(("failing_min", "fired"), [(3, []), (7, ['{topic="order.paid"}'])])
async def test_topic_failing_alert_fires_only_after_sustained_failure(
    tmp_path: Path, failing_min: int, fired: list[str]
) -> None:
    labels = {"destination": "shop", "topic": "order.paid", **RELAY}
    series = [input_series("relay_topic_failing", labels, f"_x{MINUTES + 1 - failing_min} 1x{failing_min - 1}")]
    assert await check_expressions(tmp_path, series, {firing_query("RelayTopicFailing", by="topic"): fired}) == ""


@pytest.mark.parametrize(
    ("replicas", "fired"),
    [
        ([f"0x{MINUTES - 9} 1x8"], set()),
        ([f"0x{MINUTES - 12} 1x11"], {"RelayDatabaseReadOnly"}),
        ([f"1x{MINUTES}", f"1x{MINUTES - 2} 0x1"], set()),
    ],
    ids=["short switchover", "lasting", "one replica has seen it end"],
)
async def test_read_only_alert_fires_after_ten_minutes_until_any_replica_finds_the_database_writable(
    tmp_path: Path, replicas: list[str], fired: set[str]
) -> None:
    series = [
        input_series("relay_database_read_only", {**RELAY, "instance": str(number)}, values)
        for number, values in enumerate(replicas)
    ]
    assert await check_firing(tmp_path, series, fired, among="RelayDatabaseReadOnly") == ""


@pytest.mark.parametrize(("down_min", "fired"), [(1, set()), (5, {"RelayProxyDown"})])
async def test_proxy_down_alert_fires_only_after_a_sustained_outage(
    tmp_path: Path, down_min: int, fired: set[str]
) -> None:
    down = {"series": 'relay_endpoint_proxy_down{instance="one"}', "values": f"0x{MINUTES - down_min} 1x{down_min}"}
    assert await check_firing(tmp_path, [down], fired, among="RelayProxyDown") == ""


@pytest.mark.parametrize(
    ("active", "failing", "tenants", "newly", "delivered_per_min", "fires"),
    [
        pytest.param(1, 1, 1, 1, 0, False, id="one of two"),
        pytest.param(2, 10, 1, 1, 0, False, id="all endpoints of one tenant"),
        pytest.param(90_000, 10_000, 8_000, 50, 100, False, id="a tenth is always broken"),
        pytest.param(90_000, 10_000, 8_000, 2, 0, False, id="and no job comes at night"),
        pytest.param(4, 6, 6, 0, 100, True, id="most fail"),
        pytest.param(99_000, 1_000, 900, 800, 1, True, id="most get no job, and the others fail"),
    ],
)
async def test_endpoints_failing_alert_fires_only_if_many_tenants_fail_together(
    tmp_path: Path, active: int, failing: int, tenants: int, newly: int, delivered_per_min: int, *, fires: bool
) -> None:
    series = [
        input_series("relay_endpoints", {**RELAY, "state": "active"}, f"{active}x{MINUTES}"),
        input_series("relay_endpoints", {**RELAY, "state": "failing"}, f"{failing}x{MINUTES}"),
        input_series("relay_tenants_failing", RELAY, f"{tenants}x{MINUTES}"),
        input_series("relay_tenants_newly_failing", RELAY, f"{newly}x{MINUTES}"),
        input_series(
            "relay_endpoint_jobs_total", {**RELAY, "outcome": "delivered"}, f"0+{delivered_per_min}x{MINUTES}"
        ),
        input_series("relay_endpoints", {**OTHER_RELAYS[0], "state": "active"}, f"1000000x{MINUTES}"),
    ]
    expected = alert_label_sets({"RelayEndpointsFailing"}, [RELAY] if fires else [])
    assert (
        await check_expressions(
            tmp_path, series, {firing_query("RelayEndpointsFailing", by=PER_RELAY_LABELS): expected}
        )
        == ""
    )
    # `relay status`, `relay check` and the overview page use detect_outage(), which must agree with the alert.
    counts = replace(
        NO_ENDPOINTS, total=active + failing, failing=failing, failing_tenants=tenants, newly_failing_tenants=newly
    )
    assert (detect_outage(counts, 60 * delivered_per_min) is not None) == fires


@pytest.fixture
async def replica(installation: Installation, web: ReplicaClient, receiver: Receiver) -> None:
    """Starts a healthy replica with one destination per failure scenario, listening on the port of `web`."""
    assert installation.environment["RELAY_WEB_PORT"] == str(web.port)
    installation.configure(
        {
            "shop": {"url": receiver.url("/shop"), "topics": ["order.*"]},
            "slow": {"url": receiver.url("/slow"), "max_in_flight": 1},
            "refusing": {"url": receiver.url("/refusing"), "permanent_statuses": [400]},
            "broken": {"url": receiver.url("/broken")},
            "closed": {"url": receiver.url("/closed")},
        },
        retention={"sweep_s": 0.25},
    )
    assert (await installation.command("sync")).code == 0
    await installation.start()


async def insert(connection: Connection, destination: str | None, jobs: int = 1, entity: str | None = None) -> None:
    """Inserts due jobs with a topic that the `topics` setting of `shop` does not match."""
    await connection.execute(
        "INSERT INTO outbox.job (topic, destination, entity_key, payload)"
        " SELECT 'unheard', %s, %s, '{}' FROM generate_series(1, %s)",
        (destination, entity, jobs),
    )


@pytest.mark.usefixtures("replica")
async def test_healthy_busy_replica_fires_no_alert(tmp_path: Path, web: ReplicaClient, connection: Connection) -> None:
    first, since_s = await web.wait_for_scrape(lambda s: "relay_backlog_due" in s.names), time.monotonic()
    await insert(connection, "shop", 20)
    seen = await scrape_pair(
        web, lambda s: s.value("relay_jobs_delivered_total", destination="shop") == 20, first, since_s
    )
    assert await check_firing(tmp_path, seen.series(lambda name: name.endswith("_total")), set()) == ""


@pytest.fixture(scope="module")
def recorded() -> list[ScrapePair]:
    """Caches the result of the `trouble` fixture for the whole module."""
    return []


@pytest.fixture
def troubled(request: pytest.FixtureRequest, recorded: list[ScrapePair]) -> ScrapePair:
    """The scrapes from the `trouble` fixture, which runs only for the first test that needs them."""
    if not recorded:
        recorded.append(found := request.getfixturevalue("trouble"))
        # Fake the dead row count: creating real dead rows would take longer than all the other failures together.
        [dead_rows] = [key for key in found.second.series if key[0] == "relay_table_dead_rows"]
        found.first.series[dead_rows] = found.second.series[dead_rows] = 60_000
    return recorded[0]


@pytest.fixture
async def trouble(
    replica: None,
    _replica_heartbeats: None,
    installation: Installation,
    web: ReplicaClient,
    receiver: Receiver,
    connection: Connection,
    database: str,
) -> ScrapePair:
    """Causes the condition of every alert in TROUBLE_ALERTS at the same time, and returns two scrapes."""
    assert replica is None
    late, never = asyncio.Event(), asyncio.Event()

    async def respond(arrival: Arrival) -> http.StreamResponse:
        if arrival.path == "/slow":
            first = arrival.key == next(each.key for each in receiver.arrivals if each.path == "/slow")
            await (late if first else never).wait()
        return await status({"/refusing": 400, "/broken": 500}.get(arrival.path, 204))(arrival)

    receiver.responder = respond
    await installation.command("pause", "closed", "--why", "a test")
    await insert(connection, "slow", 3)
    await insert(connection, "refusing", 2, entity="e")
    await insert(connection, "broken", 30)
    await insert(connection, "nobody")
    await connection.execute("INSERT INTO outbox.destination (name) VALUES ('elsewhere')")
    await insert(connection, "elsewhere")
    await add_mismatched_replicas(connection, "closed")
    await connection.execute("SELECT outbox.schedule('t', n, '2222-02-02', '{}') FROM unnest('{a,b}'::text[]) n")
    await connection.execute("UPDATE outbox.timer SET failed_at = now() WHERE name = 'a'")
    await connection.execute(STUCK_CAPTURE)
    async with await type(connection).connect(database) as idle:
        await idle.execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ")
        await idle.execute("SELECT 1 FROM outbox.job")
        await idle.execute("SELECT FROM outbox.timer FOR KEY SHARE")
        await connection.execute("UPDATE outbox.timer SET run_at = now() - interval '1 h'")
        first = await web.wait_for_scrape(
            lambda s: (
                "relay_backlog_due" in s.names  # the sampled gauges are missing until the first sample
                and max(s.value("relay_breaker_state", destination="broken", reason=r) for r in ("open", "half_open"))
                and s.value("relay_lanes_blocked", destination="refusing", reason="dead") == 1
                and s.value("relay_vacuum_held_seconds") > 0
                and s.value("relay_timers_lateness_seconds") > 0
                and s.value("relay_captures_lag_seconds") > 0
                and s.value("relay_backlog_age_seconds", destination="slow") > 0
                and s.value("relay_slots_used", destination="slow") == 1
                and s.value("relay_destination_failing", destination="broken") == 1
                and s.value("relay_destination_paused", destination="closed") == 1
                and s.value("relay_destination_disagreement", destination="closed") == 1
            )
        )
        since_s = time.monotonic()
        await connection.execute(
            "UPDATE outbox.job SET locked_by = 'thief' WHERE destination = 'slow' AND status = 'running'"
        )
        late.set()
        await insert(connection, "refusing")
        await insert(connection, None)
        pair = await scrape_pair(
            web,
            lambda s: (
                s.value("relay_jobs_fenced_total", destination="slow") == 1
                and s.value("relay_jobs_dead_total", destination="refusing") == 2
                and s.value("relay_jobs_unrouted") == 1
                and s.value("relay_vacuum_held_seconds") > first.value("relay_vacuum_held_seconds") + 1
            ),
            first,
            since_s,
        )
    # A replica names the holder only after vacuum has been blocked for a minute, which is too long to wait here.
    pair.second.series["relay_vacuum_holder", frozenset({("holder", "transaction")})] = 60_000
    return pair


@pytest.mark.parametrize(
    ("dead_rows", "held_s", "transactions", "fires"),
    [(40_000, 60, 9, False), (60_000, 60, 9, True), (2, 7200, 5e6, False), (60_000, 1000, 9, True), (2, 0, 2e9, True)],
)
async def test_vacuum_alert_fires_above_its_thresholds_and_names_what_blocks_vacuum(
    tmp_path: Path, dead_rows: int, held_s: int, transactions: float, *, fires: bool
) -> None:
    series = [
        input_series("relay_vacuum_holder", {**RELAY, "holder": "slot old"}, f"{dead_rows}x{MINUTES}"),
        input_series("relay_vacuum_held_seconds", RELAY, f"{held_s}x{MINUTES}"),
        input_series("relay_vacuum_horizon", RELAY, f"{transactions:.0f}x{MINUTES}"),
        input_series("relay_table_dead_rows", RELAY, f"{dead_rows}x{MINUTES}"),
    ]
    expected = {firing_query("RelayVacuumHeldBack", by="holder"): ['{holder="slot old"}'] if fires else []}
    assert await check_expressions(tmp_path, series, expected) == ""


@pytest.mark.long
async def test_each_failure_condition_fires_the_matching_alert(tmp_path: Path, troubled: ScrapePair) -> None:
    expected = {
        firing_query("|".join(TROUBLE_ALERTS)): [f'{{alertname="{name}"}}' for name in TROUBLE_ALERTS],
        # No replica serves `elsewhere`, and `nobody` is not registered.
        firing_query("RelayOrphanedJobs", by="destination"): ['{destination="elsewhere"}', '{destination="nobody"}'],
    }
    assert await check_expressions(tmp_path, troubled.series(lambda _: True), expected) == ""


async def test_no_dashboard_panel_is_empty_during_failures(tmp_path: Path, troubled: ScrapePair) -> None:
    shown = {f"group({each})": ["{}"] for each in panels()}
    assert len(shown) > 30
    assert await check_expressions(tmp_path, troubled.series(lambda _: True), shown) == ""


async def test_idle_relays_do_not_mask_the_alerts_of_a_failing_relay(tmp_path: Path, troubled: ScrapePair) -> None:
    expected = alert_label_sets(TROUBLE_ALERTS, [RELAY]) + alert_label_sets({"RelayDestinationPaused"}, OTHER_RELAYS)
    series = troubled.series(lambda _: True) + [each for other in OTHER_RELAYS for each in troubled.at_rest(other)]
    assert (
        await check_expressions(
            tmp_path, series, {firing_query("|".join(TROUBLE_ALERTS), by=PER_RELAY_LABELS): expected}
        )
        == ""
    )


@pytest.mark.long
async def test_alerts_fire_separately_for_each_failing_relay(tmp_path: Path, troubled: ScrapePair) -> None:
    series = [each for relay in (RELAY, *OTHER_RELAYS) for each in troubled.series(lambda _: True, relay)]
    expected = alert_label_sets(TROUBLE_ALERTS, [RELAY, *OTHER_RELAYS])
    assert (
        await check_expressions(
            tmp_path, series, {firing_query("|".join(TROUBLE_ALERTS), by=PER_RELAY_LABELS): expected}
        )
        == ""
    )


async def test_alerts_have_the_database_label_and_are_not_masked_by_an_idle_database(
    tmp_path: Path, troubled: ScrapePair
) -> None:
    labelled = tuple(metric_name(each) + "{" for each in INSTRUMENTS if "database" in each.labels)
    north, south = ({**RELAY, "database": name} for name in ("north", "south"))
    series = [each for each in troubled.series(lambda _: True) if not each["series"].startswith(labelled)]
    of_databases = troubled.series(lambda _: True, north) + troubled.at_rest(south)
    series += [each for each in of_databases if each["series"].startswith(labelled)]
    expected = [f'{{alertname="{name}", database="north"}}' for name in TROUBLE_ALERTS - {"RelayBreakerOpen"}]
    expected += ['{alertname="RelayBreakerOpen"}', '{alertname="RelayDestinationPaused", database="south"}']
    orphaned = ['{destination="elsewhere"}', '{destination="nobody"}']
    found = {
        firing_query("|".join(TROUBLE_ALERTS), by="alertname, database"): expected,
        firing_query("RelayOrphanedJobs", by="destination"): orphaned,
    }
    assert await check_expressions(tmp_path, series, found) == ""


@pytest.mark.parametrize("other", OTHER_RELAYS)
async def test_replica_absent_alert_fires_while_another_relay_is_running(tmp_path: Path, other: dict[str, str]) -> None:
    here = input_series("relay_build_info", other, f"1x{MINUTES}")
    gone = input_series("relay_build_info", RELAY, "1x40 stale")
    expected = alert_label_sets({"RelayReplicaAbsent"}, [RELAY])
    assert await check_expressions(tmp_path, [here, gone], {firing_query(by=PER_RELAY_LABELS): expected}) == ""


@pytest.mark.parametrize(
    "name",
    ["relay_loop_behind_seconds", "relay_config_outdated", "relay_lanes_healed_total", "relay_events_lost_total"],
)
async def test_loop_config_and_counter_alerts_keep_the_namespace_and_job_labels(tmp_path: Path, name: str) -> None:
    relays = (RELAY, *OTHER_RELAYS)
    series = [input_series("relay_build_info", each, f"1x{MINUTES}") for each in relays]
    series += [input_series(name, {**each, "loop": "claim"}, f"0+60x{MINUTES}") for each in relays]
    expected = [f'{{namespace="{each["namespace"]}", job="{each["job"]}"}}' for each in relays]
    assert await check_expressions(tmp_path, series, {firing_query(by="namespace, job"): expected}) == ""


@pytest.mark.long
async def test_every_panel_has_separate_series_for_each_relay(tmp_path: Path, troubled: ScrapePair) -> None:
    relays = (RELAY, *OTHER_RELAYS)
    series = [each for relay in relays for each in troubled.series(lambda _: True, relay)]
    expected = [f'{{namespace="{each["namespace"]}", job="{each["job"]}"}}' for each in relays]
    assert (
        await check_expressions(
            tmp_path, series, {f"group by (namespace, job) ({each})": expected for each in panels()}
        )
        == ""
    )


async def test_dashboard_variables_filter_the_panels(tmp_path: Path, troubled: ScrapePair) -> None:
    relay = {*panels(namespace="nothing"), *panels(job="nothing")}
    destination = {*panels(destination="nothing")} - {*panels()}
    assert len(relay) == 2 * len({*panels()})
    assert len(destination) > 20
    nothing: dict[str, list[str]] = {each: [] for each in relay | destination}
    assert await check_expressions(tmp_path, troubled.series(lambda _: True), nothing) == ""


@pytest.mark.parametrize(("due_s", "alert"), [(0, "RelayBacklogLate"), (3_600, "RelayBacklogOld")])
async def test_late_backlog_fires_exactly_one_of_the_backlog_late_and_backlog_old_alerts(
    tmp_path: Path, due_s: int, alert: str
) -> None:
    ages_s = {"relay_backlog_lateness_seconds": 3_600, "relay_backlog_age_seconds": due_s}
    series = [
        input_series(name, {"destination": "shop", **RELAY}, f"{age_s}x{MINUTES}") for name, age_s in ages_s.items()
    ]
    assert await check_firing(tmp_path, series, {alert}, among="RelayBacklog.+") == ""


@pytest.mark.parametrize(("name", "step", "fires"), [("shop", 0, True), ("shop", 1, False), ("(others)", 1, True)])
async def test_destination_failing_alert_ignores_a_named_destination_that_still_delivers(tmp_path, name, step, fires):
    values = {"relay_destination_failing": f"1x{MINUTES}", "relay_jobs_delivered_total": f"0+{step}x{MINUTES}"}
    series = [input_series(metric, {"destination": name, **RELAY}, each) for metric, each in values.items()]
    alert = "RelayDestinationFailing"
    assert await check_firing(tmp_path, series, {alert} if fires else set(), among=alert) == ""


@pytest.mark.parametrize(
    ("urgent_s", "alert"),
    [("0", "RelayBacklogLate"), ("0 3600 3600", "RelayBacklogLate"), ("3600", "RelayBacklogOld")],
    ids=["drains", "drains now and then", "stands still"],
)
async def test_draining_bulk_import_fires_the_backlog_late_alert_instead_of_backlog_old(
    tmp_path: Path, urgent_s: str, alert: str
) -> None:
    series = [
        input_series(f"relay_backlog_{name}_seconds", {"destination": "shop", **RELAY}, " ".join([ages_s] * MINUTES))
        for name, ages_s in {"lateness": "3600", "age": "3600", "urgent_age": urgent_s}.items()
    ]
    assert await check_firing(tmp_path, series, {alert}, among="RelayBacklog.+") == ""


@pytest.mark.long
@pytest.mark.usefixtures("replica")
async def test_unrouted_alert_keeps_firing_when_the_count_is_capped(
    tmp_path: Path, web: ReplicaClient, connection: Connection
) -> None:
    first, since_s = await web.scrape(), time.monotonic()
    await insert(connection, None, 5_001)
    seen = await scrape_pair(web, lambda s: s.series.get(("relay_jobs_unrouted", frozenset())) == 5_001, first, since_s)
    assert await check_firing(tmp_path, seen.series(lambda _: False), {"RelayUnroutedGrowing"}) == ""


@pytest.mark.long
@pytest.mark.usefixtures("replica")
async def test_rejected_configuration_fires_the_configuration_refused_alert(
    tmp_path: Path, installation: Installation, web: ReplicaClient
) -> None:
    first, since_s = await web.wait_for_scrape(lambda s: s.value("relay_config_outdated") == 0), time.monotonic()
    installation.configure({"shop": {"url": "not a URL"}})
    seen = await scrape_pair(web, lambda s: s.value("relay_config_outdated") == 1, first, since_s)
    expected = {"RelayConfigurationRefused"}
    assert await check_firing(tmp_path, seen.series(lambda _: False), expected, among="RelayConfigurationRefused") == ""


@pytest.mark.long
async def test_failing_listen_connection_fires_the_polling_only_alert(
    tmp_path: Path, installation: Installation, web: ReplicaClient
) -> None:
    deaf = {"dsn": installation.dsn, "listen_dsn": "postgresql://relay@127.0.0.1:1/app"}
    installation.configure({"shop": {"url": "http://127.0.0.1:1/"}}, database=deaf)
    replica = await installation.start()
    assert "127.0.0.1" in (await replica.event("listen_away"))["why"]
    first, since_s = await web.scrape(), time.monotonic()
    seen = await scrape_pair(web, lambda s: s.value("relay_listen_failures_total") >= 3, first, since_s)
    assert seen.second.value("relay_listen_connected") == 0
    assert len(replica.logged("listen_away")) == 1
    assert (
        await check_firing(tmp_path, seen.series(lambda _: False), {"RelayPollingOnly"}, among="RelayPollingOnly") == ""
    )


@pytest.mark.long
async def test_clock_skew_fires_the_clock_differs_alert(
    tmp_path: Path, installation: Installation, web: ReplicaClient
) -> None:
    (tmp_path / "sitecustomize.py").write_text("import time\n\nreal = time.time\ntime.time = lambda: real() + 600\n")
    installation.environment["PYTHONPATH"] += f":{tmp_path}"
    installation.configure({"shop": {"url": "http://127.0.0.1:1/"}})
    began_s = time.monotonic()
    replica = await installation.start()
    ahead_s = (await replica.event("clock_differs"))["ahead_of_database_s"]
    # The error of the measured offset is at most the duration of the measurement.
    assert ahead_s == pytest.approx(600, abs=time.monotonic() - began_s)
    first, since_s = await web.scrape(), time.monotonic()
    seen = await scrape_pair(web, lambda s: s.value("relay_clock_offset_seconds") > 599, first, since_s)
    assert (
        await check_firing(tmp_path, seen.series(lambda _: False), {"RelayClockDiffers"}, among="RelayClockDiffers")
        == ""
    )


@pytest.mark.long
@pytest.mark.usefixtures("replica")
async def test_blocked_background_loop_fires_the_no_progress_alert(
    tmp_path: Path, web: ReplicaClient, connection: Connection
) -> None:
    first = await web.wait_for_scrape(lambda s: "relay_backlog_due" in s.names)
    async with connection.transaction():
        await connection.execute("LOCK TABLE outbox.attempt IN ACCESS EXCLUSIVE MODE")
        first = await web.wait_for_scrape(lambda s: s.value("relay_loop_behind_seconds", loop="retain") > 0.5)
        since_s = time.monotonic()
        seen = await scrape_pair(
            web, lambda s: s.value("relay_loop_behind_seconds", loop="retain") > 1.5, first, since_s
        )
    growing = seen.series(lambda name: name == "relay_loop_behind_seconds")
    assert await check_firing(tmp_path, growing, {"RelayNoProgress"}) == ""
