"""`relay job retry` makes jobs that are waiting for a retry due immediately."""

from typing import Any

import pytest

from relay.database.connection.pool import Database
from relay.operator.bulk.retries import Retries
from relay.operator.jobs.selection import Selection
from tests.integration.cli.jobs import DEAD, RUNNING, Insert, record_failure
from tests.integration.cli.output import expected_report
from tests.integration.cli.running import Relay
from tests.integration.paging import SmallPages
from tests.support.queries import Connection, rows

BACKOFF = {"attempts": "3", "claims": "4", "run_at": "now() + interval '5 h'"}
DUE = "SELECT id FROM outbox.job WHERE status = 'pending' AND run_at <= now() ORDER BY run_at, id"


async def test_retry_changes_only_jobs_that_are_waiting_for_a_retry(
    relay: Relay, insert: Insert, connection: Connection
) -> None:
    waiting = [await insert(entity_key="order-1", **BACKOFF), await insert(priority="0", **BACKOFF)]
    blocked = await insert(entity_key="order-1", status="'blocked'")
    others = "SELECT j::text FROM outbox.job j WHERE NOT id = ANY (%s) ORDER BY id"
    await insert(run_at="now() + interval '5 h'")
    await insert(attempts="1", claims="1", run_at="now() - interval '1 s'")
    await insert("search", **BACKOFF)
    await insert(**DEAD, holds_lane="false")
    before = await rows(connection, others, waiting)
    result = await relay("job", "retry", "--destination", "billing", "--yes", "--by", "ada", "--why", "it is back")
    assert (result.code, result.out, result.err) == (0, "2 matched: 2 retried (billing 2)\n", "")
    assert await rows(connection, others, waiting) == before
    found = await rows(connection, "SELECT id, attempts, run_at <= now() FROM outbox.job WHERE id = ANY (%s)", waiting)
    assert sorted(found) == [(waiting[0], 3, True), (waiting[1], 3, True)]
    assert blocked
    operations = await rows(connection, "SELECT actor, verb, job_id, detail FROM outbox.operation ORDER BY job_id")
    assert operations == [("ada", "retry", job_id, {"why": "it is back"}) for job_id in waiting]


async def test_retry_by_id_explains_why_ineligible_jobs_are_rejected(
    relay: Relay, insert: Insert, connection: Connection
) -> None:
    waits, runs = await insert(**BACKOFF), await insert(**RUNNING)
    result = await relay("job", "retry", str(waits), str(runs), "99", "--yes", "--reset-attempts", "--json")
    reasons = ["there is no job 99", f"job {runs} is running, and is not waiting for a retry"]
    counts = {"matched": 2, "changed": 1, "refused": 2}
    assert (result.code, result.json) == (
        5,
        expected_report("retry", **counts, destinations={"billing": 1}, reasons=reasons),
    )
    assert await rows(connection, "SELECT attempts, claims FROM outbox.job WHERE id = %s", waits) == [(0, 4)]
    assert await rows(connection, "SELECT detail FROM outbox.operation") == [({"attempts_reset": 3},)]


@pytest.mark.parametrize(
    ("filters", "kinds"),
    [
        ({"topic": "order.*"}, "ab"),
        ({"entity_key": "order-1"}, "bc"),
        ({"destination": "search"}, "c"),
        ({"error": "refused"}, "b"),
        ({"limit": 2}, "ab"),
    ],
)
async def test_job_is_retried_only_if_every_filter_matches(
    database: str, insert: Insert, connection: Connection, filters: dict[str, Any], kinds: str
) -> None:
    jobs = {
        await insert(**BACKOFF): "a",
        await insert(entity_key="order-1", topic="order.sent", **BACKOFF): "b",
        await insert("search", "order-1", topic="invoice.sent", **BACKOFF): "c",
    }
    await record_failure(connection, 2, "connection REFUSED")
    async with Database(database, name="test", pool_size=1) as pool:
        selection = Selection(**filters)
        preview = await Retries(pool, actor="test").retry(selection, dry_run=True)
        assert (preview.changed, await rows(connection, DUE)) == (len(kinds), [])
        await Retries(pool, actor="test").retry(selection)
    assert "".join(jobs[job_id] for (job_id,) in await rows(connection, DUE)) == kinds


async def test_retry_with_small_batches_retries_each_job_once(database: str, connection: Connection) -> None:
    """A job that fails again while the command runs is not retried a second time."""
    await connection.execute(
        "INSERT INTO outbox.job (destination, priority, run_at, topic, payload, attempts, claims) "
        "SELECT (ARRAY['billing', 'search'])[d], p, now() + n / 3 * interval '1 h', 't', '{}', 1, 1 "
        "FROM generate_series(1, 2) d, generate_series(0, 3) p, generate_series(3, 9) n"
    )
    await connection.execute(
        "INSERT INTO outbox.attempt (job_id, claim, attempt, failed_at, replica, error_class, detail, duration_s)"
        " VALUES (5, 1, 1, now() + interval '1 min', 'r', 'status', '503', 1)"
    )
    async with SmallPages(database, name="test", pool_size=1) as pool:
        report = await Retries(pool, actor="test").retry(Selection())
    assert (report.matched, report.changed) == (55, 55)
    assert await rows(connection, "SELECT id FROM outbox.job WHERE run_at > now()") == [(5,)]


@pytest.mark.parametrize("by", ["id", "destination", "entity"])
async def test_job_that_is_already_due_for_an_early_retry_can_be_retried_manually(relay, insert, connection, by):
    job = await insert(entity_key="order-1", **BACKOFF)
    await connection.execute("UPDATE outbox.job SET planned_at = run_at, run_at = now() - interval '1 min'")
    selected = {"id": [str(job)], "destination": ["--destination", "billing"], "entity": ["--entity", "order-1"]}[by]

    for mode in ("--dry-run", "--yes"):
        report = (await relay("job", "retry", *selected, "--reset-attempts", mode, "--json")).json
        assert (report["matched"], report["changed"]) == (1, 1)

    assert await rows(connection, "SELECT attempts, planned_at <= now() FROM outbox.job") == [(0, True)]
