"""Comparisons and snapshots of a query capture, including the first scan of a capture with a tenant."""

import psycopg
import pytest

from tests.support.schema.captured import fetch_value
from tests.support.schema.tracker import Tracker, definition, source

CHANGED_QUERY = "SELECT id, 'relay' AS repository FROM issue WHERE id < 3"


def write_unnoticed(tracker: Tracker, statement: str) -> None:
    tracker.admin.execute(f"SET LOCAL session_replication_role = replica; {statement}".encode())


def scan_one_key(tracker: Tracker) -> None:
    tracker.admin.execute("UPDATE outbox.capture_scan SET batch_size = 1")
    assert tracker.scan() == "done"


def work(tracker: Tracker) -> list[str]:
    rows = tracker.replica.execute("SELECT is_scan FROM outbox.capture_work()")
    return ["scan" if is_scan else "notes" for (is_scan,) in rows]


@pytest.mark.parametrize("key_origin", [["app", "issue", "id"], None], ids=["from_table", "from_query"])
def test_comparison_sends_what_is_new_changed_or_gone_at_low_priority(tracker: Tracker, key_origin: list[str] | None):
    tracker.owner.execute("INSERT INTO issue SELECT n, 1 FROM generate_series(10, 619) n")
    tracker.apply(key_origin=key_origin)
    assert len(set(tracker.sent())) == 612
    write_unnoticed(tracker, "UPDATE issue SET id = 700 WHERE id = 99; UPDATE label SET name = 'defect'")
    tracker.start_scan("compare")
    tracker.drain()
    assert fetch_value(tracker.admin, "SELECT array_agg(DISTINCT priority) FROM outbox.job") == [3]
    assert tracker.sent() == ["updated 2", "deleted 99", "created 700"]
    [scan] = tracker.status()["scans"]
    assert (scan["sent"], scan["examined"] > 612, scan["finished_at"] is not None) == (3, True, True)


def test_applying_an_unchanged_capture_starts_no_comparison(tracker: Tracker):
    tracker.start()
    tracker.apply(removed_columns=["views"])
    assert work(tracker) == []


def test_changed_query_restarts_a_running_comparison(tracker: Tracker):
    tracker.start()
    tracker.start_scan("compare")
    scan_one_key(tracker)
    tracker.apply(query=CHANGED_QUERY)
    assert tracker.sent() == ["updated 1", "updated 2"]


def test_truncate_during_a_comparison_is_followed_by_another(tracker: Tracker):
    tracker.start()
    tracker.start_scan("compare")
    scan_one_key(tracker)
    tracker.owner.execute("TRUNCATE repository")
    assert tracker.sent() == ["deleted 2", "deleted 1"]


def test_listing_starts_over_if_the_order_of_the_keys_changes(tracker: Tracker):
    tracker.owner.execute("UPDATE issue SET id = 10 WHERE id = 1")
    tracker.apply(query="SELECT id::int FROM issue", key_origin=["app", "issue", "id"])
    for _ in range(2):
        scan_one_key(tracker)
    tracker.owner.execute("ALTER TABLE issue ALTER id TYPE text")
    assert sorted(tracker.sent()) == ["created 10", "created 2", "created 3"]


def test_row_that_fails_the_where_clause_does_not_stop_a_comparison(tracker: Tracker):
    tracker.apply(query="SELECT id FROM issue WHERE 1 / (length(title) - 5) >= 0")
    assert (tracker.sent(), list(tracker.problems())) == (["created 2", "created 3"], ["1"])


def test_comparison_reports_a_null_key(tracker: Tracker):
    tracker.start(query="SELECT nullif(id, 2) AS id FROM issue", key_origin=None)
    assert tracker.problems() == {None: "the key is null"}


def test_failing_scan_keeps_its_position_and_its_own_error(tracker: Tracker):
    tracker.apply()
    tracker.owner.execute("ALTER TABLE issue RENAME TO ticket")
    assert [tracker.scan(), tracker.scan(), tracker.refresh()] == ["done", "failed", "idle"]
    assert "does not exist" in tracker.status()["error"]
    tracker.owner.execute("ALTER TABLE ticket RENAME TO issue")
    assert (tracker.sent(), tracker.status()["error"]) == (["created 1", "created 2"], None)


def test_scan_waits_for_a_subscriber_and_for_its_backlog_while_live_changes_pass(tracker: Tracker):
    tracker.admin.execute("UPDATE outbox.destination SET topics = '{}'")
    tracker.apply()
    assert (tracker.scan(), work(tracker), tracker.status()["scans"][0]["waits_for"]) == ("blocked", [], "")
    tracker.admin.execute("UPDATE outbox.destination SET topics = '{issues.*}'")
    tracker.replica.execute("SELECT outbox.start_capture_scan('issues', 'compare', max_backlog => 1)")
    assert work(tracker) == ["scan"]
    tracker.drain()
    assert (work(tracker), tracker.status()["scans"][0]["waits_for"]) == ([], "search")
    tracker.writer.execute("INSERT INTO issue VALUES (4, 1)")
    assert work(tracker) == ["notes"]
    assert [tracker.sent(), tracker.sent()] == [["created 1", "created 4"], ["created 2"]]


@pytest.mark.parametrize(("kind", "expected"), [("compare", 2), ("snapshot", 1)])
def test_backlog_of_one_subscriber_stops_a_snapshot_but_no_comparison(tracker: Tracker, kind: str, expected: int):
    tracker.start()
    tracker.admin.execute("INSERT INTO outbox.destination (name, topics) VALUES ('slow', '{issues.*}')")
    write_unnoticed(tracker, "DELETE FROM issue")
    tracker.replica.execute("SELECT outbox.start_capture_scan('issues', %s, max_backlog => 1)", [kind])
    received = 0
    while tracker.scan() == "done":
        received += tracker.admin.execute("DELETE FROM outbox.job WHERE destination = 'search'").rowcount
    assert received == expected


def test_snapshot_sends_every_document_and_refreshes_them_for_the_other_subscribers(tracker: Tracker):
    tracker.start()
    tracker.admin.execute("INSERT INTO outbox.destination (name, topics) VALUES ('new', '{issues.*}')")
    write_unnoticed(
        tracker, "UPDATE issue SET title = 'changed' WHERE id = 2; INSERT INTO issue VALUES (4, 1, 'added')"
    )
    assert [tracker.start_scan("snapshot", "new"), tracker.start_scan("snapshot", "new")] == [True, False]
    tracker.drain()
    received: dict[str | None, list[tuple[str, str]]] = {}
    for event in tracker.shop.events():
        received.setdefault(event.destination, []).append((event.topic.removeprefix("issues."), event.payload["title"]))
    assert received == {
        "new": [("created", "first"), ("updated", "changed"), ("created", "changed"), ("created", "added")],
        "search": [("updated", "changed"), ("created", "added")],
    }
    tracker.writer.execute("UPDATE issue SET title = 'second' WHERE id = 2")
    assert tracker.sent() == ["updated 2", "updated 2"]


def test_canceled_snapshot_sends_no_more(tracker: Tracker):
    tracker.start()
    tracker.start_scan("snapshot")
    scan_one_key(tracker)
    assert fetch_value(tracker.replica, "SELECT outbox.cancel_capture_snapshot('issues')")
    assert tracker.sent() == ["created 1"]


def test_new_capture_with_a_tenant_only_records_digests(tracker: Tracker):
    tracker.apply(tenant="repository")
    assert tracker.sent() == []
    tracker.writer.execute("UPDATE issue SET views = 1; DELETE FROM issue WHERE id = 2")
    assert tracker.sent() == ["deleted 2"]


def test_first_scan_does_not_swallow_a_change_whose_note_is_waiting(tracker: Tracker):
    tracker.apply(tenant="repository")
    tracker.writer.execute("UPDATE issue SET title = 'new' WHERE id = 1")
    while tracker.scan() == "done":
        pass
    assert [each["title"] for each in tracker.payloads()] == ["new"]


def test_first_scan_does_not_swallow_the_delete_of_a_document_that_was_sent(tracker: Tracker):
    tracker.apply(tenant="repository")
    tracker.writer.execute("INSERT INTO issue VALUES (4, 1)")
    tracker.refresh()
    tracker.writer.execute("DELETE FROM issue WHERE id = 4")
    while tracker.scan() == "done":
        pass
    assert tracker.sent() == ["created 4", "deleted 4"]


def test_snapshot_waits_for_the_first_scan_so_that_customers_get_nothing(tracker: Tracker):
    tracker.admin.execute("INSERT INTO outbox.destination (name, topics) VALUES ('new', '{issues.*}')")
    tracker.apply(tenant="repository")
    tracker.start_scan("snapshot", "new")
    tracker.drain()
    assert [event.destination for event in tracker.shop.events()] == ["new", "new"]


def test_changed_query_with_a_tenant_waits_for_the_operator(tracker: Tracker):
    tracker.start(tenant="repository")
    tracker.start_scan("snapshot")
    tracker.apply(tenant="repository", query=CHANGED_QUERY)
    assert (tracker.sent(), tracker.status()["is_held"], work(tracker)) == ([], True, [])
    tracker.replica.execute("SELECT outbox.cancel_capture_snapshot('issues')")
    for kind in "compare", "snapshot":
        with pytest.raises(psycopg.errors.ObjectNotInPrerequisiteState):
            tracker.start_scan(kind)
    tracker.start_scan("compare", to_all=True)
    assert tracker.sent() == ["updated 1", "updated 2"]


@pytest.mark.parametrize("is_noticed_first", [False, True])
def test_truncate_removes_documents_while_a_changed_query_waits(tracker: Tracker, *, is_noticed_first: bool):
    query = "SELECT id, title FROM issue i WHERE id = 1 OR EXISTS (SELECT FROM issue_label WHERE issue_id = i.id)"
    tracker.start(tenant="title", query=query)
    tracker.owner.execute("TRUNCATE issue_label")
    if is_noticed_first:
        tracker.refresh()
    tracker.apply(tenant="title", query=query.replace("title", "title, views") + " OR id = 3")
    assert (tracker.sent(), work(tracker)) == (["deleted 2"], [])
    tracker.start_scan("compare", to_all=True)
    assert tracker.sent() == ["updated 1", "created 3"]


def test_lost_triggers_do_not_hold_back_deletes_if_the_query_changes_too(tracker: Tracker):
    tracker.start(tenant="repository")
    tracker.owner.execute("ALTER TABLE issue DISABLE TRIGGER USER; DELETE FROM issue WHERE id = 2")
    tracker.apply(tenant="repository", query=CHANGED_QUERY)
    assert tracker.sent() == ["deleted 2"]


def test_corrected_query_with_a_tenant_catches_up_after_a_rename_without_an_operator(tracker: Tracker):
    tracker.start(tenant="repository")
    tracker.owner.execute("""
        ALTER TABLE issue RENAME title TO subject;
        UPDATE issue SET subject = 'new' WHERE id = 1;
        DELETE FROM issue WHERE id = 2""")
    assert tracker.refresh() == "failed"
    tracker.apply(tenant="repository", query=definition()["query"].replace("i.title", "i.subject AS title"))
    assert tracker.sent() == ["updated 1", "deleted 2"]


def test_changed_links_with_a_tenant_need_no_operator(tracker: Tracker):
    tracker.start(tenant="repository", sources=[source("issue", "id")])
    tracker.writer.execute("UPDATE label SET name = 'defect'")
    tracker.apply(tenant="repository", sources=definition()["sources"])
    assert tracker.sent() == ["updated 2"]
