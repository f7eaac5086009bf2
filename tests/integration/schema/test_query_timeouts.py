"""A query capture whose query is too slow for some documents, or is canceled."""

import threading

import psycopg
import pytest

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
