"""How a query capture turns row changes into events."""

import pytest

from tests.support.schema.captured import fetch_value
from tests.support.schema.tracker import Tracker, source

ISSUE_ONLY = [source("issue", "id")]


def test_new_capture_sends_the_result_of_its_query(tracker: Tracker):
    tracker.apply()
    tracker.drain()
    assert [(event.topic, event.entity_key, event.payload) for event in tracker.shop.events()] == [
        (
            "issues.created",
            "issues:1",
            {"id": 1, "title": "first", "repository": "relay", "comments": [], "labels": []},
        ),
        (
            "issues.created",
            "issues:2",
            {"id": 2, "title": "second", "repository": "relay", "comments": [], "labels": ["bug"]},
        ),
    ]


def test_each_change_sends_exactly_the_documents_that_differ(tracker: Tracker):
    tracker.start()
    for statement, expected in [
        ("INSERT INTO comment (issue_id, body) VALUES (1, 'a'), (1, 'b')", ["updated 1"]),
        ("UPDATE comment SET issue_id = 2 WHERE body = 'a'", ["updated 1", "updated 2"]),
        ("INSERT INTO comment (issue_id) VALUES (NULL), (3), (99)", []),
        ("UPDATE label SET name = 'defect'", ["updated 2"]),
        ("UPDATE issue SET views = 7", []),
        ("UPDATE issue SET title = title || '!'; UPDATE issue SET title = rtrim(title, '!')", []),
        ("BEGIN; DELETE FROM issue; ROLLBACK", []),
        ("UPDATE issue SET id = 4 WHERE id = 1", ["deleted 1", "created 4"]),
        ("UPDATE repository SET is_private = NOT is_private", ["deleted 2", "created 3", "deleted 4"]),
        ("DELETE FROM issue", ["deleted 3"]),
    ]:
        tracker.writer.execute(statement.encode())
        assert tracker.sent() == expected, statement
    assert fetch_value(tracker.admin, "SELECT count(*) FROM outbox.capture_document") == 0


def test_link_that_commits_after_the_refresh_of_its_target_is_not_missed(tracker: Tracker):
    tracker.start()
    with tracker.writer.transaction():
        tracker.writer.execute("INSERT INTO issue_label VALUES (1, 1)")
        tracker.owner.execute("UPDATE label SET name = 'defect'")
        assert tracker.sent() == ["updated 2"]
    assert [(each["id"], each["labels"]) for each in tracker.payloads()] == [(1, ["defect"])]


def test_payload_equals_that_of_a_table_capture_in_any_session(tracker: Tracker):
    tracker.owner.execute("""
        CREATE TABLE typed (at timestamptz PRIMARY KEY, span interval, ratio float8, raw bytea, big bigint, m money);
        SELECT outbox.capture('typed', shape => 'row', as_text => '{big}')""")
    tracker.start(
        query="SELECT * FROM typed", key="at", as_text=["big"], key_origin=None, sources=[source("typed", "at")]
    )
    for session, style in (tracker.writer, "SQL, DMY"), (tracker.replica, "German"):
        session.execute(
            f"SET datestyle = '{style}'; SET timezone = 'Asia/Kolkata'; SET extra_float_digits = -9".encode()
        )
    for statement in (
        "INSERT INTO typed VALUES ('2030-01-02 03:04Z', '1 day', 1 / 3.0, 'x', 1e18, 5)",
        "DELETE FROM typed",
    ):
        tracker.writer.execute(statement)
        tracker.drain()
        table, query = tracker.shop.events()
        assert (query.topic, query.entity_key, query.text) == (
            table.topic.replace("typed", "issues"),
            str(table.entity_key).replace("typed", "issues"),
            table.text,
        )


def test_long_key_is_hashed_and_can_be_deleted(tracker: Tracker):
    tracker.start(query="SELECT title FROM issue", key="title", key_origin=None, sources=[source("issue", "title")])
    tracker.writer.execute("INSERT INTO issue SELECT 4, 1, string_agg(md5(n::text), '') FROM generate_series(1, 500) n")
    [created] = tracker.sent()
    assert created.startswith("created sha256-")
    tracker.writer.execute("DELETE FROM issue WHERE id = 4")
    assert tracker.sent() == [created.replace("created", "deleted")]


def test_link_with_another_spelling_of_the_key_deletes_the_document(tracker: Tracker):
    tracker.owner.execute("ALTER TABLE issue ALTER id TYPE numeric(9, 1)")
    tracker.start(query="SELECT id FROM issue i WHERE NOT EXISTS (SELECT FROM comment c WHERE c.issue_id = i.id)")
    tracker.writer.execute("INSERT INTO comment (issue_id) VALUES (1)")
    assert tracker.sent() == ["deleted 1.0"]


def test_link_value_that_cannot_be_a_key_is_ignored(tracker: Tracker):
    tracker.start(
        query="SELECT id, (SELECT count(*) FROM comment c WHERE c.body = i.id::text) FROM issue i",
        sources=[source("issue", "id"), source("comment", "body", "body=issue.id")],
    )
    tracker.writer.execute("INSERT INTO comment (body) VALUES ('it''s {no} \"number\"'), ('2'), ('NULL')")
    assert tracker.refresh() == "done"
    assert tracker.scan() == "idle"
    assert (tracker.sent(), tracker.problems()) == (["updated 2"], {})


def test_source_can_have_several_links_that_form_a_cycle(tracker: Tracker):
    tracker.owner.execute("ALTER TABLE issue ADD parent bigint; UPDATE issue SET parent = id % 3 + 1")
    tracker.start(
        query="SELECT i.id, g.title FROM issue i JOIN issue p ON p.id = i.parent JOIN issue g ON g.id = p.parent -- a",
        sources=[source("issue", "id", "id=issue.parent")],
    )
    tracker.writer.execute("UPDATE issue SET title = 'new' WHERE id = 3")
    assert tracker.sent() == ["updated 1"]


def test_new_change_passes_a_large_fan_out(tracker: Tracker):
    tracker.owner.execute("INSERT INTO issue SELECT n, 2, 'bulk' FROM generate_series(10, 1209) n")
    tracker.start()
    tracker.writer.execute("UPDATE repository SET is_private = false WHERE id = 2")
    noted_at = tracker.status()["oldest_note_at"]
    tracker.refresh()
    assert len(tracker.shop.events()) == 500
    tracker.writer.execute("UPDATE label SET name = 'defect'")
    tracker.refresh()
    second = tracker.shop.lanes()
    assert ("issues.updated", "issues:2") in second
    assert tracker.status()["oldest_note_at"] == noted_at
    assert 500 + len(second) + len(tracker.sent()) == 1202


@pytest.mark.slow
def test_fan_out_that_exceeds_the_memory_limit_becomes_a_comparison(tracker: Tracker):
    tracker.start()
    tracker.admin.execute("""
        SET LOCAL session_replication_role = replica;
        INSERT INTO issue_label SELECT n, 1 FROM generate_series(10, 101000) n""")
    tracker.writer.execute("UPDATE label SET name = 'defect'")
    assert (tracker.refresh(), tracker.count_notes()) == ("done", 0)
    assert tracker.sent() == ["updated 2"]


def test_changed_tenant_deletes_the_document_for_the_old_tenant_first(tracker: Tracker):
    tracker.start(tenant="repository")
    tracker.writer.execute("DELETE FROM issue WHERE id = 2; UPDATE repository SET name = 'moved'")
    tracker.drain()
    assert [event[:3] for event in tracker.shop.events()] == [
        ("issues.deleted", "issues:1", "relay"),
        ("issues.created", "issues:1", "moved"),
        ("issues.deleted", "issues:2", "relay"),
    ]


BAD_ROWS = {
    "error": ("SELECT id, title, 1 / (views - 1) FROM issue", "the query fails with SQLSTATE 22012"),
    "duplicate": (
        "SELECT id, title FROM issue, generate_series(0, views)",
        "the query returns this key more than once",
    ),
    "large": ("SELECT id, title, repeat('x', views * 1100000) FROM issue", "the payload would exceed 1 MiB"),
    "nul": (
        r"""SELECT id, title, (CASE views WHEN 1 THEN '"\u0000"' END)::json AS j FROM issue""",
        "a value cannot become JSON: unsupported Unicode escape sequence",
    ),
}


@pytest.mark.parametrize(("query", "problem"), BAD_ROWS.values(), ids=BAD_ROWS)
def test_bad_row_is_reported_and_stops_no_other_document(tracker: Tracker, query: str, problem: str):
    tracker.start(query=query, sources=ISSUE_ONLY)
    tracker.writer.execute("UPDATE issue SET title = 'new', views = (id = 2)::int")
    assert (tracker.sent(), tracker.problems()) == (["updated 1", "updated 3"], {"2": problem})
    assert tracker.status()["problems"] == 1
    tracker.writer.execute("UPDATE issue SET views = 0")
    assert (tracker.sent(), tracker.problems()) == (["updated 2"], {})


@pytest.mark.parametrize("query", [query for query, _ in BAD_ROWS.values()], ids=BAD_ROWS)
def test_bad_row_stays_with_its_tenant_only_until_the_tenant_changes(tracker: Tracker, query: str):
    tracker.start(query=query, sources=ISSUE_ONLY, tenant="title")
    for change, expected in [
        ("views = 1", []),
        ("title = 'new'", [("issues.deleted", "issues:1", "first")]),
        ("title = 'newer'", []),
        ("views = 0", [("issues.created", "issues:1", "newer")]),
    ]:
        tracker.writer.execute(f"UPDATE issue SET {change} WHERE id = 1".encode())  # noqa: S608
        tracker.drain()
        assert [event[:3] for event in tracker.shop.events()] == expected, change


def test_null_key_and_unusable_tenant_are_reported_until_they_are_fixed(tracker: Tracker):
    query = "SELECT views, title FROM issue WHERE id > 3"
    tracker.start(query=query, key="views", tenant="title", key_origin=None, sources=[source("issue", "views")])
    tracker.writer.execute("INSERT INTO issue VALUES (4, 1, 'a', NULL), (5, 1, 'a', NULL), (6, 1, '', 6)")
    assert tracker.sent() == []
    assert tracker.problems() == {None: "the key is null", "6": "the tenant must have 1 to 255 bytes"}
    tracker.writer.execute("DELETE FROM issue")
    assert (tracker.sent(), tracker.problems()) == ([], {})


def test_documents_that_together_exceed_the_memory_limit_are_all_sent(tracker: Tracker):
    tracker.start(query="SELECT id, repeat('x', views) FROM issue", sources=ISSUE_ONLY)
    tracker.writer.execute("INSERT INTO issue SELECT n, 1, '', 1000000 FROM generate_series(10, 19) n")
    assert tracker.sent() == [f"created {n}" for n in range(10, 20)]


def test_second_replica_does_not_wait_for_the_refresh_lock(tracker: Tracker):
    tracker.start()
    tracker.writer.execute("DELETE FROM issue")
    with tracker.admin.transaction():
        tracker.admin.execute("SELECT outbox.refresh_capture('issues')")
        assert (tracker.refresh(), tracker.scan()) == ("busy", "busy")
