"""`relay route` never makes a job arrive after a newer job of its entity."""

import random

import psycopg
import pytest

from relay.database.connection.pool import Database
from relay.engine.lanes.overtaking import OrderGuard
from relay.maintenance.deletion import prune_jobs
from relay.model.destination import Destination
from relay.operator.bulk.dead_letters import DeadLetters
from relay.operator.bulk.route import Routed, route
from relay.operator.jobs.selection import Selection
from relay.operator.replay.backfill import Backfiller
from tests.integration.cli.jobs import DEAD, DONE, RUNNING, Insert, job_statuses
from tests.integration.cli.running import Relay
from tests.support.moves import move_jobs
from tests.support.queries import Connection, column, rows
from tests.support.schema.rows import subscribe

DELIVER = """
UPDATE outbox.job SET status = 'done', holds_lane = false, finished_at = now()
 WHERE id = ANY (ARRAY(SELECT DISTINCT ON (destination, entity_key) id FROM outbox.job j WHERE status = 'pending'
                        ORDER BY destination, entity_key, outbox.position_of(j)))
RETURNING destination, entity_key, payload::text::int
"""


@pytest.mark.parametrize("newer", [DONE, RUNNING], ids=["delivered", "running"])
async def test_route_skips_an_overtaken_job_until_it_is_forced(
    relay: Relay, insert: Insert, connection: Connection, newer: dict[str, str]
) -> None:
    old, other = await insert(None, "order-1"), await insert(None, "order-2")
    await subscribe(connection, "one", "*")
    await insert("one", "order-1", **newer)
    await insert("elsewhere", "order-2", **newer)
    planned = (await relay("route", "--dry-run", "--json")).json
    result = await relay("route", "--json")
    assert (result.code, result.json, "--force" in result.err) == (5, {**planned, "dry_run": False}, True)
    assert (planned["routed"], planned["skipped"]) == (1, 1)
    assert await job_statuses(connection, old, other) == ["unrouted", "pending"]
    assert (await relay("route", "--force")).out == "1 routed (one 1), 0 without a subscriber\n"


@pytest.mark.parametrize(("waits_at", "status"), [("one", "pending"), ("two", "unrouted")])
async def test_newer_waiting_job_stops_routing_only_where_the_job_would_get_a_new_id(
    relay: Relay, insert: Insert, connection: Connection, waits_at: str, status: str
) -> None:
    old = await insert(None, "order-1")
    await subscribe(connection, "one", "*")
    await subscribe(connection, "two", "*")
    await insert(waits_at, "order-1")
    await relay("route")
    assert await job_statuses(connection, old) == [status]


@pytest.mark.parametrize(("pruned_at", "status"), [("one", "unrouted"), ("elsewhere", "pending")])
async def test_route_skips_a_job_if_retention_has_deleted_a_newer_one(
    relay: Relay, insert: Insert, connection: Connection, database: str, pruned_at: str, status: str
) -> None:
    old, other = [await insert(None, key, created_at="now() - interval '3 h'") for key in ("order-1", "order-2")]
    await insert(pruned_at, "order-1", **{**DONE, "finished_at": "now() - interval '2 h'"})
    await subscribe(connection, "one", "*")
    async with Database(database, name="test") as pool:
        assert (await prune_jobs(pool, 3_600, limit=10)).rows == 1
    await relay("route")
    assert await job_statuses(connection, old, other) == [status, "pending"]


async def test_route_skips_an_ordered_job_from_before_the_upgrade(relay, insert, connection):
    ordered, unordered = await insert(None, "order-1"), await insert(None, None)
    await connection.execute("UPDATE outbox.job SET routed = NULL")
    await subscribe(connection, "one", "*")
    assert (await relay("route", "--dry-run", "--json")).json["skipped"] == 1
    assert (await relay("route")).code == 5
    assert await job_statuses(connection, ordered, unordered) == ["unrouted", "pending"]


@pytest.mark.parametrize(("holds_lane", "code", "status"), [("false", 5, "dead"), ("true", 0, "pending")])
async def test_dead_letter_from_before_the_upgrade_is_redriven_only_if_it_blocks_its_entity(
    relay, insert, connection, holds_lane, code, status
):
    old = await insert("one", "order-1", **{**DEAD, "holds_lane": holds_lane, "routed": "NULL"})
    assert (await relay("dead", "redrive", str(old), "--yes")).code == code
    assert await job_statuses(connection, old) == [status]


@pytest.mark.parametrize("command", ["route", "redrive"])
async def test_job_becomes_a_dead_letter_if_a_newer_job_starts_before_the_commit(
    relay: Relay, insert: Insert, connection: Connection, database: str, monkeypatch: pytest.MonkeyPatch, command: str
) -> None:
    state = {} if command == "route" else {**DEAD, "holds_lane": "false"}
    ids = [await insert("one" if state else None, entity_key, **state) for entity_key in ("order-1", "order-2")]
    await subscribe(connection, "one", "*")
    hold = OrderGuard.hold

    async def race(*arguments):
        await hold(*arguments)
        await insert("one", "order-1", **RUNNING)

    monkeypatch.setattr(OrderGuard, "hold", race)
    async with Database(database, name="test") as pool:
        if command == "route":
            await route(pool, Routed(dry_run=False), actor="test")
        else:
            assert (await DeadLetters(pool, actor="test").redrive(Selection(ids=tuple(ids)))).changed == 1
    state_of = "SELECT status, holds_lane FROM outbox.job WHERE id = ANY (%s) AND (run_at <= now() OR status = 'dead')"
    assert await rows(connection, f"{state_of} ORDER BY id", ids) == [("dead", False), ("pending", True)]
    assert (await relay("job", "show", str(ids[0]))).code == 0


@pytest.fixture
async def raced(insert: Insert, connection: Connection, database: str, monkeypatch: pytest.MonkeyPatch) -> Routed:
    """Routes version 1 of an entity to `one` and `two`, while version 2 commits with a lower id than the copy."""
    await insert(None, "order-1", payload="1")
    await subscribe(connection, "one", "*")
    await subscribe(connection, "two", "*")
    hold, report = OrderGuard.hold, Routed(dry_run=False)

    async def race(*arguments):
        await hold(*arguments)
        await producer.commit()

    monkeypatch.setattr(OrderGuard, "hold", race)
    async with await psycopg.AsyncConnection.connect(database) as producer, Database(database, name="test") as pool:
        await producer.execute("INSERT INTO outbox.job (topic, entity_key, payload) VALUES ('t', 'order-1', '2')")
        await route(pool, report, actor="test")
    monkeypatch.setattr(OrderGuard, "hold", hold)
    return report


async def test_copy_becomes_a_dead_letter_if_a_newer_job_with_a_lower_id_commits_meanwhile(
    raced: Routed, connection: Connection
) -> None:
    lane = "SELECT status FROM outbox.job WHERE destination = %s ORDER BY id"
    assert [await column(connection, lane, name) for name in ("one", "two")] == [["pending"] * 2, ["pending", "dead"]]
    assert raced.dead == 1


@pytest.mark.usefixtures("raced")
@pytest.mark.parametrize("delivered", [False, True], ids=["newer job waits", "newer job was delivered"])
async def test_redrive_of_an_overtaken_copy_needs_force(
    connection: Connection, database: str, *, delivered: bool
) -> None:
    if delivered:
        await connection.execute(DELIVER)
    selection = Selection(destination="two")
    async with Database(database, name="test") as pool:
        assert (await DeadLetters(pool, actor="test").redrive(selection)).changed == 0
        assert (await DeadLetters(pool, actor="test").redrive(selection, force=True)).changed == 1


@pytest.mark.usefixtures("raced")
@pytest.mark.parametrize("registered", [False, True], ids=["new destination", "merge"])
@pytest.mark.parametrize(("source", "versions"), [("one", [1, 2]), ("two", [2])])
async def test_backfill_skips_and_counts_an_overtaken_copy(
    connection: Connection, database: str, source: str, versions: list[int], *, registered: bool
) -> None:
    if registered:
        await subscribe(connection, "new", "*")
    async with Database(database, name="test") as pool:
        ended = await Backfiller(pool, actor="test", report=lambda _: None).run(
            Destination("new", "", topics=("*",)), Selection(destination=source), generation=0, why=None
        )
    copies = await column(connection, "SELECT payload FROM outbox.job WHERE destination = 'new' ORDER BY id")
    assert (copies, ended.lacking) == (versions, 2 - len(versions))


@pytest.mark.parametrize("in_steps", [False, True])
async def test_job_follows_the_copy_of_an_older_job_at_its_first_subscriber(
    relay: Relay, insert: Insert, connection: Connection, *, in_steps: bool
) -> None:
    await insert(None, "order-1", topic="order.paid", payload="1")
    later = await insert(None, "order-1", topic="order.sent", payload="2")
    await subscribe(connection, "one", "order.paid")
    await subscribe(connection, "two", "order.*")
    if in_steps:
        await relay("route", "--topic", "order.paid")
    assert (await relay("route")).code == 0
    lane = "SELECT payload::text, id FROM outbox.job j WHERE destination = 'two' ORDER BY outbox.position_of(j)"
    [(first, _), second] = await rows(connection, lane)
    assert (first, second) == ("1", ("2", later))


async def add_two(connection: Connection, rng: random.Random, number: int) -> None:
    """Adds the events `number` and `number + 1` to one entity. Usually, the newer event has the lower id."""
    add = "INSERT INTO outbox.job (topic, entity_key, payload) VALUES (%s, %s, %s)"
    entity_key, is_swapped = f"order-{rng.randrange(10)}", rng.random() < 0.7
    for each in (number + 1, number) if is_swapped else (number, number + 1):
        await connection.execute(add, (rng.choice("abc"), entity_key, str(each)))
    if is_swapped:
        newer = await column(connection, "SELECT id FROM outbox.job WHERE payload::text = %s", str(number + 1))
        await move_jobs(connection, *newer)


@pytest.mark.parametrize("seed", range(8))
async def test_newest_job_arrives_last_whatever_is_routed_and_delivered(
    connection: Connection, database: str, monkeypatch: pytest.MonkeyPatch, seed: int
) -> None:
    monkeypatch.setattr("relay.operator.bulk.route._BATCH_SIZE", 1 + seed % 3)
    rng, arrived = random.Random(seed), dict[tuple[str, str], list[int]]()

    async def deliver() -> bool:
        delivered = await rows(connection, DELIVER)
        for destination, entity_key, number in delivered:
            arrived.setdefault((destination, entity_key), []).append(number)
        return bool(delivered)

    async with Database(database, name="test") as pool:
        for number in range(0, 60, 2):
            if number == 30:
                for name, topics in (("one", "ab"), ("two", "bc"), ("three", "ac")):
                    await subscribe(connection, name, *topics)
            await add_two(connection, rng, number)
            if number >= 30 and rng.random() < 0.5:
                await route(pool, Routed(dry_run=False), actor="test", topic=rng.choice(["a", "b", "c", None]))
            if rng.random() < 0.3:
                await deliver()
    while await deliver():
        pass
    assert any(numbers[0] < 30 for numbers in arrived.values())
    assert [numbers for numbers in arrived.values() if numbers[-1] != max(numbers)] == []
