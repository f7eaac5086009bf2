"""The job counts, findings and lanes that `relay status` reports for a known set of jobs."""

import time

import pytest

from relay import __version__
from tests.integration.cli.jobs import DEAD, RUNNING, TRACE, Insert
from tests.integration.cli.output import cells
from tests.integration.cli.running import Relay
from tests.support.queries import Connection

LANES = "LONGEST-WAITING ENTITIES"
NORMAL = {
    "replicas": 1,
    "breaker": "closed",
    "affected": 0,
    "wait_s": 0.0,
    "error": None,
    "limit": None,
    "asleep": False,
    "sifts": False,
    "excused": False,
    "learned": None,
}


@pytest.fixture
async def table(insert: Insert, connection: Connection) -> None:
    """Inserts jobs in every state, and active, paused, retired and unregistered destinations."""
    await connection.execute(
        "INSERT INTO outbox.destination (name, topics, paused_at, paused_why, retired_at) VALUES "
        "('billing', '{order.paid}', NULL, NULL, NULL), ('search', '{order.*}', now(), 'reindexing', NULL), "
        "('attic', '{}', NULL, NULL, now())"
    )
    # billing: 3 due (the oldest is a 90 s old retry), 2 due later, 1 running, 3 blocked, and 2 dead letters, of which 1
    # blocks its lane.
    await insert(created_at="now() - interval '30 s'", run_at="now() - interval '30 s'")
    await insert(created_at="now() - interval '90 s'", run_at="now() - interval '1 s'", attempts="2", claims="2")
    await insert(priority="3")
    await insert(run_at="now() + interval '1 h'", scheduled_at="now() + interval '1 h'")
    await insert(entity_key="retries", run_at="now() + interval '1 min'", attempts="1", claims="1", priority="0")
    await insert(entity_key="runs", **RUNNING)
    for entity in ("runs", "runs", "retries"):
        await insert(entity_key=entity, status="'blocked'")
    await insert(entity_key="blocked", **DEAD, holds_lane="true")
    await insert(**DEAD, holds_lane="false")
    # search is paused: 1 due, 30 delivered within the last minute, 2 delivered earlier and 5 discarded.
    await insert("search", created_at="now() - interval '5 s'", run_at="now()")
    await connection.execute(
        "INSERT INTO outbox.job (destination, topic, payload, status, finished_at, holds_lane) "
        "SELECT 'search', 'order.paid', '{}', CASE WHEN n > 32 THEN 'discarded' ELSE 'done' END, "
        "now() - CASE WHEN n > 30 AND n <= 32 THEN interval '2 min' ELSE interval '10 s' END, false "
        "FROM generate_series(1, 37) AS n"
    )
    # The destination `nobody` was never registered and has 1 running job.
    await insert("nobody", **RUNNING)
    # 2 unrouted jobs.
    for _ in range(2):
        await insert(None, topic="nobody.asked")


@pytest.mark.usefixtures("table")
async def test_status_json_reports_the_counts_per_destination(relay: Relay, replica: str) -> None:
    status = (await relay("status", "--json")).json
    by_name = {each.pop("name"): each for each in status["destinations"]}
    assert list(by_name) == ["attic", "billing", "nobody", "search"]
    assert 90 <= by_name["billing"].pop("oldest_due_age_s") < 150
    assert 5 <= by_name["search"].pop("oldest_due_age_s") < 65
    assert [by_name[name].pop("outlook")["jobs"] for name in ("billing", "search")] == [9, 1]
    assert [by_name[name].pop("last_delivery")["max_age_s"] is None for name in ("billing", "search")] == [True, False]
    assert by_name["billing"] == {
        "registered": True, "retired": False, "paused_why": None, "due": 3, "later": 2, "running": 1, "blocked": 3,
        "blocked_more": False, "dead": 2, "standing_lanes": 1, "done_per_s": 0.0, "condition": NORMAL,
        "last_5_min": None, "last_hour": None, "disagreement": None, "discarded_last_hour": {},
        "retrying": 1, "scheduled": 1, "failing_since": None, "last_error": None, "capped": [], "unlisted_topics": [],
    }  # fmt: skip
    assert by_name["search"] == {
        "registered": True, "retired": False, "paused_why": "reindexing", "due": 1, "later": 0, "running": 0,
        "blocked": 0, "blocked_more": False, "dead": 0, "standing_lanes": 0, "done_per_s": 0.5, "condition": NORMAL,
        "last_5_min": None, "last_hour": None, "disagreement": None, "discarded_last_hour": {},
        "retrying": 0, "scheduled": 0, "failing_since": None, "last_error": None, "capped": [], "unlisted_topics": [],
    }  # fmt: skip
    assert (by_name["attic"]["registered"], by_name["attic"]["retired"]) == (True, True)
    nobody = by_name["nobody"]
    assert (nobody["registered"], nobody["running"], nobody["oldest_due_age_s"]) == (False, 1, None)
    assert status["unrouted"] == 2
    [connected] = status["replicas"]
    assert (connected["name"], connected["version"]) == (replica, __version__)
    assert 5_400 <= connected["connected_s"] < 5_460


@pytest.mark.usefixtures("table", "replica")
async def test_status_text_shows_diagnosed_problems_destinations_and_replicas(relay: Relay) -> None:
    result = await relay("status")
    assert (result.code, result.err) == (0, "")
    lines = result.out.splitlines()
    assert [each.split()[0] for each in result.out.split("\n\n")] == ["warning", "DESTINATION", "replicas:"]
    found = [cells(result.out, name) for name in ("billing", "search", "attic", "nobody")]
    assert [[row[each] for each in ("STATE", "RATE", "WAITING", "DEAD")] for row in found] == [
        ["late", "0/s", "8", "2"], ["paused", "0.5/s", "1", "0"], ["retired", "0/s", "0", "0"],
        ["unknown", "0/s", "1", "0"],
    ]  # fmt: skip
    assert cells(result.out, "search")["BACKLOG"] == "stuck until resumed"
    assert "  paused: reindexing" in lines
    assert "  cause:  2 unrouted jobs, the first with the topic nobody.asked" in lines
    assert lines[-1] == f"replicas: r1-0badcafe ({__version__}, 1 h 30 min)"


@pytest.mark.usefixtures("_replica_heartbeats")
async def test_status_and_job_show_commands_explain_a_delay_caused_by_a_retry_after_header(
    relay: Relay, insert: Insert, connection: Connection
) -> None:
    await connection.execute("INSERT INTO outbox.destination (name) VALUES ('billing')")
    await connection.execute(
        "INSERT INTO outbox.replica (name, version, started_at, destinations, state) "
        "SELECT 'r-' || n, '0.1.0', now(), '{billing}', jsonb_build_object('billing', jsonb_build_object("
        " 'breaker', 'held', 'until', extract(epoch FROM now()) + 3600, 'error', jsonb_build_object("
        "  'at', 1767323045, 'class', 'status', 'detail', 'answered 503', 'trace_id', %s::text))) "
        "FROM generate_series(1, 2) n",
        (TRACE,),
    )
    cause = "waiting on 2 of 2 replicas because the receiver sent Retry-After; next try in"
    text = (await relay("status", "--details")).out
    assert cause in text
    assert f"billing     2026-01-02 03:04:05Z  {TRACE}  status: answered 503" in text
    job_id = await insert()
    assert cause in (await relay("job", "show", str(job_id))).out.splitlines()[0]


@pytest.mark.usefixtures("replica")
@pytest.mark.parametrize(("ago", "code"), [("1 s", "jobs_failing"), ("2 min", "destination_failing")])
async def test_failure_just_after_a_delivery_is_not_an_outage_despite_old_poison_jobs(
    relay, insert, connection, ago, code
):
    await relay("sync")
    for _ in range(3):
        await insert(attempts="5", claims="5", created_at="now() - interval '10 min'", run_at="now() + interval '1 h'")
    await connection.execute("INSERT INTO outbox.last_delivery VALUES ('billing', now() - %s::interval, '{}')", (ago,))
    await connection.execute("UPDATE outbox.destination SET failing_since = now()")
    assert [each["code"] for each in (await relay("status", "--json")).json["findings"]] == [code]


@pytest.mark.usefixtures("replica")
@pytest.mark.parametrize(("failing_for", "code"), [("2 min", "destination_failing"), (None, "jobs_failing")])
async def test_failing_since_distinguishes_a_failing_destination_from_failing_jobs(
    relay: Relay, insert: Insert, connection: Connection, failing_for: str | None, code: str
) -> None:
    await relay("sync")
    await insert(attempts="5", claims="5", created_at="now() - interval '10 min'", run_at="now() + interval '1 h'")
    await connection.execute("UPDATE outbox.destination SET failing_since = now() - %s::interval", (failing_for,))
    assert [(each["code"], each["subject"]) for each in (await relay("status", "--json")).json["findings"]] == [
        (code, "billing")
    ]


@pytest.mark.usefixtures("replica")
async def test_lagging_entity_is_reported_as_overdue_even_though_no_job_is_due(relay: Relay, insert: Insert) -> None:
    await relay("sync")
    await insert(entity_key="busy", created_at="now() - interval '1 h'", **RUNNING)
    await insert(entity_key="busy", status="'blocked'")
    [finding] = (await relay("status", "--json")).json["findings"]
    assert (finding["code"], "one at a time" in finding["cause"]) == ("jobs_overdue", True)


async def test_status_of_a_single_destination_includes_its_configuration(relay: Relay, connection: Connection) -> None:
    await connection.execute("INSERT INTO outbox.destination (name) VALUES ('billing')")
    await connection.execute(
        "INSERT INTO outbox.traffic (step, at, destination, delivered, failed, durations)"
        " VALUES ('minute', now() - interval '10 s', 'billing', 3, 1, '{0,0,4}')"
    )
    text = (await relay("status", "billing")).out
    facts = {name: value.strip() for name, _, value in (line.strip().partition("  ") for line in text.splitlines())}
    assert facts["url"] == "http://127.0.0.1:9/hook?…"
    assert facts["attempts"] == "12"
    assert facts["last hour"] == "3 of 4 attempts succeeded (75.0%); p50 18 ms, p99 25 ms"
    assert [facts["last hour"] in (await relay("status", *flag)).out for flag in ((), ("--details",))] == [False, True]
    shown = (await relay("status", "billing", "--json")).json
    assert (shown["status"]["name"], shown["configured"]["max_in_flight"]) == ("billing", 64)
    assert "did you mean billing?" in (await relay("status", "biling")).err


async def test_waiting_lanes_are_shown_oldest_first(relay: Relay, insert: Insert, connection: Connection) -> None:
    await connection.execute("INSERT INTO outbox.destination (name, paused_at, paused_why) VALUES ('off', now(), 'x')")
    past = {"run_at": "now() - interval '1 s'"}
    for age, (destination, entity, head) in enumerate(
        (
            ("billing", "dead", {**DEAD, "holds_lane": "true"}),
            ("billing", "runs", RUNNING),
            ("off", "paused", past),
            ("billing", "fails", {"run_at": "now() + interval '1 min'", "attempts": "1", "claims": "1"}),
            ("billing", "later", {"run_at": "now() + interval '1 h'", "scheduled_at": "now() + interval '1 h'"}),
            ("billing", "due", past),
            ("billing", "alone", past),
        )
    ):
        await insert(destination, entity_key=entity, created_at=f"now() - interval '{60 - age} min'", **head)
    for destination, entity in (("billing", "dead"), ("billing", "dead"), ("billing", "runs"), ("off", "paused"),
                                ("billing", "fails"), ("billing", "later"), ("billing", "due")):  # fmt: skip
        await insert(destination, entity_key=entity, status="'blocked'")
    lanes = (await relay("status", "--json")).json["lanes"]
    assert [(each["entity_key"], each["why"], each["behind"]) for each in lanes] == [
        ("dead", "dead", 2), ("runs", "running", 1), ("paused", "paused", 1), ("fails", "backoff", 1),
        ("due", "due", 1), ("later", "scheduled", 1),
    ]  # fmt: skip
    assert lanes[-1]["age_s"] == 0
    dead = cells((await relay("status")).out, "billing dead", LANES)
    assert (dead["WHY"], dead["BEHIND"]) == ("dead", "2")


async def test_lane_of_a_retired_destination_is_shown_as_retired(
    relay: Relay, insert: Insert, connection: Connection
) -> None:
    await connection.execute(
        "INSERT INTO outbox.destination (name, retired_at, paused_at, paused_why) VALUES ('old', now(), now(), 'x')"
    )
    for entity, head in (
        ("dead", DEAD),
        ("runs", RUNNING),
        ("due", {}),
        ("later", {"run_at": "now() + interval '1 h'"}),
    ):
        await insert("old", entity_key=entity, **head)
        await insert("old", entity_key=entity, status="'blocked'")
    lanes = (await relay("status", "--json")).json["lanes"]
    assert {each["entity_key"]: each["why"] for each in lanes} == {
        "dead": "dead", "runs": "running", "due": "retired", "later": "retired",
    }  # fmt: skip
    assert cells((await relay("status", "--details")).out, "old due", LANES)["WHY"] == "retired"


async def test_busy_lanes_do_not_hide_lanes_blocked_by_a_dead_job(
    relay: Relay, insert: Insert, connection: Connection
) -> None:
    await connection.execute(
        "INSERT INTO outbox.job (destination, topic, entity_key, payload, status) "
        "SELECT name, 'a', 'busy-' || n, '{}', status FROM generate_series(1, 300) AS n, "
        "unnest('{alpha,billing}'::text[]) AS name, unnest('{pending,blocked}'::text[]) AS status"
    )
    await connection.execute("UPDATE outbox.job SET created_at = now() - interval '1 min'")
    for destination in ("alpha", "billing"):
        await insert(destination, "blocked", created_at="now() - interval '2 h'", **DEAD, holds_lane="true")
    await insert("zeta", "waits", created_at="now() - interval '1 h'")
    await insert("zeta", "waits", status="'blocked'")
    lanes = (await relay("status", "--json")).json["lanes"]
    assert {(each["destination"], each["entity_key"], each["why"]) for each in lanes[:3]} == {
        ("alpha", "blocked", "dead"), ("billing", "blocked", "dead"), ("zeta", "waits", "due"),
    }  # fmt: skip


async def test_status_of_an_empty_outbox_suggests_sync(relay: Relay) -> None:
    advice = "no destination is registered: run `relay sync` to register the configured destinations"
    assert (await relay("status", "--details")).out.split("\n\n")[1:] == [advice, "replicas: none connected\n"]
    assert (await relay("job", "list")).out == "no job matches\n"
    status = (await relay("status", "--json")).json
    assert [(each["code"], each["subject"]) for each in status.pop("findings")] == [
        ("no_replica", "replicas"), ("destination_unregistered", "billing"), ("destination_unregistered", "search"),
    ]  # fmt: skip
    assert status == {
        "cap": 2_000, "destinations": [], "lanes": [], "unrouted": 0, "replicas": [], "vacuum_holder": None,
        "endpoints_enabled": False, "endpoints": None, "asleep": None, "counted_at": None, "unrouted_more": False,
        "next_timer_at": None, "count_age_s": None, "capture_lag_s": {},
    }  # fmt: skip


async def test_status_counts_jobs_beyond_the_per_destination_scan_limit(relay: Relay, connection: Connection) -> None:
    await connection.execute(
        "INSERT INTO outbox.job (destination, topic, payload) SELECT 'billing', 'a', '{}' FROM generate_series(1, 2001)"
    )
    for names, cap in ((["billing"], 2_000), (["b", "c"], 666)):
        await connection.execute("INSERT INTO outbox.destination (name) SELECT unnest(%s::text[])", (names,))
        status = (await relay("status", "--json")).json
        [billing] = [each for each in status["destinations"] if each["name"] == "billing"]
        assert (billing["due"], status["cap"]) == (2_001, cap)
        assert cells((await relay("status")).out, "billing")["WAITING"] == "2,001"


async def test_status_finds_the_oldest_job_and_blocked_entities_beyond_the_scan_limit(
    relay: Relay, insert: Insert, connection: Connection
) -> None:
    """The oldest job and the blocking dead letter lie beyond the first 2,000 rows of their index ranges."""
    await connection.execute(
        "INSERT INTO outbox.job (destination, topic, payload) SELECT 'billing', 'a', '{}' FROM generate_series(1, 2000)"
    )
    await connection.execute(
        "INSERT INTO outbox.job (destination, topic, payload, status, holds_lane, finished_at) "
        "SELECT 'billing', 'a', '{}', 'dead', false, now() FROM generate_series(1, 2000)"
    )
    await insert(priority="3", created_at="now() - interval '1 h'", run_at="now() - interval '1 h'")
    await insert(entity_key="blocked", **DEAD, holds_lane="true")
    [billing] = (await relay("status", "--json")).json["destinations"]
    assert (billing["due"], billing["dead"], billing["standing_lanes"]) == (2_001, 2_001, 1)
    assert billing["oldest_due_age_s"] >= 3_600


async def test_blocked_jobs_beyond_the_scan_limit_are_counted(
    relay: Relay, insert: Insert, connection: Connection
) -> None:
    await connection.execute(
        "INSERT INTO outbox.job (destination, topic, entity_key, payload) "
        "SELECT 'billing', 'a', 'e' || n, '{}' FROM generate_series(1, 1999) AS n"
    )
    await insert(entity_key="last")
    await insert(entity_key="last", status="'blocked'")
    [billing] = (await relay("status", "--json")).json["destinations"]
    assert (billing["blocked"], billing["blocked_more"]) == (1, False)


async def test_status_count_is_exact_with_1000_destinations(relay: Relay, connection: Connection) -> None:
    await connection.execute("INSERT INTO outbox.destination (name) SELECT 'd' || n FROM generate_series(1, 1000) AS n")
    await connection.execute(
        "INSERT INTO outbox.job (destination, topic, payload) SELECT 'd77', 'a', '{}' FROM generate_series(1, 21)"
    )
    assert cells((await relay("status")).out, "d77")["WAITING"] == "21"


async def test_delivery_rate_is_measured_over_the_newest_finished_jobs(relay: Relay, connection: Connection) -> None:
    """The rate is measured over the newest 2,000 finished jobs, which span about 30 s and two destinations."""
    began_s = time.monotonic()
    await connection.execute(
        "INSERT INTO outbox.job (destination, topic, payload, status, finished_at, holds_lane) "
        "SELECT CASE n % 2 WHEN 0 THEN 'billing' ELSE 'search' END, 'a', '{}', 'done', "
        "now() - n / 4000.0 * interval '58 s', false FROM generate_series(1, 4000) AS n"
    )
    await connection.execute("INSERT INTO outbox.destination (name) VALUES ('billing'), ('search')")
    # Each destination delivered 1,000 jobs in that period, which grows by the time elapsed since the insert.
    for each in (await relay("status", "--json")).json["destinations"]:
        assert 1_000 / (30 + time.monotonic() - began_s) < each["done_per_s"] <= 1_000 / 29


async def test_reader_role_can_run_status(relay: Relay, connection: Connection, database: str) -> None:
    await connection.execute("DROP ROLE IF EXISTS viewer")
    await connection.execute("CREATE ROLE viewer LOGIN IN ROLE outbox_reader")
    result = await relay("status", "--json", RELAY_DATABASE_DSN=database.replace("postgres@", "viewer@"))
    assert result.code == 0
