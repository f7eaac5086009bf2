"""`relay backfill` after a deploy has run `relay sync`."""

import re

import pytest

from relay.database.statements import SQL
from tests.integration.cli.jobs import DEAD, DONE, Insert
from tests.integration.cli.running import Relay
from tests.support.queries import Connection, column, rows


async def register(relay: Relay, connection: Connection, *, both: bool) -> None:
    """Registers `billing`, and also `search` if `both` is true."""
    if both:
        await relay("sync")
    else:
        await connection.execute("INSERT INTO outbox.destination (name) VALUES ('billing')")


async def test_backfill_after_sync_reports_out_of_order_jobs_and_keeps_the_pause(relay: Relay, insert: Insert) -> None:
    await insert("billing", "order-1", routed="true")
    await insert("billing", "order-2", routed="true")
    await relay("sync")
    await insert("search", "order-1", **{**DONE, "finished_at": "now()"})
    await relay("pause", "search", "--why", "not ready")
    backfill = ("backfill", "search", "--from", "billing", "--since", "2020-01-02")
    refused = await relay(*backfill)
    assert (refused.code, refused.out) == (5, "")
    assert "1 past job of 1 entity, such as 'order-1', would be out of order" in refused.err
    forced = await relay(*backfill, "--force")
    assert forced.err == "relay: range: inserted since 2020-01-02 00:00:00Z\n"
    assert forced.out == (
        "search is registered and will first receive 2 past jobs from billing; 1 of them out of order, "
        "with Relay-Redrive: true; it stays paused: not ready; `relay resume search` resumes deliveries\n"
    )


async def test_backfill_prints_its_result_as_json(relay: Relay, insert: Insert) -> None:
    await insert("billing", "order-1", routed="true")
    await relay("sync")
    result = await relay("backfill", "search", "--from", "billing", "--since", "2020-01-02", "--json")
    time_range = {"since": "2020-01-02T00:00:00+00:00", "until": None}
    counts = {"copied": 1, "late": 0, "lacking": 0}
    assert result.json == {"destination": "search", **counts, "paused_why": None, "range": time_range}


@pytest.mark.parametrize("registered", [False, True], ids=["a new destination", "a merge"])
async def test_backfill_preserves_the_tenant_of_copied_jobs(
    relay: Relay, insert: Insert, connection: Connection, *, registered: bool
) -> None:
    await insert("billing", "order-1", tenant="'acme'", routed="true")
    await register(relay, connection, both=registered)
    assert (await relay("backfill", "search", "--from", "billing")).code == 0
    assert await rows(connection, "SELECT tenant FROM outbox.job WHERE destination = 'search'") == [("acme",)]


async def test_resumed_backfill_rejects_a_different_topic_or_since_filter(relay: Relay, connection: Connection) -> None:
    await connection.execute("INSERT INTO outbox.destination (name) VALUES ('billing')")
    begun = {"destination": "search", "source": "billing", "topic": "order.*", "since": None}
    await connection.execute(SQL["backfill_start"], begun)
    for other in (("--topic", "order.paid"), ("--since", "1h"), ("--since", "2020-01-02")):
        result = await relay("backfill", "search", "--from", "billing", *other)
        assert (result.code, "started with a different --topic or --since" in result.err) == (5, True)
    assert (await relay("backfill", "search", "--from", "billing", "--topic", "order.*")).code == 0


@pytest.mark.parametrize("verb", ["--from", "--abort"])
async def test_suggested_commands_end_the_pause_left_by_an_interrupted_backfill(
    relay: Relay, insert: Insert, connection: Connection, verb: str
) -> None:
    await connection.execute("INSERT INTO outbox.destination (name) VALUES ('billing')")
    await insert("billing", "order-1", routed="true")
    begun = {"destination": "search", "source": "billing", "topic": None, "since": None}
    await connection.execute(SQL["backfill_start"], begun)
    registered = {"topics": ["*"], "on_dead": "skip", "generation": 0, "actor": "ada", "why": None}
    await connection.execute(SQL["backfill_register"], begun | registered)

    async def remedies() -> list[str]:
        findings = (await relay("status", "--json")).json["findings"]
        return [each["remedy"] for each in findings if each["code"] == "destination_paused"]

    [remedy] = await remedies()
    [command] = [each for each in re.findall(r"`relay ([^`]+)`", remedy) if verb in each]
    assert "relay resume" not in remedy
    assert (await relay(*command.split())).code == 0
    assert await remedies() == []


@pytest.mark.parametrize("registered", [False, True], ids=["a new destination", "a merge"])
@pytest.mark.parametrize(("choice", "copied"), [("--since", ["new"]), ("--force", ["dead", "done", "new"])])
async def test_backfill_copies_nothing_until_the_operator_decides_about_jobs_with_unknown_addressing(
    relay: Relay, insert: Insert, connection: Connection, choice: str, copied: list[str], *, registered: bool
) -> None:
    await insert("billing", "dead", routed="NULL", created_at="now() - interval '20 d'", **DEAD)
    await insert("billing", "done", routed="NULL", **DONE)
    await insert("billing", "new", routed="true")
    await register(relay, connection, both=registered)
    backfill, copies = (
        ("backfill", "search", "--from", "billing"),
        "SELECT entity_key FROM outbox.job WHERE destination = 'search' ORDER BY id",
    )
    refused = await relay(*backfill)
    assert (refused.code, "2 past jobs" in refused.err, await column(connection, copies)) == (5, True, [])
    assert (
        await column(connection, "SELECT paused_at FROM outbox.destination WHERE name = 'search'")
        == [None] * registered
    )
    [since] = re.findall(r"--since (\S+)", refused.err)
    assert (await relay(*backfill, choice, *([since] if choice == "--since" else []))).code == 0
    assert await column(connection, copies) == copied


@pytest.mark.parametrize("registered", [False, True], ids=["a new destination", "a merge"])
async def test_unknown_addressing_of_jobs_that_are_not_selected_does_not_stop_a_backfill(
    relay: Relay, insert: Insert, connection: Connection, *, registered: bool
) -> None:
    await insert("elsewhere", "order-1", routed="NULL", topic="order.paid")
    await insert("billing", "order-2", routed="NULL", topic="order.sent")
    await insert("billing", "order-3", routed="NULL", topic="order.paid", **{**DONE, "status": "'discarded'"})
    await register(relay, connection, both=registered)
    assert (await relay("backfill", "search", "--from", "billing", "--topic", "order.paid")).code == 0


async def test_rejected_merge_names_everything_that_force_would_allow(relay: Relay, insert: Insert) -> None:
    await insert("billing", "order-1", routed="NULL")
    await relay("sync")
    await insert("search", "order-1", **{**DONE, "finished_at": "now()"})
    refused = await relay("backfill", "search", "--from", "billing")
    assert ("would be out of order" in refused.err, "addressed only to billing" in refused.err) == (True, True)
