"""`relay job erase` removes a person's data from jobs and stored responses."""

from pathlib import Path

import psycopg
import pytest

from relay.database import orphaned_responses
from relay.database.connection.pool import Database
from relay.database.statements import SQL
from relay.operator.bulk.erasure import Erasure
from relay.operator.jobs.selection import Selection
from relay.operator.jobs.single import Jobs
from tests.integration.cli.jobs import (
    DEAD,
    DONE,
    RUNNING,
    Insert,
    job_statuses,
    record_failure,
)
from tests.integration.cli.running import Relay, run_with_prompt
from tests.integration.growth.meter import Execution, metered, relations
from tests.integration.paging import SmallPages
from tests.support.queries import Connection, column, rows

ADA = {"entity_key": "ada@example.com", "payload": '"ada@example.com"'}
WHY = ("--yes", "--by", "ben", "--why", "request 17")
ECHO = b"ada@example.com is unknown"
OTHER_PEOPLE = """
INSERT INTO outbox.job (destination, topic, entity_key, payload)
SELECT 'billing', 'order.paid', 'customer-' || n, '1' FROM generate_series(1, 3000) n;
UPDATE outbox.job SET status = 'done', holds_lane = false, attempts = 4, claims = 4, finished_at = now();
INSERT INTO outbox.attempt (job_id, claim, attempt, replica, error_class, detail, duration_s, response)
SELECT id, n, n, 'r', 'status', '502', 0, 'Bad Gateway' FROM generate_series(1, 3) n, outbox.job
"""


async def mentions(connection: Connection, word: str = "ada@") -> int:
    """Returns how many jobs, operations and attempt responses contain `word`."""
    found = await rows(
        connection,
        "SELECT j::text FROM outbox.job j UNION ALL SELECT o::text FROM outbox.operation o "
        "UNION ALL SELECT convert_from(a.response, 'UTF8') FROM outbox.attempt a",
    )
    return sum(word in row[0] for row in found)


async def test_erase_removes_all_personal_data_of_an_entity(
    relay: Relay, insert: Insert, connection: Connection
) -> None:
    headers = {"headers": """'{"X-Customer": "ada@example.com"}'"""}
    done, cancelled = await insert(**ADA, **DONE, **headers), await insert(**ADA)
    await relay("job", "cancel", str(cancelled))
    dead, waiting, unrouted = await insert(**ADA, **DEAD), await insert(**ADA), await insert(None, **ADA, topic="x")
    await record_failure(connection, done, "503", response=ECHO)
    other = await insert(entity_key="eve", payload='"eve"', **DONE)
    await record_failure(connection, other, "503", response=b"eve")

    refused = await relay("job", "erase", "--entity", "ada@example.com", *WHY)
    assert (refused.code, refused.out) == (5, "5 matched: 2 erased (billing 2), 3 refused\n")
    assert "3 not delivered: pass --discard to discard and erase them too" in refused.err
    assert "ids, idempotency keys, topics, timestamps and trace ids are kept" in refused.err
    assert await job_statuses(connection, dead, waiting, unrouted) == ["dead", "pending", "unrouted"]

    erased = await relay("job", "erase", "--entity", "ada@example.com", "--discard", *WHY)
    assert (erased.code, erased.out) == (0, "3 matched: 3 erased (billing 2)\n")
    assert await mentions(connection) == 0
    assert await mentions(connection, "eve") == 2
    operations = await rows(connection, "SELECT actor, job_id, detail FROM outbox.operation WHERE verb = 'erase'")
    assert operations[0] == ("ben", done, {"was": "done", "why": "request 17"})
    assert [each[1] for each in operations] == [done, cancelled, dead, waiting, unrouted]
    assert "erased at" in (await relay("job", "show", str(done))).out


async def test_erased_job_cannot_be_redriven(relay: Relay, insert: Insert, connection: Connection) -> None:
    done = await insert(**DONE)
    assert (await relay("job", "erase", str(done), *WHY)).code == 0
    assert (await relay("dead", "redrive", str(done), "--force", "--yes")).code == 5
    assert await job_statuses(connection, done) == ["discarded"]


async def test_job_still_counts_as_erased_without_its_audit_log_entry(
    relay: Relay, insert: Insert, connections: Database, empty_log
) -> None:
    erased, canceled = await insert(**DONE, **ADA), await insert()
    await relay("job", "erase", str(erased), *WHY)
    await relay("job", "cancel", str(canceled), *WHY)
    await empty_log()
    loaded = await Jobs(connections, actor="ada").load_with_content([erased, canceled])
    assert [(job.status, job.is_erased) for job, _ in loaded] == [("discarded", True), ("discarded", False)]


async def test_erasing_the_first_job_of_an_entity_unblocks_its_next_job(
    relay: Relay, insert: Insert, connection: Connection
) -> None:
    first = await insert(entity_key="order-1", key="a")
    second = await insert(entity_key="order-1", key="b", status="'blocked'")
    assert (await relay("job", "erase", "--idempotency-key", "a", "--discard", *WHY)).code == 0
    assert await job_statuses(connection, first, second) == ["discarded", "pending"]


async def test_erase_scans_the_whole_table_in_batches(database: str, insert: Insert, connection: Connection) -> None:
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


async def test_erase_requires_exactly_one_selector_and_a_reason(relay: Relay) -> None:
    for arguments, reason in (
        (("--why", "x"), "pass IDs, --entity or --idempotency-key"),
        (("7", "--entity", "a", "--why", "x"), "pass IDs, --entity or --idempotency-key"),
        (("--entity", "a"), "--why is required"),
        (("7", "8", "--limit", "1", "--why", "x"), "--limit is lower than the number of IDs"),
    ):
        result = await relay("job", "erase", *arguments, "--yes")
        assert (result.code, reason in result.err) == (2, True)


async def test_timer_that_fires_during_the_confirmation_prompt_is_erased_as_a_job(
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
    await record_failure(connection, await insert(**ADA, **DONE), "422", response=ECHO)
    await connection.execute("TRUNCATE outbox.job")
    await relay("job", "erase", *selection, "--dry-run", *WHY)
    assert await mentions(connection) == 1
    await relay("job", "erase", *selection, *WHY)
    assert await mentions(connection) == 0


async def test_responses_of_a_deleted_job_are_erased_even_if_no_existing_job_matches(
    insert: Insert, connection: Connection, database: str, configured: Path
) -> None:
    await record_failure(connection, await insert(**ADA, **DONE), "422", response=ECHO)
    await connection.execute("TRUNCATE outbox.job")
    command = ("job", "erase", "--entity", "ada@example.com", "--why", "request 17")
    await run_with_prompt("", *command, database=database, configured=configured)
    assert await mentions(connection) == 0


@pytest.fixture
async def reader_dsn(connection: Connection, database: str) -> str:
    await connection.execute("DROP ROLE IF EXISTS viewer")
    await connection.execute("CREATE ROLE viewer LOGIN IN ROLE outbox_reader")
    return database.replace("postgres@", "viewer@")


@pytest.mark.parametrize("selection", [("--entity", "ada@example.com"), ("1",), ("404",)])
async def test_erase_that_changes_nothing_needs_no_write_privilege(
    relay: Relay, insert: Insert, connection: Connection, reader_dsn: str, selection: tuple[str, ...]
) -> None:
    await record_failure(connection, await insert(**ADA, **DEAD), "422", response=ECHO)
    result = await relay("job", "erase", *selection, *WHY, "--json", RELAY_DATABASE_DSN=reader_dsn)
    assert (result.code, result.json["changed"]) == (5, 0)


async def test_dry_run_of_a_resend_needs_no_write_privilege(relay: Relay, insert: Insert, reader_dsn: str) -> None:
    await insert(entity_key="order-1", **DONE)
    assert (await relay("dead", "redrive", "1", "--dry-run", RELAY_DATABASE_DSN=reader_dsn)).code == 0


async def test_erase_fails_if_the_role_cannot_clear_the_responses_of_a_deleted_job(
    relay: Relay, insert: Insert, connection: Connection, reader_dsn: str
) -> None:
    await record_failure(connection, await insert(**ADA, **DONE), "422", response=ECHO)
    await connection.execute("TRUNCATE outbox.job")
    assert (await relay("job", "erase", "1", *WHY, RELAY_DATABASE_DSN=reader_dsn)).code == 3


async def test_only_the_first_erasure_scans_the_attempts_of_unrelated_jobs(
    connection: Connection, database: str
) -> None:
    for statement in (OTHER_PEOPLE, "VACUUM ANALYZE outbox.job, outbox.attempt"):
        await connection.execute(statement.encode())
    with psycopg.connect(database) as catalog:
        oids = relations(catalog)

    async def buffers_to_erase(entity_key: str) -> int:
        executions = list[Execution]()
        async with Database(database, name="test") as pool:
            with metered(SQL.keys() - {"settings"}, oids, executions.append):
                report = await Erasure(pool, actor="ben").erase(Selection(entity_key=entity_key))
        assert report.changed == 1
        return sum(each.buffers for each in executions)

    assert await buffers_to_erase("customer-1") > 5_000
    await connection.execute("DELETE FROM outbox.job WHERE id BETWEEN 1000 AND 1500")
    assert await buffers_to_erase("customer-2") < 300


@pytest.mark.parametrize(
    "deletion",
    [
        "DELETE FROM outbox.job",
        "TRUNCATE outbox.job",
        (
            "ALTER TABLE outbox.job DISABLE TRIGGER ALL; DELETE FROM outbox.job; "
            "ALTER TABLE outbox.job ENABLE TRIGGER ALL, ENABLE REPLICA TRIGGER job_route_loaded, "
            "ENABLE REPLICA TRIGGER job_follow_id, ENABLE ALWAYS TRIGGER job_clear_error_responses"
        ),
    ],
    ids=["delete", "truncate", "triggers disabled"],
)
async def test_later_erasure_clears_responses_of_jobs_deleted_after_the_first_scan(
    insert: Insert, connection: Connection, database: str, deletion: str
) -> None:
    await record_failure(connection, await insert(**ADA, **DONE), "422", response=ECHO)
    async with Database(database, name="test") as pool:
        await Erasure(pool, actor="ben").erase(Selection(entity_key="eve"))
        await connection.execute(deletion.encode())
        await Erasure(pool, actor="ben").erase(Selection(entity_key="ada@example.com"))
    assert await mentions(connection) == 0


async def test_every_erasure_rescans_attempts_while_the_cleanup_trigger_is_disabled(
    relay: Relay, insert: Insert, connection: Connection, database: str
) -> None:
    await record_failure(connection, await insert(**ADA, **DONE), "422", response=ECHO)
    await connection.execute("ALTER TABLE outbox.job DISABLE TRIGGER job_clear_error_responses")
    try:
        assert "ENABLE ALWAYS TRIGGER job_clear_error_responses" in (await relay("check")).out
        async with Database(database, name="test") as pool:
            await Erasure(pool, actor="ben").erase(Selection(entity_key="eve"))
            await connection.execute("DELETE FROM outbox.job")
            await Erasure(pool, actor="ben").erase(Selection(entity_key="ada@example.com"))
    finally:
        await connection.execute("ALTER TABLE outbox.job ENABLE ALWAYS TRIGGER job_clear_error_responses")
    assert await mentions(connection) == 0


async def test_orphaned_response_scan_resumes_where_it_stopped(
    connection: Connection, database: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(orphaned_responses, "SCAN_BATCH_SIZE", 2)
    for job_id in range(100, 105):
        await record_failure(connection, job_id, "422", response=ECHO)
    async with Database(database, name="test") as pool:
        for finished, remaining in ((False, 3), (False, 1), (True, 0)):
            cleanup = await orphaned_responses.clear_all(pool, max_batches=1)
            assert (cleanup.finished, await mentions(connection)) == (finished, remaining)


@pytest.mark.parametrize(
    ("deletion", "selection"),
    [
        ("DELETE FROM outbox.job", ("--entity", "ada@example.com")),
        ("TRUNCATE outbox.job", ("--entity", "ada@example.com")),
        ("DELETE FROM outbox.job", ("1",)),
    ],
)
async def test_erase_reports_a_locked_response_of_a_deleted_job(
    relay: Relay, insert: Insert, connection: Connection, database: str, deletion: str, selection: tuple[str, ...]
) -> None:
    await record_failure(connection, await insert(**ADA, **DONE), "422", response=ECHO)
    async with await psycopg.AsyncConnection.connect(database) as blocker:
        await blocker.execute("SELECT FROM outbox.attempt FOR SHARE")
        await connection.execute(deletion.encode())
        result = await relay("job", "erase", *selection, *WHY, "--json")
    assert (result.code, result.json["left"]) == (5, 1)
    assert "the error responses of 1 deleted job were not cleared" in result.err
    assert (await relay("job", "erase", *selection, *WHY, "--json")).json["left"] == 0
    assert await mentions(connection) == 0


async def test_erase_reports_a_locked_response_even_if_no_existing_job_matches(
    connection: Connection, database: str, configured: Path
) -> None:
    await record_failure(connection, 100, "422", response=ECHO)
    command = ("job", "erase", "--entity", "ada@example.com", "--why", "request 17")
    async with await psycopg.AsyncConnection.connect(database) as blocker:
        await blocker.execute("SELECT FROM outbox.attempt FOR SHARE")
        code, _, err = await run_with_prompt("", *command, database=database, configured=configured)
    assert (code, "1 deleted job were not cleared" in err) == (5, True)


@pytest.mark.parametrize("table", ["job", "attempt", "response"])
async def test_erase_skips_and_reports_a_job_with_a_locked_row(
    relay: Relay, insert: Insert, connection: Connection, database: str, table: str
) -> None:
    await record_failure(connection, await insert(**ADA, **DONE), "422", response=ECHO)
    await connection.execute("INSERT INTO outbox.response VALUES (1, now(), 'ada@example.com')")
    async with await psycopg.AsyncConnection.connect(database) as blocker:
        await blocker.execute(f"SELECT FROM outbox.{table} FOR SHARE".encode())
        result = await relay("job", "erase", "--entity", "ada@example.com", *WHY)
    assert (result.code, "1 job skipped: locked" in result.err) == (5, True)


async def test_erase_reports_that_it_stopped_at_the_limit(relay: Relay, insert: Insert) -> None:
    for _ in range(3):
        await insert(**ADA, **DONE)
    for stopped in (True, False):
        result = await relay("job", "erase", "--entity", "ada@example.com", "--limit", "2", *WHY)
        assert ("stopped at --limit" in result.err, result.code) == (stopped, 5 if stopped else 0)


async def test_repeated_erase_with_a_limit_gets_past_rejected_and_erased_jobs(
    relay: Relay, insert: Insert, connection: Connection
) -> None:
    await insert("billing", key="event-1")
    erasable = [await insert(destination, key="event-1", **DONE) for destination in ("billing", "search")]
    for _ in erasable:
        await relay("job", "erase", "--idempotency-key", "event-1", "--limit", "1", *WHY)
    assert await column(connection, "SELECT job_id FROM outbox.operation WHERE verb = 'erase' ORDER BY id") == erasable
