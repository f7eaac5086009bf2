"""`relay job erase` leaves nothing about a person in the database."""

from pathlib import Path

import pytest

from relay.database.connection.pool import Database
from relay.operator.bulk.erasure import Erasure
from relay.operator.jobs.selection import Selection
from tests.integration.cli.jobs import DEAD, DONE, RUNNING, Insert, fail, status_of
from tests.integration.cli.running import Relay, run_and_answer
from tests.integration.paging import SmallPages
from tests.support.table import Connection, rows

ADA = {"entity_key": "ada@example.com", "payload": '"ada@example.com"'}
WHY = ("--yes", "--by", "ben", "--why", "request 17")


async def mentions(connection: Connection, word: str = "ada@") -> int:
    """Returns the number of rows in the growing tables that contain `word`."""
    found = await rows(
        connection,
        "SELECT j::text FROM outbox.job j UNION ALL SELECT o::text FROM outbox.operation o "
        "UNION ALL SELECT convert_from(a.response, 'UTF8') FROM outbox.attempt a",
    )
    return sum(word in row[0] for row in found)


async def test_nothing_about_a_person_remains(relay: Relay, insert: Insert, connection: Connection) -> None:
    headers = {"headers": """'{"X-Customer": "ada@example.com"}'"""}
    done, cancelled = await insert(**ADA, **DONE, **headers), await insert(**ADA)
    await relay("job", "cancel", str(cancelled))
    dead, waiting, unrouted = await insert(**ADA, **DEAD), await insert(**ADA), await insert(None, **ADA, topic="x")
    await fail(connection, done, "503", response=b"ada@example.com is unknown")
    other = await insert(entity_key="eve", payload='"eve"', **DONE)
    await fail(connection, other, "503", response=b"eve")

    refused = await relay("job", "erase", "--entity", "ada@example.com", *WHY)
    assert (refused.code, refused.out) == (5, "5 matched: 2 erased (billing 2), 3 refused\n")
    assert "3 not delivered: pass --discard to discard and erase them too" in refused.err
    assert "ids, idempotency keys, topics, timestamps and trace ids are kept" in refused.err
    assert await status_of(connection, dead, waiting, unrouted) == ["dead", "pending", "unrouted"]

    erased = await relay("job", "erase", "--entity", "ada@example.com", "--discard", *WHY)
    assert (erased.code, erased.out) == (0, "3 matched: 3 erased (billing 2)\n")
    assert await mentions(connection) == 0
    assert await mentions(connection, "eve") == 2
    operations = await rows(connection, "SELECT actor, job_id, detail FROM outbox.operation WHERE verb = 'erase'")
    assert operations[0] == ("ben", done, {"was": "done", "why": "request 17"})
    assert [each[1] for each in operations] == [done, cancelled, dead, waiting, unrouted]
    assert "erased at" in (await relay("job", "show", str(done))).out


async def test_an_erased_job_is_never_sent_again(relay: Relay, insert: Insert, connection: Connection) -> None:
    done = await insert(**DONE)
    assert (await relay("job", "erase", str(done), *WHY)).code == 0
    assert (await relay("dead", "redrive", str(done), "--force", "--yes")).code == 5
    assert await status_of(connection, done) == ["discarded"]


async def test_the_entity_continues_behind_an_erased_job(relay: Relay, insert: Insert, connection: Connection) -> None:
    first = await insert(entity_key="order-1", key="a")
    second = await insert(entity_key="order-1", key="b", status="'blocked'")
    assert (await relay("job", "erase", "--idempotency-key", "a", "--discard", *WHY)).code == 0
    assert await status_of(connection, first, second) == ["discarded", "pending"]


async def test_an_erasure_searches_the_whole_table(database: str, insert: Insert, connection: Connection) -> None:
    for _ in range(2):
        await insert(**ADA, **DONE)
        await insert(**DONE)
        await insert(**DONE)
    runs = await insert(**ADA, **RUNNING)
    async with SmallPages(database, name="test", pool_size=1) as pool:
        selection = Selection(entity_key="ada@example.com")
        planned = await Erasure(pool, actor="test").erase(selection, discard=True, dry_run=True)
        assert (planned.changed, await mentions(connection)) == (2, 3)
        report = await Erasure(pool, actor="test").erase(selection, discard=True)
    assert (report.matched, report.changed, report.refused) == (3, 2, 1)
    assert report.reasons[0] == "1 running: an in-flight request cannot be cancelled; try again later"
    assert await rows(connection, "SELECT id FROM outbox.job WHERE entity_key IS NOT NULL") == [(runs,)]


async def test_an_erasure_needs_one_selection_and_a_reason(relay: Relay) -> None:
    for arguments, reason in (
        (("--why", "x"), "pass IDs, --entity or --idempotency-key"),
        (("7", "--entity", "a", "--why", "x"), "pass IDs, --entity or --idempotency-key"),
        (("--entity", "a"), "--why is required"),
    ):
        result = await relay("job", "erase", *arguments, "--yes")
        assert (result.code, reason in result.err) == (2, True)


async def test_a_timer_that_fires_during_the_confirmation_is_erased_as_a_job(
    connection: Connection, database: str
) -> None:
    await connection.execute("SELECT outbox.schedule('a', 'b', now(), '\"ada@example.com\"', entity_key => 'ada')")
    async with Database(database, name="test") as opened:
        erasure = Erasure(opened, actor="ben")
        pinned = await erasure.pin(Selection(entity_key="ada"))
        await connection.execute("SELECT outbox.fire_due_timers()")
        assert (await erasure.erase(pinned, discard=True, why="request 17")).changed == 1
    assert await mentions(connection) == 0


@pytest.mark.parametrize("selection", [("--entity", "ada@example.com"), ("1",)])
async def test_responses_of_a_deleted_job_are_erased(
    relay: Relay, insert: Insert, connection: Connection, selection: tuple[str, ...]
) -> None:
    await fail(connection, await insert(**ADA, **DONE), "422", response=b"ada@example.com is unknown")
    await connection.execute("DELETE FROM outbox.job")
    await relay("job", "erase", *selection, "--dry-run", *WHY)
    assert await mentions(connection) == 1
    await relay("job", "erase", *selection, *WHY)
    assert await mentions(connection) == 0


async def test_responses_of_a_deleted_job_are_erased_when_there_is_nothing_to_confirm(
    insert: Insert, connection: Connection, database: str, configured: Path
) -> None:
    await fail(connection, await insert(**ADA, **DONE), "422", response=b"ada@example.com is unknown")
    await connection.execute("DELETE FROM outbox.job")
    command = ("job", "erase", "--entity", "ada@example.com", "--why", "request 17")
    await run_and_answer("", *command, database=database, configured=configured)
    assert await mentions(connection) == 0


@pytest.fixture
async def reader_dsn(connection: Connection, database: str) -> str:
    await connection.execute("DROP ROLE IF EXISTS viewer")
    await connection.execute("CREATE ROLE viewer LOGIN IN ROLE outbox_reader")
    return database.replace("postgres@", "viewer@")


@pytest.mark.parametrize("selection", [("--entity", "ada@example.com"), ("1",), ("404",)])
async def test_an_erasure_that_changes_nothing_needs_no_write_privilege(
    relay: Relay, insert: Insert, connection: Connection, reader_dsn: str, selection: tuple[str, ...]
) -> None:
    await fail(connection, await insert(**ADA, **DEAD), "422", response=b"ada@example.com is unknown")
    result = await relay("job", "erase", *selection, *WHY, "--json", RELAY_DATABASE_DSN=reader_dsn)
    assert (result.code, result.json["changed"]) == (5, 0)


async def test_an_erasure_fails_if_the_role_cannot_clear_the_responses_of_a_deleted_job(
    relay: Relay, insert: Insert, connection: Connection, reader_dsn: str
) -> None:
    await fail(connection, await insert(**ADA, **DONE), "422", response=b"ada@example.com is unknown")
    await connection.execute("DELETE FROM outbox.job")
    assert (await relay("job", "erase", "1", *WHY, RELAY_DATABASE_DSN=reader_dsn)).code == 3
