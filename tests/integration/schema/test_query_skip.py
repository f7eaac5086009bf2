"""`outbox.skip_capture` on the sources of a query capture, as when a tenant moves between databases."""

import pytest

from tests.support.schema.tracker import Tracker, source

SKIP = "SELECT outbox.skip_capture(t) FROM unnest('{repository,issue,comment,label,issue_label}'::regclass[]) t;"
ARRIVAL = ["INSERT INTO issue VALUES (4, 3, 'moved')", "INSERT INTO repository VALUES (3, 'acme')"]


def skip(tracker: Tracker, statements: str) -> None:
    tracker.owner.execute((SKIP + statements).encode())


def compared(tracker: Tracker) -> list[str]:
    tracker.start_scan("compare")
    return tracker.sent()


@pytest.mark.parametrize("tenant", [None, "repository"])
def test_rows_deleted_table_by_table_send_nothing_even_in_a_later_comparison(tracker: Tracker, tenant: str | None):
    tracker.start(tenant=tenant)
    for statement in ("DELETE FROM issue_label", "DELETE FROM repository", "DELETE FROM issue"):
        skip(tracker, statement)
        assert tracker.sent() == []
    assert compared(tracker) == []


def test_comparison_that_overtakes_a_skipped_delete_does_not_send_it(tracker: Tracker):
    tracker.start()
    skip(tracker, "DELETE FROM issue WHERE id = 1")
    tracker.start_scan("compare")
    assert (tracker.scan(), tracker.sent()) == ("done", [])


def test_ordinary_change_to_a_document_does_not_send_its_skipped_delete(tracker: Tracker):
    tracker.start()
    tracker.owner.execute("SELECT outbox.skip_capture('issue'); DELETE FROM issue; DELETE FROM issue_label")
    assert tracker.sent() == []


def test_skipped_changes_hide_no_ordinary_change(tracker: Tracker):
    tracker.start()
    tracker.writer.execute("DELETE FROM issue WHERE id = 2; INSERT INTO issue VALUES (4, 1, 'new')")
    skip(tracker, "DELETE FROM issue_label; UPDATE issue SET title = 'x'; INSERT INTO comment (issue_id) VALUES (4)")
    assert tracker.sent() == ["deleted 2", "created 4"]


@pytest.mark.parametrize("statements", [ARRIVAL, ARRIVAL[::-1]])
def test_skipped_insert_sends_nothing_but_its_tenant_gets_a_later_delete(tracker: Tracker, statements: list[str]):
    tracker.start(tenant="repository")
    for statement in statements:
        skip(tracker, statement)
        assert tracker.sent() == []
    tracker.writer.execute("DELETE FROM issue WHERE id = 4")
    tracker.drain()
    assert [(job.topic, job.tenant) for job in tracker.shop.events()] == [("issues.deleted", "acme")]


def test_document_that_returns_after_a_skipped_delete_can_be_deleted(tracker: Tracker):
    tracker.start()
    skip(tracker, "DELETE FROM issue WHERE id = 1; INSERT INTO issue VALUES (1, 1, 'first')")
    assert tracker.sent() == []
    tracker.writer.execute("DELETE FROM issue WHERE id = 1")
    assert tracker.sent() == ["deleted 1"]


@pytest.mark.parametrize("batch_size", [1, 2, 4, 500])
@pytest.mark.parametrize("removal", ["DELETE FROM issue WHERE id = 1", "UPDATE issue SET repo_id = 2 WHERE id = 1"])
def test_unhandled_reload_does_not_hide_an_ordinary_removal(tracker: Tracker, removal: str, batch_size: int):
    tracker.start()
    tracker.admin.execute("UPDATE outbox.query_capture SET batch_size = %s", [batch_size])
    tracker.writer.execute("UPDATE label SET id = id; UPDATE label SET id = id")
    skip(tracker, "DELETE FROM issue WHERE id = 1; INSERT INTO issue VALUES (1, 1, 'first')")
    tracker.writer.execute(removal.encode())
    assert tracker.sent() == ["deleted 1"]


def test_skipped_delete_after_an_unhandled_reload_sends_nothing(tracker: Tracker):
    tracker.start()
    skip(tracker, "DELETE FROM issue; INSERT INTO issue VALUES (1, 1, 'first'); DELETE FROM issue")
    assert (tracker.sent(), compared(tracker)) == ([], [])


def test_skipped_insert_does_not_hide_a_document_from_the_first_comparison(tracker: Tracker):
    tracker.apply()
    tracker.scan()
    skip(tracker, "INSERT INTO comment (issue_id) VALUES (1)")
    assert tracker.sent() == ["updated 1", "created 2"]


def test_comparison_sends_a_skipped_update(tracker: Tracker):
    tracker.start()
    skip(tracker, "UPDATE issue SET title = 'x' WHERE id = 1")
    assert (tracker.sent(), compared(tracker)) == ([], ["updated 1"])


def test_skip_covers_partitions_and_a_key_whose_json_text_differs(tracker: Tracker):
    tracker.owner.execute("""
        CREATE TABLE day (id timestamp) PARTITION BY RANGE (id);
        CREATE TABLE any_day PARTITION OF day DEFAULT;
        INSERT INTO day VALUES ('2026-01-01')""")
    tracker.start(query="SELECT id FROM day", sources=[source("day", "id")], key_origin=None)
    tracker.owner.execute("SELECT outbox.skip_capture('day'); DELETE FROM day")
    assert (tracker.sent(), compared(tracker)) == ([], [])


def test_skipped_truncate_and_reload_sends_only_the_differences(tracker: Tracker):
    tracker.start()
    skip(tracker, "TRUNCATE issue; INSERT INTO issue VALUES (1, 1, 'first')")
    assert tracker.sent() == ["deleted 2"]


def test_only_the_owner_of_a_source_can_skip_it(tracker: Tracker):
    tracker.start()
    tracker.writer.execute("""
        SELECT set_config('outbox.skip_capture', pg_current_xact_id() || ':' || 'issue'::regclass::oid, true);
        DELETE FROM issue WHERE id = 1""")
    assert tracker.sent() == ["deleted 1"]
