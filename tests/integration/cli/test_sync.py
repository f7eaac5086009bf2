"""`relay sync` registers the configured destinations, and does not undo a newer deployment."""

import json
import re
import shlex
from pathlib import Path

import psycopg
import pytest

from relay.database.connection.pool import Database
from relay.operator.subscriptions.removed_topics import count_removed_topic_jobs
from tests.integration.cli.jobs import DEAD, RUNNING, Insert
from tests.integration.cli.running import CONFIGURATION, Relay, configure
from tests.support.endpoints.installation import SECTION, enable
from tests.support.installation import Installation
from tests.support.queries import Connection, rows

REGISTRY = "SELECT name, topics, on_dead, generation, retired_at IS NOT NULL FROM outbox.destination ORDER BY name"


async def test_configured_destinations_are_registered_once(relay: Relay, connection: Connection) -> None:
    first = await relay("sync")
    assert (first.code, first.out) == (0, "registered: billing, search\nretired: no change\n")
    assert await rows(connection, REGISTRY) == [
        ("billing", ["order.paid"], "block", 0, False),
        ("search", ["*"], "skip", 0, False),
    ]
    second = await relay("sync", "--json")
    assert second.json == {
        "registered": [],
        "retired": [],
        "locked": [],
        "not_configured": [],
        "left": [],
        "inherited": [],
        "set_aside": [],
        "catalogue": False,
        "dropped": {},
        "on_dead": {},
        "kept": {},
        "waiting": [],
        "captures": [],
        "undeclared_captures": [],
    }


async def test_new_jobs_are_routed_to_registered_destinations(relay: Relay, connection: Connection) -> None:
    await relay("sync")
    await connection.execute("INSERT INTO outbox.job (topic, payload) VALUES ('order.paid', '{}')")
    found = await rows(connection, "SELECT destination FROM outbox.job ORDER BY destination")
    assert found == [("billing",), ("search",)]


async def test_sync_with_a_lower_generation_is_rejected_and_changes_nothing(
    relay: Relay, connection: Connection, configured: Path
) -> None:
    assert (await relay("sync", RELAY_REGISTRY_GENERATION="7")).code == 0
    configure(configured, "[order.paid]", "[order.shipped]")
    before = await rows(connection, REGISTRY)
    old = await relay("sync", RELAY_REGISTRY_GENERATION="6")
    assert (old.code, old.out) == (5, "")
    assert "the registry has generation 7, but this configuration has registry.generation 6" in old.err
    assert await rows(connection, REGISTRY) == before
    assert (await relay("sync", RELAY_REGISTRY_GENERATION="8")).out.startswith("registered: billing, search\n")
    assert (await rows(connection, REGISTRY))[0] == ("billing", ["order.shipped"], "block", 8, False)


async def test_sync_with_the_same_generation_can_change_the_registry(
    relay: Relay, connection: Connection, configured: Path
) -> None:
    await relay("sync")
    configure(configured, "[order.paid]", "[order.shipped]")
    assert (await relay("sync")).out.startswith("registered: billing\n")
    assert (await rows(connection, REGISTRY))[0][1] == ["order.shipped"]


async def test_removed_destination_stays_registered_until_it_is_retired(
    relay: Relay, connection: Connection, configured: Path
) -> None:
    await relay("sync")
    configure(configured, "  search:", "  finder:")
    left = await relay("sync")
    assert "search is registered but not configured; `relay sync --retire search` stops routing to it" in left.out
    assert [name for name, *_, retired in await rows(connection, REGISTRY) if not retired] == [
        "billing",
        "finder",
        "search",
    ]
    retired = await relay("sync", "--retire", "search", "--json")
    assert retired.json == {
        "registered": [],
        "retired": ["search"],
        "locked": [],
        "not_configured": [],
        "left": [],
        "inherited": [],
        "set_aside": [],
        "catalogue": False,
        "dropped": {},
        "on_dead": {},
        "kept": {},
        "waiting": [],
        "captures": [],
        "undeclared_captures": [],
    }
    await connection.execute("INSERT INTO outbox.job (topic, payload) VALUES ('other', '{}')")
    assert await rows(connection, "SELECT destination FROM outbox.job") == [("finder",)]


async def test_retiring_a_destination_reports_its_remaining_jobs(
    relay: Relay, insert: Insert, configured: Path
) -> None:
    await relay("sync")
    await insert("search")
    await insert("search", run_at="now() + interval '1 h'")
    await insert("search", "order-1", **RUNNING)
    await insert("search", "order-1", status="'blocked'")
    await insert("search", **DEAD, holds_lane="false")
    configure(configured, "  search:", "  finder:")
    await relay("sync")
    for summary in ("retired: search", "retired: no change"):
        result = await relay("sync", "--retire", "search")
        assert result.code == 0
        remaining = (
            "search is retired and still has 3 waiting jobs, 1 running job, 1 dead letter: only replicas that still "
            "have it in their configuration deliver its jobs; `relay job cancel --destination search` cancels the "
            "waiting jobs; `relay dead discard --destination search` discards the dead letters"
        )
        assert result.out.splitlines()[1:] == [summary, remaining]
    left = {"destination": "search", "waiting": 3, "running": 1, "dead": 1, "cap": 666}
    assert (await relay("sync", "--retire", "search", "--json")).json["left"] == [left]


async def test_retired_destination_can_be_registered_again(
    relay: Relay, connection: Connection, configured: Path
) -> None:
    await relay("sync")
    configure(configured, "  search:", "  finder:")
    await relay("sync", "--retire", "search")
    configure(configured)
    assert (await relay("sync")).out.startswith("registered: search\n")
    assert not (await rows(connection, REGISTRY))[-1][4]


async def test_sync_reports_preexisting_jobs_and_suggests_commands_that_affect_only_those_jobs(
    relay: Relay, connection: Connection, insert: Insert
) -> None:
    await relay("sync")
    await connection.execute("UPDATE outbox.destination SET retired_at = now() WHERE name = 'search'")
    old = [await insert("search"), await insert("search", **DEAD, holds_lane="false")]
    *_, message = (await relay("sync")).out.splitlines()
    assert message.startswith("search inherits 1 waiting job, 1 dead letter from before this registration")
    new = await insert("search")
    listing, *changes = (shlex.split(command)[1:] for command in re.findall("`(.*?)`", message))
    assert sorted(each["id"] for each in (await relay(*listing, "--json")).lines) == old
    for command in changes:
        await relay(*command, "--yes")
    assert await rows(connection, "SELECT id FROM outbox.job WHERE status <> 'discarded'") == [(new,)]


async def test_preexisting_jobs_are_reported_only_by_the_sync_that_registers_the_destination(
    relay: Relay, insert: Insert
) -> None:
    await insert("billing")
    await insert("search")
    await relay("pause", "search")
    first = (await relay("sync", "--json")).json["inherited"]
    assert [(each["destination"], each["waiting"]) for each in first] == [("billing", 1), ("search", 1)]
    assert (await relay("sync", "--json", RELAY_REGISTRY_GENERATION="1")).json["inherited"] == []


async def test_retire_rejects_a_configured_or_unregistered_destination(relay: Relay, connection: Connection) -> None:
    configured = await relay("sync", "--retire", "search")
    assert (configured.code, configured.out) == (5, "")
    assert "search: still configured" in configured.err
    never = await relay("sync", "--retire", "serach")
    assert never.code == 5
    assert never.err == "relay: serach: never registered; registered destinations: none\n"
    assert await rows(connection, REGISTRY) == []


@pytest.mark.long
@pytest.mark.parametrize("locked", ["billing", "old"])
async def test_sync_skips_a_locked_destination_and_updates_the_rest(
    relay: Relay, connection: Connection, configured: Path, database: str, locked: str
) -> None:
    for name in ("old", "older"):
        await connection.execute("INSERT INTO outbox.destination (name, topics) VALUES (%s, '{}')", (name,))
    await relay("sync")
    configure(configured, "[order.paid]", "[order.shipped]")
    sync = ("sync", "--retire", "old", "--retire", "older")
    async with await psycopg.AsyncConnection.connect(database) as other:
        await other.execute("SELECT FROM outbox.destination WHERE name = %s FOR UPDATE", (locked,))
        result = await relay(*sync)
    assert result.code == 5
    reason = "another session holds its row lock in outbox.destination; try again"
    assert result.err == f"relay: {locked} was not changed: {reason}\n"
    again = (await relay(*sync, "--json")).json
    assert again["registered"] + again["retired"] == [locked]
    assert [(topics, retired) for _, topics, *_, retired in await rows(connection, REGISTRY)] == [
        (["order.shipped"], False), ([], True), ([], True), (["*"], False),
    ]  # fmt: skip


@pytest.mark.parametrize(
    ("old", "new", "dropped"),
    [
        ("[order.paid]", "[invoice.sent]", ["order.paid"]),
        ("[order.*, user.added]", "[order.paid]", ["order.*", "user.added"]),
        ("[relay.*]", "['*']", ["relay.*"]),
        ("[order.paid, order.item.*]", "[order.*]", []),
    ],
)
async def test_sync_reports_each_dropped_topic_subscription(
    relay: Relay, configured: Path, old: str, new: str, dropped: list[str]
) -> None:
    configure(configured, "[order.paid]", old)
    await relay("sync")
    configure(configured, "[order.paid]", new)
    named = re.findall(r"^billing no longer subscribes to (.*?);", (await relay("sync")).out, re.MULTILINE)
    assert named == ([", ".join(dropped)] if dropped else [])


async def insert_backlog(relay: Relay, configured: Path, connection: Connection) -> None:
    """Gives billing 5 waiting jobs with order.created, 2 with order.paid, and 2 jobs that must not be counted."""
    configure(configured, "[order.paid]", "[order.*]")
    await relay("sync")
    await connection.execute("""
        INSERT INTO outbox.job (topic, entity_key, payload)
        SELECT 'order.created', key, '{}' FROM unnest(ARRAY['a', 'a', 'b', NULL, NULL, 'canceled']) AS key;
        INSERT INTO outbox.job (topic, entity_key, payload)
        VALUES ('order.paid', 'a', '{}'), ('order.paid', NULL, '{}');
        INSERT INTO outbox.job (topic, destination, payload) VALUES ('order.created', 'billing', '{}')""")
    await relay("job", "cancel", "--entity", "canceled", "--yes")


@pytest.mark.parametrize(
    ("topics", "counts", "message"),
    [
        ("[order.paid]", {"order.created": 5}, "billing has 5 waiting jobs with the topic order.created; once no"),
        ("[]", {"order.created": 5, "order.paid": 2}, "order.created, order.paid; replicas still send these jobs"),
    ],
)
async def test_sync_reports_the_waiting_jobs_of_removed_topics(
    relay: Relay, configured: Path, connection: Connection, topics: str, counts: dict[str, int], message: str
) -> None:
    await insert_backlog(relay, configured, connection)
    configure(configured, "[order.paid]", topics)
    synced = await relay("sync")
    assert (synced.code, message in synced.out) == (0, True), synced.out
    await connection.execute("UPDATE outbox.destination SET topics = '{order.*}' WHERE name = 'billing'")
    assert (await relay("sync", "--json")).json["waiting"] == [
        {"destination": "billing", "topics": counts, "complete": True, "draining": topics == "[]"}
    ]


@pytest.mark.parametrize(
    ("removed", "message"), [("order.*", "billing has 2+ waiting jobs"), ("other", "too many waiting jobs to check")]
)
async def test_count_of_removed_topics_says_when_it_stopped_early(
    relay: Relay, configured: Path, connection: Connection, database: str, monkeypatch, removed: str, message: str
) -> None:
    await insert_backlog(relay, configured, connection)
    monkeypatch.setattr("relay.operator.jobs.search.executor.BATCH_SIZE", 2)
    monkeypatch.setattr("relay.operator.subscriptions.removed_topics.MAX_BATCHES", 1)
    async with Database(database, name="relay test") as pool:
        [counted] = await count_removed_topic_jobs(pool, {"billing": [removed]}, {"billing": ("order.paid",)})
    assert message in counted.message


async def test_sync_reports_a_changed_on_dead_setting(relay: Relay, connection: Connection) -> None:
    await relay("sync")
    await connection.execute("UPDATE outbox.destination SET on_dead = 'block'")
    assert (await relay("sync", "--json")).json["on_dead"] == {"search": "skip"}


async def test_check_reports_the_generation_that_sync_requires(relay: Relay, configured: Path) -> None:
    await relay("sync", RELAY_REGISTRY_GENERATION="7")
    configure(configured, "[order.paid]", "[invoice.sent]")
    [generation] = re.findall(r"registry.generation of at least (\d+)", (await relay("check")).out)
    assert (await relay("sync", RELAY_REGISTRY_GENERATION=generation)).code == 0


async def test_dry_run_prints_the_plan_and_changes_nothing(
    relay: Relay, configured: Path, connection: Connection
) -> None:
    await insert_backlog(relay, configured, connection)
    hook = {"url": "https://hooks.example/", "signed": False}
    destinations = {"billing": hook | {"topics": ["order.paid"], "on_dead": "skip"}, "audit": hook | {"topics": ["*"]}}
    configure(configured, CONFIGURATION, json.dumps({"destinations": destinations}))
    state = "SELECT (SELECT json_agg(d ORDER BY name) FROM outbox.destination d), count(*) FROM outbox.operation"
    before = await rows(connection, state)
    async with connection.transaction():
        await connection.execute("LOCK outbox.destination, outbox.job IN EXCLUSIVE MODE")
        planned = await relay("sync", "--dry-run", "--retire", "search")
    assert (planned.code, await rows(connection, state)) == (0, before), planned.err
    assert [line.partition("; once")[0] for line in planned.out.splitlines()] == [
        "would change billing: topics +order.paid -order.*; on_dead skip",
        "would register audit: *",
        "billing has 5 waiting jobs with the topic order.created",
        "would retire search, which has 7 waiting jobs",
    ]
    await relay("sync", "--retire", "search")
    assert (await relay("sync", "--dry-run", "--retire", "search")).out == "would change nothing\n"


async def test_dry_run_is_rejected_like_the_sync(relay: Relay) -> None:
    await relay("sync", RELAY_REGISTRY_GENERATION="7")
    planned = await relay("sync", "--dry-run")
    assert (planned.code, "a newer deployment wrote the registry" in planned.err) == (5, True)


async def test_dry_run_lists_changes_to_the_endpoint_topics(installation: Installation, connection: Connection) -> None:
    await enable(installation)
    assert await installation.succeed("sync", "--dry-run") == "would change nothing\n"
    installation.configure({}, endpoints=SECTION | {"topics": {"order.paid": {}, "order.lost": {}}})
    assert await installation.succeed("sync", "--dry-run") == (
        "would change the endpoint topic catalog: topics +order.lost -invoice.sent -order.shipped\n"
    )
    assert await rows(connection, "SELECT count(*) FROM outbox.topic") == [(3,)]
