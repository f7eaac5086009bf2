"""A query capture from the application's side: its writes and migrations keep working, and no change is missed."""

import psycopg
import pytest

from tests.support.schema.captured import Shop, fetch_value
from tests.support.schema.tracker import Tracker, source

VIRTUAL_COLUMNS = 180000
TITLES = {"query": "SELECT id, title FROM issue", "sources": [source("issue", "id")]}
PARTITIONED = """
DROP TABLE issue;
CREATE TABLE issue (id bigint PRIMARY KEY, title text) PARTITION BY RANGE (id);
CREATE TABLE low PARTITION OF issue FOR VALUES FROM (0) TO (100);
CREATE TABLE high (title text, id bigint NOT NULL);
ALTER TABLE issue ATTACH PARTITION high FOR VALUES FROM (100) TO (200);
INSERT INTO issue VALUES (1, 'first');
"""


def test_write_locks_only_the_notes_and_keeps_lastval(tracker: Tracker):
    tracker.start()
    with tracker.writer.transaction():
        comment = fetch_value(tracker.writer, "INSERT INTO comment (issue_id) VALUES (1) RETURNING id")
        assert fetch_value(tracker.writer, "SELECT lastval()") == comment
        locks = tracker.admin.execute(
            """SELECT relation::regclass::text, mode FROM pg_locks
                WHERE pid = %s AND locktype NOT IN ('virtualxid', 'transactionid')
                  AND (relation::regclass::text ~ '^comment|capture_note_age') IS NOT TRUE""",
            [tracker.writer.info.backend_pid],
        )
        assert locks.fetchall() == [("outbox.capture_note", "RowExclusiveLock")]


@pytest.mark.parametrize(
    "migration", ["SELECT", "ALTER TABLE comment ALTER issue_id TYPE int", "ALTER TABLE comment DROP issue_id"]
)
def test_writes_use_no_subtransaction_ids(tracker: Tracker, migration: str):
    tracker.start()
    tracker.writer.execute("INSERT INTO comment (body) VALUES ('caches the expressions')")
    tracker.owner.execute(migration.encode())
    tracker.writer.execute("INSERT INTO comment (body) SELECT 'x' FROM generate_series(1, 3)")
    assert tracker.count_notes() == 4
    assert fetch_value(tracker.admin, "SELECT count(DISTINCT xmin::text) FROM outbox.capture_note") == 2


def test_write_does_not_read_large_values(tracker: Tracker):
    tracker.owner.execute(
        "ALTER TABLE issue ALTER title SET STORAGE EXTERNAL; UPDATE issue SET title = repeat('x', 99999)"
    )
    tracker.start()
    fetched = "SELECT pg_stat_get_xact_blocks_fetched(reltoastrelid) FROM pg_class WHERE oid = 'issue'::regclass"
    with tracker.writer.transaction():
        tracker.writer.execute("UPDATE issue SET views = 1")
        assert fetch_value(tracker.writer, fetched) == 0
        tracker.writer.execute("SELECT md5(title) FROM issue")
        assert fetch_value(tracker.writer, fetched) > 0


def test_serializable_writers_do_not_conflict_through_the_notes(tracker: Tracker):
    tracker.start()
    for session in tracker.writer, tracker.owner:
        session.execute("BEGIN ISOLATION LEVEL SERIALIZABLE; INSERT INTO comment (issue_id) VALUES (1)")
    for session in tracker.writer, tracker.owner:
        session.execute("COMMIT")
        assert tracker.sent() == ["updated 1"]


def test_changed_column_types_need_no_sync_even_in_a_long_lived_session(tracker: Tracker):
    tracker.start()
    tracker.writer.execute("INSERT INTO comment (issue_id) VALUES (1), (1); UPDATE comment SET body = 'a'")
    tracker.sent()
    tracker.owner.execute("ALTER TABLE comment ALTER issue_id TYPE numeric(9, 2); ALTER TABLE issue ALTER id TYPE int")
    assert tracker.sent() == []
    tracker.writer.execute("UPDATE comment SET issue_id = 2")
    assert (tracker.refresh(), tracker.scan()) == ("done", "idle")
    assert tracker.sent() == ["updated 1", "updated 2"]


def test_comparison_deletes_keys_that_the_new_type_rejects(tracker: Tracker):
    tracker.start(**TITLES)
    tracker.owner.execute("DELETE FROM issue WHERE id > 1; ALTER TABLE issue ALTER id TYPE date USING '2030-01-01'")
    tracker.start_scan("compare")
    assert tracker.sent() == ["deleted 2", "deleted 3", "deleted 1", "created 2030-01-01"]


@pytest.mark.parametrize(
    ("migration", "undo", "error"),
    [
        (
            "ALTER TABLE label RENAME name TO caption",
            "ALTER TABLE label RENAME caption TO name",
            "l.name does not exist",
        ),
        (
            "ALTER TABLE comment RENAME issue_id TO parent",
            "ALTER TABLE comment RENAME parent TO issue_id",
            "c.issue_id",
        ),
        ("ALTER TABLE label RENAME TO tag", "ALTER TABLE tag RENAME TO label", 'relation "label" does not exist'),
        ("DROP TABLE label", "CREATE TABLE label AS SELECT 1 AS id, 'bug' AS name", 'relation "label" does not exist'),
    ],
)
def test_broken_query_keeps_its_notes_and_catches_up(tracker: Tracker, migration: str, undo: str, error: str):
    tracker.start()
    tracker.owner.execute(migration.encode())
    tracker.writer.execute("INSERT INTO comment VALUES (DEFAULT, 1, 'a'); DELETE FROM issue WHERE id = 2")
    assert tracker.refresh() == "failed"
    first = tracker.status()
    assert error in first["error"]
    assert tracker.refresh() == "failed"
    assert (tracker.status()["error_since"], tracker.count_notes(), tracker.shop.events()) == (
        first["error_since"],
        2,
        [],
    )
    tracker.owner.execute(undo.encode())
    assert sorted(tracker.sent()) == ["deleted 2", "updated 1"]
    assert (tracker.status()["error"], tracker.status()["error_since"]) == (None, None)


def test_corrected_definition_catches_up_with_notes_of_the_old_names(tracker: Tracker):
    tracker.start(**TITLES)
    tracker.owner.execute("ALTER TABLE issue RENAME TO ticket; UPDATE ticket SET title = 'new' WHERE id = 1")
    assert (tracker.status()["state"], tracker.status()["unwatched"]) == ("gone", ["app.issue"])
    tracker.apply(query="SELECT id, title FROM ticket", key_origin=None, sources=[source("ticket", "id")])
    assert tracker.sent() == ["updated 1"]
    assert fetch_value(tracker.admin, "SELECT count(*) FROM pg_trigger WHERE tgrelid = 'ticket'::regclass") == 2


def test_error_in_a_function_or_constant_is_not_blamed_on_rows(tracker: Tracker):
    tracker.owner.execute("""
        CREATE TYPE color AS ENUM ('red');
        CREATE FUNCTION bugs() RETURNS int STABLE LANGUAGE plpgsql
            AS 'BEGIN RETURN (SELECT count(name) FROM label); END'""")
    tracker.start(query="SELECT id, bugs(), 'red'::color FROM issue")
    tracker.writer.execute("UPDATE issue SET views = 1")
    for migration, error in [
        ("ALTER TABLE label DROP name", 'column "name" does not exist'),
        ("ALTER TYPE color RENAME VALUE 'red' TO 'blue'", 'invalid input value for enum color: "red"'),
    ]:
        tracker.owner.execute(migration.encode())
        assert (tracker.refresh(), tracker.status()["error"], tracker.problems()) == ("failed", error, {})


def test_refresh_yields_to_a_migration_and_holds_no_table_lock_until_its_commit(tracker: Tracker):
    tracker.start()
    tracker.writer.execute("DELETE FROM issue WHERE id = 1")
    with tracker.owner.transaction():
        tracker.owner.execute("LOCK TABLE label")
        assert (tracker.refresh(), tracker.count_notes()) == ("failed", 1)
    with tracker.replica.transaction():
        assert tracker.refresh() == "done"
        with tracker.owner.transaction():
            tracker.owner.execute("LOCK TABLE issue, label NOWAIT")


@pytest.mark.parametrize(
    ("statement", "expected"),
    [
        ("UPDATE issue SET id = 101", ["deleted 1", "created 101"]),
        ("INSERT INTO high VALUES ('direct', 101)", ["created 101"]),
        ("CREATE TABLE later PARTITION OF issue DEFAULT; INSERT INTO later VALUES (201)", ["created 201"]),
        ("TRUNCATE low", ["deleted 1"]),
        ("TRUNCATE issue", ["deleted 1"]),
    ],
)
def test_partitions_are_captured(tracker: Tracker, statement: str, expected: list[str]):
    tracker.owner.execute(PARTITIONED)
    tracker.start(**TITLES)
    tracker.owner.execute(statement.encode())
    assert (tracker.sent(), tracker.status()["state"]) == (expected, "active")


@pytest.mark.parametrize(
    ("migration", "state"),
    [
        ("ALTER TABLE issue DISABLE TRIGGER USER; INSERT INTO issue VALUES (4)", "disabled"),
        (PARTITIONED.replace("'first')", "'first'), (2, 'second'), (3, 'hidden'), (4, NULL)"), "lost"),
        ("CREATE TABLE child () INHERITS (issue); INSERT INTO child VALUES (4)", "lost"),
    ],
    ids=["disabled", "rebuilt", "inherited"],
)
def test_applying_again_restores_triggers_and_sends_what_they_missed(tracker: Tracker, migration: str, state: str):
    tracker.start(**TITLES)
    tracker.owner.execute(migration.encode())
    assert (tracker.status()["state"], tracker.status()["unwatched"]) == (state, ["app.issue"])
    tracker.apply(**TITLES)
    assert (tracker.sent(), tracker.status()["state"]) == (["created 4"], "active")
    tracker.owner.execute("DELETE FROM issue WHERE id = 4")
    assert tracker.sent() == ["deleted 4"]


def test_applying_again_enables_the_trigger_of_one_partition(tracker: Tracker):
    tracker.owner.execute(PARTITIONED)
    tracker.start(**TITLES)
    tracker.owner.execute("ALTER TABLE low DISABLE TRIGGER USER")
    assert tracker.status()["state"] == "disabled"
    tracker.apply(**TITLES)
    assert tracker.status()["state"] == "active"


def test_changed_query_locks_no_source_but_a_new_link_waits_for_writers(tracker: Tracker):
    tracker.start(**TITLES)
    tracker.owner.execute("SET lock_timeout = 20")
    with tracker.writer.transaction():
        tracker.writer.execute("DELETE FROM issue")
        tracker.apply(**TITLES | {"query": "SELECT id FROM issue"})
        with pytest.raises(psycopg.errors.LockNotAvailable):
            tracker.apply(**TITLES | {"sources": [source("issue", "id", "repo_id")]})


def test_virtual_generated_column_cannot_be_a_link(tracker: Tracker):
    if tracker.admin.info.server_version < VIRTUAL_COLUMNS:
        pytest.skip("needs PostgreSQL 18")
    tracker.owner.execute("ALTER TABLE comment ADD parent int GENERATED ALWAYS AS (body::int) VIRTUAL")
    with pytest.raises(psycopg.errors.FeatureNotSupported, match=r"app\.comment\.parent"):
        tracker.apply(sources=[source("comment", "parent")])


def test_names_stay_names(tracker: Tracker):
    tracker.owner.execute('CREATE TABLE "a.%s $$" (loop int, "it\'s ""%1$s"" $body$" int)')
    odd = 'it\'s "%1$s" $body$'
    tracker.start(
        query="SELECT * FROM \"a.%s $$\" WHERE '%' LIKE '%';",
        key=odd,
        key_origin=["app", "a.%s $$", odd],
        sources=[source("a.%s $$", odd, "loop")],
    )
    tracker.writer.execute('INSERT INTO "a.%s $$" VALUES (1, 2)')
    assert (tracker.refresh(), tracker.scan(), tracker.sent()) == ("done", "idle", ["created 2"])


def test_stopping_removes_only_this_capture(tracker: Tracker):
    tracker.start()
    tracker.owner.execute("SELECT outbox.capture_query('other', definition) FROM outbox.query_captures()")
    tracker.writer.execute("DELETE FROM issue WHERE id = 1")
    assert [fetch_value(tracker.owner, "SELECT outbox.stop_query_capture('issues')") for _ in range(2)] == [True, False]
    tracker.writer.execute("DELETE FROM issue WHERE id = 2")
    assert tracker.admin.execute("SELECT capture, value FROM outbox.capture_note").fetchall() == [
        ("other", "1"),
        ("other", "2"),
    ]
    assert tracker.status()["state"] == "removed"
    tracker.apply()
    tracker.writer.execute("INSERT INTO issue VALUES (1, 1)")
    assert tracker.sent() == ["created 1"]


def test_table_capture_and_query_capture_cannot_share_a_topic(tracker: Tracker):
    table_capture = "SELECT outbox.capture('label', 'issues')"
    tracker.owner.execute(table_capture)
    with pytest.raises(psycopg.errors.DuplicateObject):
        tracker.apply()
    tracker.owner.execute("SELECT outbox.stop_capture('label')")
    tracker.apply()
    with pytest.raises(psycopg.errors.DuplicateObject):
        tracker.owner.execute(table_capture)


def test_dropping_the_schema_of_captures_removes_a_query_capture_until_it_is_applied_again(new_shop: Shop):
    tracker = Tracker(new_shop)
    tracker.start()
    tracker.admin.execute("DROP SCHEMA outbox_capture CASCADE; DELETE FROM issue WHERE id = 1")
    assert tracker.status()["state"] == "removed"
    tracker.owner.execute("SELECT outbox.capture('orders')")
    assert tracker.status()["state"] == "removed"
    tracker.apply()
    assert tracker.sent() == ["deleted 1"]


def test_writes_survive_a_publication_a_test_cleaner_and_uninstalling(new_shop: Shop):
    tracker = Tracker(new_shop)
    tracker.admin.execute("CREATE PUBLICATION everything FOR ALL TABLES")
    tracker.start()
    tracker.writer.execute("DELETE FROM issue WHERE id = 1")
    assert tracker.sent() == ["deleted 1"]
    tables = "SELECT string_agg(schemaname || '.' || tablename, ', ') FROM pg_tables WHERE schemaname ~ 'app|outbox'"
    for statement in f"TRUNCATE {fetch_value(tracker.admin, tables)}", "DROP SCHEMA outbox CASCADE":
        tracker.admin.execute(statement.encode())
        tracker.writer.execute("INSERT INTO comment (issue_id) VALUES (1)")
    tracker.admin.execute("DROP SCHEMA outbox_capture CASCADE; DROP SCHEMA outbox_query")
    assert fetch_value(tracker.admin, "SELECT count(*) FROM pg_trigger") == 0
