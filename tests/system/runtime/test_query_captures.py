"""Replicas keep a receiver's documents equal to a query's result, in every deployment mode and through poolers."""

from collections.abc import AsyncIterator

import pytest

from tests.support.modes import modes
from tests.support.queries import Connection, until, value
from tests.support.query_mirror import IS_SETTLED, QueryMirror
from tests.support.waiting import eventually

TITLES = {"query": "SELECT id, title FROM issue", "key": "id", "sources": {"issue": "id"}}
TABLE = "CREATE TABLE issue (id int PRIMARY KEY, title text); INSERT INTO issue SELECT generate_series(1, 3), 'new'"


@pytest.fixture(autouse=True)
async def _remove_capture(connection: Connection) -> AsyncIterator[None]:
    yield
    await connection.execute("SELECT outbox.stop_query_capture('issues')")
    await connection.execute("DROP TABLE IF EXISTS repository, issue, comment, label, issue_label")


async def sync(mode, receiver) -> None:
    for connection in mode.connections:
        await connection.execute(TABLE)
    search = {"url": receiver.url(), "topics": ["issues.*"]}
    mode.installation.configure({"search": search}, captures={"issues": TITLES})
    await mode.installation.succeed("sync")


@pytest.mark.slow
@modes("single", without=["endpoint", "several", "run"])
async def test_indexes_match_the_query_after_concurrent_writes(mode, receiver, database):
    mirror = QueryMirror(mode.installation, receiver, database, seed=1)
    assert await mirror.run(["snapshot", "nothing", "kill", "nothing", "nothing"]) == []
    assert mirror.counts["issues.updated"]


@modes("run", without=["endpoint"])
async def test_existing_and_changed_documents_are_delivered(mode, receiver, connection):
    await sync(mode, receiver)
    await mode.start()
    await receiver.wait_for(3 * len(mode.connections))
    await mode.wait_until_asleep()
    if mode.name == "run":
        assert await mode.installation.replicas[-1].ended() == 0
    await connection.execute("DELETE FROM issue WHERE id = 2")
    await mode.restart_if_run()
    await until(connection, IS_SETTLED)
    assert [each.headers["Relay-Topic"] for each in receiver.arrivals[3 * len(mode.connections) :]] == [
        "issues.deleted"
    ]


@pytest.mark.long
@modes("run", without=["single", "endpoint", "several", "sleeping"])
async def test_run_finishes_a_comparison_that_must_wait_for_its_backlog(mode, receiver, connection):
    await sync(mode, receiver)
    await connection.execute("UPDATE outbox.capture_scan SET max_backlog = 1")
    assert await (await mode.start()).ended() == 0
    assert (len(receiver.arrivals), await value(connection, IS_SETTLED)) == (3, True)


@pytest.mark.long
@modes("run", without=["single", "endpoint", "several"])
async def test_broken_capture_and_blocked_scan_keep_nothing_running(mode, receiver, connection):
    await sync(mode, receiver)
    await mode.installation.succeed("pause", "search", "--why", "a test")
    await connection.execute("UPDATE outbox.capture_scan SET max_backlog = 1")
    await connection.execute("SELECT outbox.scan_capture('issues') FROM generate_series(1, 3)")
    await connection.execute("ALTER TABLE issue RENAME title TO subject; UPDATE issue SET subject = 'renamed'")
    replica = await mode.start()
    assert "title" in (await replica.event("capture_failed"))["why"]
    if mode.name == "run":
        assert await replica.ended() == 3
        assert "the query capture issues is failing" in replica.stray.pop()
    else:
        await eventually(lambda: replica.logged("database_asleep"))
    assert await value(connection, "SELECT count(*) FROM outbox.capture_note") == 3
