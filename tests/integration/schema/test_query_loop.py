"""The replica's loop for query captures, and the work that a sleeping database's visit finds for it."""

import asyncio
import contextlib
import logging
import math
import random
from collections.abc import AsyncIterator
from types import SimpleNamespace

import pytest
from psycopg.conninfo import make_conninfo
from psycopg.rows import dict_row
from psycopg.types.json import Jsonb

from relay.captures.refreshing import CaptureLoop
from relay.config.sections import DatabaseSection
from relay.database.connection.pool import Database
from relay.database.statements import CONSTANT_PARAMETERS, SQL
from relay.engine.loops import Loop
from relay.tasks import background_task, cancel
from tests.support.schema.captured import fetch_value
from tests.support.schema.tracker import Tracker, definition, source
from tests.support.waiting import eventually

VISIT = CONSTANT_PARAMETERS | {
    **dict.fromkeys(("endpoints", "sifts", "until_idle"), False),
    **{name: [] for name in ("destinations", "held", "held_retries", "skipping")},
    "name": "r",
    "maintenance_every_s": 60.0,
    "max_capture_retry_s": 150.0,
}
# Reading a label whose name is a number takes that many seconds.
SLOW_LABELS = {
    "query": "SELECT id, pg_sleep(substring(name FROM '^[0-9]+$')::int)::text AS slept FROM label",
    "sources": [source("label", "id")],
    "key_origin": None,
}
IS_SLEEPING = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep' AND datname = current_database()"


@contextlib.asynccontextmanager
async def running(tracker: Tracker, **settings: float) -> AsyncIterator[SimpleNamespace]:
    section = DatabaseSection(**settings)
    dsn = make_conninfo(tracker.shop.dsn, user="capture_replica")
    state = SimpleNamespace(wakes=[])
    async with Database(lambda: dsn, name="test", pool_size=section.pool_size, prefer_single=True) as state.database:
        state.captures = CaptureLoop(
            state.database,
            section,
            has_captures=lambda: True,
            wake=lambda: state.loop.wake(),  # noqa: PLW0108 - the loop does not exist yet
            on_jobs=lambda: state.wakes.append(True),
        )
        state.loop = Loop("captures", state.captures.step, random.Random(1))
        async with background_task(state.loop.run(), "captures"):
            yield state
        await cancel(state.captures.stop())


def count_jobs(tracker: Tracker, topic: str) -> int:
    return fetch_value(tracker.admin, "SELECT count(*) FROM outbox.job WHERE topic = %s", topic)


def due_in_s(tracker: Tracker) -> float | None:
    with tracker.replica.cursor(row_factory=dict_row) as cursor:
        return cursor.execute(SQL["visit_work"], VISIT).fetchall()[0]["due_in_s"]


def add_slow_capture(tracker: Tracker) -> None:
    tracker.owner.execute("SELECT outbox.capture_query('labels', %s)", [Jsonb(definition(**SLOW_LABELS))])
    tracker.admin.execute("DELETE FROM outbox.capture_scan WHERE capture = 'labels'")
    tracker.writer.execute("INSERT INTO label VALUES (2, '3600')")


async def test_loop_runs_no_statement_without_a_query_capture():
    never_opened = Database(lambda: "", name="test")
    loop = CaptureLoop(never_opened, DatabaseSection(), has_captures=bool, wake=print, on_jobs=print)
    assert await loop.step() == math.inf


async def test_loop_runs_scans_and_changes_and_wakes_the_claim_loop(tracker):
    tracker.apply()
    async with running(tracker) as replica:
        await eventually(lambda: count_jobs(tracker, "issues.created") == 2)
        tracker.writer.execute("UPDATE label SET name = 'feature'")
        await eventually(lambda: len(replica.wakes) == 2)
    assert tracker.shop.lanes()[2:] == [("issues.updated", "issues:2")]


async def test_slow_query_delays_no_other_capture_and_a_shutdown_keeps_its_change(tracker):
    tracker.start()
    add_slow_capture(tracker)
    async with running(tracker, statement_timeout_s=3_600):
        await eventually(lambda: fetch_value(tracker.admin, IS_SLEEPING))
        tracker.writer.execute("UPDATE issue SET title = 'new' WHERE id = 1")
        await eventually(lambda: count_jobs(tracker, "issues.updated"))
    await eventually(lambda: not fetch_value(tracker.admin, IS_SLEEPING))
    assert (tracker.count_notes(), tracker.problems()) == (1, {})


async def test_slow_query_leaves_a_connection_of_the_smallest_pool_to_deliveries(tracker):
    tracker.start(**SLOW_LABELS)
    add_slow_capture(tracker)
    async with running(tracker, statement_timeout_s=3_600, pool_size=2) as replica:
        await eventually(lambda: fetch_value(tracker.admin, IS_SLEEPING))
        for _ in range(2):
            polled_s = replica.loop.last_success_s
            await eventually(lambda polled_s=polled_s: replica.loop.last_success_s > polled_s)
        assert await asyncio.gather(replica.database.fetch("now", {}), replica.database.fetch("now", {}))
        assert fetch_value(tracker.admin, IS_SLEEPING) == 1


async def test_timeout_is_the_captures_error_and_not_a_database_outage(tracker, caplog):
    add_slow_capture(tracker)
    with caplog.at_level(logging.WARNING):
        async with running(tracker, statement_timeout_s=0.3) as replica:
            await eventually(lambda: caplog.records)
    assert {record.getMessage() for record in caplog.records} == {"capture_failed"}
    assert replica.loop.database_error is None


async def test_loop_catches_up_when_a_broken_query_works_again(tracker):
    tracker.start()
    tracker.owner.execute("ALTER TABLE issue RENAME title TO subject; UPDATE issue SET subject = 'new'")
    async with running(tracker):
        await eventually(lambda: tracker.status()["error"])
        tracker.owner.execute("ALTER TABLE issue RENAME subject TO title")
        await eventually(lambda: count_jobs(tracker, "issues.updated") == 2)


async def test_visit_and_loop_find_a_migration_without_any_write(tracker):
    tracker.start()
    tracker.owner.execute("ALTER TABLE issue ALTER title TYPE text USING upper(title)")
    assert due_in_s(tracker) == 0
    async with running(tracker):
        await eventually(lambda: count_jobs(tracker, "issues.updated") == 2)


def test_visit_finds_work_only_while_a_scan_or_change_waits(tracker):
    tracker.apply()
    assert due_in_s(tracker) == 0
    tracker.sent()
    assert due_in_s(tracker) is None
    tracker.writer.execute("UPDATE issue SET views = 1")
    assert due_in_s(tracker) == 0


def test_scan_that_waits_for_a_subscriber_is_no_work(tracker):
    tracker.admin.execute("DELETE FROM outbox.destination")
    tracker.apply()
    assert due_in_s(tracker) is None


@pytest.mark.parametrize(("failing_for", "expected_s"), [("4 min", 60), ("1 day", 150)])
def test_visit_backs_off_from_a_broken_capture(tracker, failing_for, expected_s):
    tracker.start()
    tracker.owner.execute("ALTER TABLE issue RENAME title TO subject; UPDATE issue SET subject = 'new'")
    assert (tracker.refresh(), tracker.scan()) == ("failed", "failed")
    tracker.admin.execute("UPDATE outbox.query_capture SET error_since = failed_at - %s::interval", [failing_for])
    tracker.admin.execute("UPDATE outbox.capture_scan SET error_since = failed_at - %s::interval", [failing_for])
    assert expected_s / 2 < due_in_s(tracker) <= expected_s


async def test_retry_of_a_document_is_work_only_once_it_is_due(tracker):
    tracker.start()
    tracker.admin.execute("""
        UPDATE outbox.capture_document SET digest = '', problem = 'the query times out', timeouts = 1;
        UPDATE outbox.query_capture SET retry_at = now() + interval '1 h'""")
    assert due_in_s(tracker) is None
    tracker.admin.execute("UPDATE outbox.query_capture SET retry_at = now()")
    assert due_in_s(tracker) == 0
    async with running(tracker):
        await eventually(lambda: count_jobs(tracker, "issues.updated") == 2)
    assert (tracker.problems(), due_in_s(tracker)) == ({}, None)
