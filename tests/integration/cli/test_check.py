"""`relay check` finds problems that would stop a replica from working, and explains how to fix them."""

import re
import socket
import subprocess
import sys
from pathlib import Path
from typing import Any

import psycopg
import pytest
from psycopg import sql

from relay.local.sandbox import Sandbox
from tests.integration.cli.running import SECRETS, Relay, Result, configure
from tests.support.pooler import pgbouncer
from tests.support.queries import Connection, rows


def results_by_subject(result: Result) -> dict[str, tuple[str, str]]:
    """Returns the level and message of the most severe check result for each subject."""
    worst: dict[str, tuple[str, str]] = {}
    for each in sorted(result.lines, key=lambda each: ("ok", "warning", "fault").index(each["level"])):
        assert each.keys() == {"subject", "level", "sentence", "findings"}
        worst[each["subject"]] = (each["level"], each["sentence"])
    return worst


def levels(result: Result) -> dict[str, str]:
    return {subject: level for subject, (level, _) in results_by_subject(result).items()}


@pytest.mark.parametrize(("mode", "effect"), [("error", "errors"), ("warn", "warnings")])
async def test_check_warns_about_strict_mode_but_reports_no_drift(
    relay: Relay, connection: Connection, mode: str, effect: str
) -> None:
    await relay("sync")
    await rows(connection, "SELECT outbox.set_strict_mode(%s)", mode)
    try:
        result = await relay("check", "--schema", "--json")
    finally:
        await connection.execute("SELECT outbox.set_strict_mode('off')")
    assert (result.code, levels(result)["schema difference"], levels(result)["strict mode"]) == (0, "ok", "warning")
    assert f"mistakes cause {effect}" in results_by_subject(result)["strict mode"][1]


async def test_check_reports_the_trigger_that_a_schema_only_dump_leaves(relay: Relay, connection: Connection) -> None:
    await connection.execute("SELECT outbox.set_strict_mode('error'); TRUNCATE outbox.current_strict_mode")
    try:
        result = await relay("check", "--json")
    finally:
        await connection.execute("SELECT outbox.set_strict_mode('off')")
    assert levels(result)["strict mode"] == "warning"
    assert '"off, but its trigger' in result.out


async def test_check_passes_after_a_first_deployment(relay: Relay) -> None:
    await relay("sync")
    result = await relay("check", "--json")
    assert (result.code, result.err) == (0, "")
    assert levels(result) == dict.fromkeys(
        ["configuration", "connections", "memory", "database", "schema", "privileges", "clock", "tables", "registry"],
        "ok",
    ) | {"compression": "ok", "listen": "ok", "served": "warning", "two-phase": "warning"}
    assert (
        "longest deadline 15 s < drain 25 s < grace 40 s, lease 60 s" in results_by_subject(result)["configuration"][1]
    )
    text = await relay("check")
    starts = [[each["level"], f"{each['subject']}:"] for each in result.lines]
    assert [line.split()[:2] for line in text.out.splitlines()] == starts


async def test_check_warns_about_an_unfinished_backfill_until_it_is_aborted(
    relay: Relay, connection: Connection
) -> None:
    await connection.execute(
        "INSERT INTO outbox.backfill (destination, source, next_id, last_id) VALUES ('search', 'billing', 1, 2)"
    )
    level, message = results_by_subject(await relay("check", "--json"))["backfill"]
    assert level == "warning"
    assert "`relay backfill search --from billing`" in message
    assert "`relay backfill search --abort`" in message
    assert (await relay("backfill", "search", "--abort", "--since", "1h")).code == 2
    assert (await relay("backfill", "search", "--abort", "--json")).json == {"destination": "search", "removed": 0}
    assert "backfill" not in results_by_subject(await relay("check", "--json"))


async def test_check_fails_if_the_lease_is_too_short_for_the_delivery_deadline(relay: Relay, configured: Path) -> None:
    configure(configured, more="    deadline_s: 56\nreplica: {lease_s: 60, drain_s: 90, termination_grace_s: 100}\n")
    result = await relay("check", "--json")
    assert result.code == 1
    [finding] = result.lines
    assert finding["level"] == "fault"
    assert "destinations.search.deadline_s: 56 s + 5 s must be less than replica.lease_s, 60 s" in finding["sentence"]


async def test_check_reports_that_max_in_flight_has_no_effect_above_max_in_flight_total(
    relay: Relay, configured: Path
) -> None:
    configure(configured, more="defaults: {max_in_flight_total: 10, rate_per_s: 5, rate_per_s_total: 5}\n")
    found = [each for each in (await relay("check", "--json")).lines if each["subject"] == "limits"]
    lower = "max_in_flight (64) has no effect, because max_in_flight_total (10) is lower"
    assert [(each["level"], each["sentence"]) for each in found] == [
        ("ok", f"billing: {lower}"),
        ("ok", f"search: {lower}"),
    ]


async def test_check_lists_the_ignored_url_parameters_without_their_values(relay: Relay, database: str) -> None:
    url = f"{database}?schema=private&connect_timeout=9&connection_limit=5"
    result = await relay("check", "--json", RELAY_DATABASE_DSN=url, RELAY_DATABASE_LISTEN_DSN=url)
    assert (result.code, levels(result)["listen"]) == (0, "ok")
    level, message = results_by_subject(result)["connection string"]
    assert level == "ok"
    assert message == (
        "database.dsn, database.listen_dsn: ignoring parameters that only configure the application's client: "
        "connection_limit, schema"
    )


async def test_no_verify_mode_is_reported_and_never_connects_without_tls(relay: Relay, database: str) -> None:
    result = await relay("check", "--json", RELAY_DATABASE_DSN=f"{database}?sslmode=no-verify")
    assert "the server's identity is not verified" in results_by_subject(result)["connection string"][1]
    assert any("SSL was required" in each["sentence"] for each in result.lines if each["level"] == "fault")


async def test_check_reports_that_a_pooler_parameter_turns_off_prepared_statements(relay: Relay, database: str) -> None:
    url = f"{database}?pgbouncer=true"
    result = await relay("check", "--json", RELAY_DATABASE_DSN=url, RELAY_DATABASE_LISTEN_DSN=url)
    assert [each["sentence"] for each in result.lines if each["subject"] == "connection string"] == [
        "database.dsn: prepared statements are off, because the URL indicates a pooler: pgbouncer=true",
        "database.listen_dsn: ignoring parameters that only configure the application's client: pgbouncer",
    ]


@pytest.mark.parametrize(
    ("more", "expected"),
    [
        ("    retry: {cap_s: 60, base_s: 1}", ["search, because the configuration sets retry.base_s, retry.cap_s"]),
        ("defaults: {retry: {factor: 2}}", ["billing, search, because the configuration sets retry.factor"]),
        (
            "endpoints: {keys: [{env: KEY}], topics: {order.paid: {}}, retry: {base_s: 1}}",
            ["tenant endpoints, because the configuration sets retry.base_s"],
        ),
        ("    retry: {base_s: 1, early: true}", []),
        ("    retry: {base_s: 1, early: false}", []),
    ],
)
async def test_check_reports_when_custom_retry_delays_turn_off_early_tries(
    relay: Relay, configured: Path, more: str, expected: list[str]
) -> None:
    configure(configured, more=f"{more}\n")
    result = await relay("check", "--json", KEY="QUJD" * 10 + "QUI=")
    assert levels(result)["configuration"] == "ok"
    found = [each for each in result.lines if each["subject"] == "early tries"]
    assert [(each["level"], each["sentence"].partition(", so ")[0]) for each in found] == [
        ("ok", f"off for {text}") for text in expected
    ]


async def test_check_fails_if_the_drain_time_exceeds_the_termination_grace_period(
    relay: Relay, configured: Path
) -> None:
    configure(configured, more="replica: {drain_s: 45}\n")
    result = await relay("check", "--json")
    assert result.code == 1
    assert "45 s + 10 s must be at most replica.termination_grace_s, 40 s" in result.lines[0]["sentence"]


async def test_check_continues_after_an_unreadable_secret(relay: Relay) -> None:
    result = await relay("check", "--json", SIGNING="")
    assert result.code == 1
    found = results_by_subject(result)
    assert found["configuration"][0] == "fault"
    assert "SIGNING" in found["configuration"][1]
    assert found["listen"][0] == "ok"


@pytest.mark.long
def test_check_fails_if_the_local_clock_differs_from_the_database_clock(
    database: str, configured: Path, tmp_path: Path
) -> None:
    (tmp_path / "sitecustomize.py").write_text("import time\n\nreal = time.time\ntime.time = lambda: real() - 600\n")
    environment = {"RELAY_DATABASE_DSN": database, "RELAY_CONFIG": str(configured), "PYTHONPATH": str(tmp_path)}
    command = [sys.executable, "-m", "relay", "check", "--json"]
    done = subprocess.run(command, env={**environment, **SECRETS}, capture_output=True, text=True, check=False)
    result = Result(done.returncode, done.stdout, done.stderr)
    assert result.code == 1
    level, message = results_by_subject(result)["clock"]
    assert level == "fault"
    # The measured offset can be wrong by up to half the round-trip time.
    assert re.search(r"\b(59|60)\d s behind the database's", message)


async def test_check_warns_if_two_destinations_share_a_receiver_without_key_suffix(
    relay: Relay, configured: Path
) -> None:
    configure(configured, "    key_suffix: search\n", "")
    result = await relay("check", "--json")
    assert result.code == 0
    assert results_by_subject(result)["configuration"][0] == "warning"


async def test_check_fails_if_the_database_is_unreachable(relay: Relay) -> None:
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        port = closed.getsockname()[1]
        result = await relay("check", "--json", RELAY_DATABASE_DSN=f"postgresql://relay:hunter2@127.0.0.1:{port}/app")
    assert result.code == 1
    level, message = results_by_subject(result)["database"]
    assert level == "fault"
    assert str(port) in message
    assert "schema" not in results_by_subject(result)


async def test_check_fails_if_the_database_has_no_outbox_schema(relay: Relay, new_database: str) -> None:
    result = await relay("check", "--json", RELAY_DATABASE_DSN=new_database)
    assert result.code == 1
    assert results_by_subject(result)["schema"] == ("fault", "the database has no outbox schema; run `relay migrate`")
    assert "privileges" not in results_by_subject(result)


async def test_check_fails_if_a_migration_is_missing(relay: Relay, connection: Connection) -> None:
    last = "DELETE FROM outbox.migration WHERE version = (SELECT max(version) FROM outbox.migration) RETURNING *"
    [row] = await rows(connection, last)
    try:
        result = await relay("check", "--json")
    finally:
        await connection.execute("INSERT INTO outbox.migration VALUES (%s, %s, %s, %s, %s)", row)
    assert result.code == 1
    assert results_by_subject(result)["schema"] == ("fault", f"missing migrations: {row[1]}; run `relay migrate`")


@pytest.mark.parametrize(
    ("grants", "lacks"),
    [
        ("", "permission denied for schema outbox"),
        ("USAGE ON SCHEMA outbox", "permission denied for table migration"),
        ("USAGE ON SCHEMA outbox; SELECT ON outbox.migration", "SELECT, UPDATE and DELETE on outbox.job"),
    ],
    ids=["nothing", "the schema", "the migrations"],
)
async def test_check_fails_if_the_database_user_lacks_grants(
    relay: Relay, connection: Connection, database: str, grants: str, lacks: str
) -> None:
    dsn = await _user(connection, database, grants)
    result = await relay("check", "--json", RELAY_DATABASE_DSN=dsn)
    assert result.code == 1
    level, message = results_by_subject(result)["privileges"]
    assert level == "fault"
    assert lacks in message
    assert ": GRANT outbox_relay TO " in message
    assert "registry" not in results_by_subject(result)


async def test_check_does_not_suggest_granting_outbox_relay_to_a_read_only_user(
    relay: Relay, connection: Connection, database: str
) -> None:
    result = await relay("check", "--json", RELAY_DATABASE_DSN=await _user(connection, database, "outbox_reader"))
    level, message = results_by_subject(result)["privileges"]
    assert (result.code, level, "cannot run a replica" in message) == (1, "fault", True)
    assert not any("outbox_relay" in message for _, message in results_by_subject(result).values())
    assert "registry" in results_by_subject(result)


async def test_outbox_relay_role_has_enough_privileges_for_sync_and_check(
    relay: Relay, connection: Connection, database: str
) -> None:
    dsn = await _user(connection, database, "outbox_relay")
    await relay("sync", RELAY_DATABASE_DSN=dsn)
    result = await relay("check", "--json", RELAY_DATABASE_DSN=dsn)
    found = levels(result)
    assert {subject for subject, level in found.items() if level != "ok"} == {"served", "two-phase"}


async def test_migrate_restores_the_grants_of_the_outbox_relay_role(
    relay: Relay, connection: Connection, database: str
) -> None:
    dsn = await _user(connection, database, "outbox_relay")
    await connection.execute("REVOKE DELETE ON outbox.job FROM outbox_relay")
    result = await relay("check", "--json", RELAY_DATABASE_DSN=dsn)
    after_migrate = await relay("migrate")
    again = await relay("check", "--json", RELAY_DATABASE_DSN=dsn)
    assert results_by_subject(result)["privileges"] == (
        "fault",
        (
            "this user lacks SELECT, UPDATE and DELETE on outbox.job: the role outbox_relay has lost these grants: "
            "run `relay migrate` to restore them"
        ),
    )
    assert after_migrate.out == "restored the grants of schema outbox\n"
    assert results_by_subject(again)["privileges"][0] == "ok"


async def test_check_fails_if_row_level_security_hides_jobs(
    relay: Relay, connection: Connection, database: str
) -> None:
    dsn = await _user(connection, database, "outbox_relay")
    await connection.execute("ALTER TABLE outbox.job ENABLE ROW LEVEL SECURITY")
    try:
        mine = await relay("check", "--json", RELAY_DATABASE_DSN=dsn)
        owners = await relay("check", "--json")
    finally:
        await connection.execute("ALTER TABLE outbox.job DISABLE ROW LEVEL SECURITY")
    assert (mine.code, owners.code) == (1, 0)
    level, message = results_by_subject(mine)["tables"]
    assert (level, message.startswith("row-level security hides rows of outbox.job from this user: ")) == (
        "fault",
        True,
    )
    level, message = results_by_subject(owners)["tables"]
    assert (level, "producers can insert only rows that a policy allows" in message) == ("warning", True)


async def test_check_fails_if_the_job_sequence_would_reuse_an_id(relay: Relay, connection: Connection) -> None:
    insert = "INSERT INTO outbox.job (topic, destination, payload) VALUES ('t', 'billing', '{}') RETURNING id"
    for _ in range(5):
        await connection.execute(insert)
    await connection.execute("ALTER TABLE outbox.job ALTER id RESTART")
    result = await relay("check", "--json")
    level, message = results_by_subject(result)["tables"]
    assert (result.code, level) == (1, "fault")
    assert (await relay(message.partition("run `relay ")[2].rstrip("`"))).code == 0
    assert results_by_subject(await relay("check", "--json"))["tables"][0] == "ok"
    assert await rows(connection, insert) > [(5,)]


async def test_check_warns_about_notify_if_the_server_allows_prepared_transactions(
    relay: Relay, configured: Path
) -> None:
    level, message = results_by_subject(await relay("check", "--json"))["two-phase"]
    assert (level, "set replica.notify to false" in message) == ("warning", True)
    configure(configured, more="replica: {notify: false}\n")
    assert "two-phase" not in results_by_subject(await relay("check", "--json"))


async def test_check_fails_if_the_routing_trigger_is_disabled(relay: Relay, connection: Connection) -> None:
    await connection.execute("ALTER TABLE outbox.job DISABLE TRIGGER job_route")
    result = await relay("check", "--json")
    level, message = results_by_subject(result)["tables"]
    assert (result.code, level) == (1, "fault")
    await connection.execute(message.partition("does not fire: ")[2].encode())
    assert results_by_subject(await relay("check", "--json"))["tables"][0] == "ok"


async def test_check_warns_if_registered_destinations_differ_from_the_configuration(
    relay: Relay, configured: Path
) -> None:
    await relay("sync")
    configure(configured, "[order.paid]", "[order.shipped]")
    configure(configured, "  search:", "  finder:")
    result = await relay("check", "--json")
    assert result.code == 0
    assert results_by_subject(result)["registry"] == (
        "warning",
        (
            "configured, not registered: finder; run `relay sync`; registered, not configured: search; if this "
            "database is a test copy of production, empty its outbox with `relay disarm-copy DBNAME`; otherwise "
            "configure each one here, or run `relay sync --retire NAME`"
        ),
    )
    configure(configured, "[order.paid]", "[order.shipped]")
    level, message = results_by_subject(await relay("check", "--json"))["registry"]
    assert (level, message.split(";")[0]) == ("warning", "registered with different topics or on_dead: billing")


@pytest.mark.needs("pgbouncer")
@pytest.mark.parametrize("key", ["RELAY_DATABASE_DSN", "RELAY_DATABASE_LISTEN_DSN"])
async def test_check_warns_about_listen_through_a_pooler(
    relay: Relay, sandbox: Sandbox, database: str, key: str
) -> None:
    with pgbouncer(sandbox, database) as pooled:
        result = await relay("check", "--json", **{key: pooled})
    assert result.code == 0
    level, message = results_by_subject(result)["listen"]
    assert level == "warning"
    assert f"do not arrive over {key.removeprefix('RELAY_').lower().replace('_', '.', 1)}: if it" in message
    assert results_by_subject(result)["privileges"][0] == "ok"


@pytest.mark.needs("pgbouncer")
async def test_check_accepts_a_pooler_if_listen_is_direct_or_disabled(
    relay: Relay, sandbox: Sandbox, database: str
) -> None:
    with pgbouncer(sandbox, database) as pooled:
        past = await relay("check", "--json", RELAY_DATABASE_DSN=pooled, RELAY_DATABASE_LISTEN_DSN=database)
        off = await relay("check", "--json", RELAY_DATABASE_DSN=pooled, RELAY_REPLICA_NOTIFY="false")
    assert levels(past)["listen"] == levels(off)["listen"] == "ok"


@pytest.mark.long
async def test_check_warns_if_listen_dsn_points_to_another_database(relay: Relay, new_database: str) -> None:
    ran = await relay("check", "--json", RELAY_DATABASE_LISTEN_DSN=new_database)
    assert results_by_subject(ran)["listen"][0] == "warning"


async def test_check_fails_if_listen_dsn_is_unreachable(relay: Relay) -> None:
    result = await relay("check", "--json", RELAY_DATABASE_LISTEN_DSN="postgresql://relay:hunter2@127.0.0.1:1/app")
    assert result.code == 1
    level, message = results_by_subject(result)["listen"]
    assert (level, message.startswith("database.listen_dsn at 127.0.0.1:1 cannot be reached: ")) == ("fault", True)


async def test_check_fails_for_an_invalid_connection_string(relay: Relay) -> None:
    result = await relay("check", "--json", RELAY_DATABASE_LISTEN_DSN="postgres//relay:hunter2@127.0.0.1/app")
    assert result.code == 1
    [finding] = result.lines
    assert finding["sentence"].startswith("RELAY_DATABASE_LISTEN_DSN: database.listen_dsn: not a connection")


async def test_check_fails_if_the_configuration_file_is_missing(run_relay: Relay, tmp_path: Path) -> None:
    result = await run_relay("--config", str(tmp_path / "none.yaml"), "check", "--json", **SECRETS)
    assert result.code == 1
    assert levels(result) == {"configuration": "fault"}


async def _user(connection: Connection, database: str, grants: str) -> str:
    """Returns the DSN of a new user that has only the privileges or roles in `grants`."""
    name: Any = sql.Identifier("newcomer")
    if await (await connection.execute("SELECT 1 FROM pg_roles WHERE rolname = 'newcomer'")).fetchone():
        await connection.execute(sql.SQL("DROP OWNED BY {}").format(name))
        await connection.execute(sql.SQL("DROP ROLE {}").format(name))
    await connection.execute(sql.SQL("CREATE ROLE {} LOGIN").format(name))
    for grant in filter(None, grants.split("; ")):
        await connection.execute(sql.SQL("GRANT {} TO {}").format(sql.SQL(grant), name))
    return psycopg.conninfo.make_conninfo(database, user="newcomer")


async def test_check_shows_the_connection_budget_and_warns_if_max_in_flight_does_not_fit(
    relay: Relay, configured: Path
) -> None:
    configure(configured, more="replica: {connection_budget: 80}\n")
    shown = "a budget of 80 connections to receivers, set by replica.connection_budget"
    assert results_by_subject(await relay("check", "--json"))["connections"] == ("ok", shown)
    configure(configured, more="    max_in_flight: 71\nreplica: {connection_budget: 80}\n")
    too_wide = f"search has a max_in_flight of 71, but one destination gets at most 70 of {shown}"
    assert results_by_subject(await relay("check", "--json"))["connections"] == ("warning", too_wide)
