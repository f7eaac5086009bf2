"""A query capture whose query is slow for some documents, or is canceled."""

import threading

import psycopg
import pytest

from tests.support.schema.captured import fetch_value
from tests.support.schema.tracker import Tracker, source

SLOW = {"query": "SELECT id, title, pg_sleep(views)::text FROM issue", "sources": [source("issue", "id")]}

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("work", ["refresh", "scan"])
def test_document_that_times_out_is_reported_and_stops_no_other(tracker: Tracker, work: str):
    tracker.start(**SLOW)
    tracker.writer.execute("UPDATE issue SET title = 'new', views = CASE id WHEN 1 THEN 60 ELSE 0 END")
    if work == "scan":
        tracker.admin.execute("DELETE FROM outbox.capture_note")
        tracker.start_scan("compare")
    tracker.replica.execute("SET statement_timeout = 500")
    outcomes = list(iter(tracker.scan if work == "scan" else tracker.refresh, "idle"))
    assert outcomes[0] == "failed"
    assert (tracker.sent(), tracker.problems()) == (["updated 2", "updated 3"], {"1": "the query times out"})


def test_one_timeout_loses_no_change(tracker: Tracker):
    tracker.start(**SLOW)
    tracker.writer.execute("UPDATE issue SET views = 60 WHERE id = 1")
    tracker.replica.execute("SET statement_timeout = 200")
    assert (tracker.refresh(), tracker.count_notes(), tracker.problems()) == ("failed", 1, {})


def test_cancel_is_not_a_timeout(tracker: Tracker):
    tracker.start(**SLOW)
    tracker.writer.execute("UPDATE issue SET views = 60 WHERE id = 1")
    tracker.admin.execute("UPDATE outbox.query_capture SET batch_size = 1")
    tracker.replica.execute("SET statement_timeout = '1 min'")

    def cancel() -> None:
        sleeping = "SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE wait_event = 'PgSleep' AND pid = %s"
        while not tracker.admin.execute(sleeping, [pid]).fetchall():
            pass

    pid = tracker.replica.info.backend_pid
    threading.Thread(target=cancel, daemon=True).start()
    with pytest.raises(psycopg.errors.QueryCanceled):
        tracker.refresh()
    assert (tracker.count_notes(), tracker.problems(), tracker.status()["error"]) == (1, {}, None)


def time_out(tracker: Tracker, change: str = "title = 'new'", **options: object) -> None:
    """Changes issue 1 while reading it is slow. A sequence controls the delay, because it changes without a note."""
    tracker.owner.execute("""
        CREATE SEQUENCE delay MINVALUE 0;
        CREATE FUNCTION wait(id bigint) RETURNS text STABLE LANGUAGE sql
        AS 'SELECT pg_sleep(last_value * (id = 1)::int)::text FROM delay'""")
    tracker.start(query="SELECT id, title, wait(id) FROM issue", **options)
    tracker.owner.execute(f"SELECT setval('delay', 60); UPDATE issue SET {change} WHERE id = 1".encode())  # noqa: S608
    tracker.admin.execute("UPDATE outbox.query_capture SET batch_size = 1")
    tracker.replica.execute("SET statement_timeout = 500")
    assert (tracker.refresh(), tracker.problems()) == ("done", {"1": "the query times out"})


def skip_to_retry(tracker: Tracker) -> float:
    """Makes the next retry due, and returns the seconds that were left."""
    assert fetch_value(tracker.replica, "SELECT count(*) FROM outbox.capture_work()") == 0
    left_s = fetch_value(tracker.admin, "SELECT date_part('epoch', retry_at - now()) FROM outbox.query_capture")
    tracker.admin.execute("UPDATE outbox.query_capture SET retry_at = now()")
    assert fetch_value(tracker.replica, "SELECT count(*) FROM outbox.capture_work()") == 1
    return left_s


def test_document_that_timed_out_is_retried_with_backoff_until_it_is_sent(tracker: Tracker):
    time_out(tracker)
    assert skip_to_retry(tracker) <= 30
    tracker.writer.execute("UPDATE issue SET title = 'new' WHERE id = 2")
    assert tracker.sent() == ["updated 2"]
    assert 30 < skip_to_retry(tracker) <= 60
    tracker.owner.execute("SELECT setval('delay', 0)")
    assert (tracker.sent(), tracker.problems()) == (["updated 1"], {})
    assert fetch_value(tracker.admin, "SELECT retry_at FROM outbox.query_capture") is None


def test_document_that_timed_out_in_a_snapshot_is_sent_although_it_is_unchanged(tracker: Tracker):
    time_out(tracker, "views = 1")
    tracker.start_scan("snapshot")
    tracker.admin.execute("UPDATE outbox.capture_scan SET batch_size = 1")
    assert tracker.sent() == ["created 2", "created 3"]
    tracker.owner.execute("SELECT setval('delay', 0)")
    skip_to_retry(tracker)
    assert tracker.sent() == ["updated 1"]


def test_document_that_times_out_leaves_its_old_tenant(tracker: Tracker):
    time_out(tracker, tenant="title")
    assert [event[:3] for event in tracker.shop.events()] == [("issues.deleted", "issues:1", "first")]


@pytest.mark.parametrize(
    "declared",
    [{}, {"sources": [source("issue", "id")], "ignored": [["app", "repository"]]}],
    ids=["source", "ignored"],
)
def test_table_that_a_function_reads_does_not_look_empty_after_a_concurrent_rewrite(tracker: Tracker, declared: dict):
    tracker.owner.execute("""
        CREATE FUNCTION is_public(repo bigint, delay int) RETURNS boolean STABLE LANGUAGE plpgsql AS $$
        BEGIN
            PERFORM pg_sleep(delay / 2.0);
            RETURN EXISTS (SELECT FROM repository WHERE id = repo AND NOT is_private);
        END $$""")
    tracker.start(query="SELECT id, views FROM issue WHERE is_public(repo_id, views)", **declared)
    tracker.writer.execute("UPDATE issue SET views = 1 WHERE id = 1")
    refresh = threading.Thread(target=tracker.refresh)
    sleeping = "SELECT FROM pg_stat_activity WHERE wait_event = 'PgSleep' AND pid = %s"
    pid = tracker.replica.info.backend_pid
    refresh.start()
    while refresh.is_alive() and not tracker.admin.execute(sleeping, [pid]).fetchall():
        pass
    tracker.owner.execute("ALTER TABLE repository ALTER id TYPE int")
    refresh.join()
    assert tracker.sent() == ["updated 1"]
