"""The privileges with which a capture's query runs, also after a dump and restore."""

from pathlib import Path

import psycopg
import pytest
from psycopg.errors import InsufficientPrivilege
from psycopg.types.json import Jsonb

from relay.database.schema.migrate import migrate
from tests.support.postgres import Postgres
from tests.support.schema.captured import Shop, fetch_value
from tests.support.schema.dump_restore import restore, run_pg_program
from tests.support.schema.tracker import Tracker, definition, source

NOTHING = "RETURNS jsonb SECURITY DEFINER LANGUAGE sql AS 'SELECT NULL::jsonb'"


def reader(tracker: Tracker) -> str:
    return fetch_value(tracker.admin, "SELECT outbox.query_reader('issues')")


def apply_with_function(tracker: Tracker, statement: str) -> None:
    """Applies a query that runs the statement, which validation would reject, and notes a change."""
    tracker.start()
    tracker.owner.execute(
        f"CREATE FUNCTION effect() RETURNS int LANGUAGE plpgsql AS $$BEGIN {statement}; RETURN 1; END$$".encode()
    )
    tracker.apply(query="SELECT id, effect() FROM issue")
    tracker.writer.execute("UPDATE issue SET views = 1 WHERE id = 1")


def test_query_runs_as_the_login_that_applied_it(tracker: Tracker):
    tracker.apply(query="SELECT id, current_user FROM issue WHERE id = 1")
    assert tracker.payloads() == [{"id": 1, "current_user": "capture_owner"}]


@pytest.mark.parametrize(
    ("statement", "error"),
    [
        ("DELETE FROM label", "cannot execute DELETE in a read-only transaction"),
        ("PERFORM FROM outbox.capture_document", "permission denied for table capture_document"),
        ("RESET ROLE", 'cannot set parameter "role" within security-definer function'),
    ],
)
def test_query_cannot_write_or_exceed_its_login(tracker: Tracker, statement: str, error: str):
    apply_with_function(tracker, statement)
    assert (tracker.refresh(), tracker.status()["error"]) == ("failed", error)


def test_query_leaves_nothing_in_the_replicas_session(tracker: Tracker):
    apply_with_function(tracker, "SET search_path = public; EXECUTE 'PREPARE left_behind AS SELECT'")
    assert tracker.refresh() == "done"
    assert fetch_value(tracker.replica, "SHOW search_path") == "app"
    assert fetch_value(tracker.replica, "SELECT count(*) FROM pg_prepared_statements WHERE from_sql") == 0


def test_temporary_table_of_a_replica_does_not_replace_a_source(tracker: Tracker):
    tracker.replica.execute("CREATE TEMP TABLE issue AS SELECT 9 AS id; GRANT SELECT ON issue TO PUBLIC")
    tracker.apply(query="SELECT id FROM issue WHERE id <> 2", key_origin=None)
    assert tracker.sent() == ["created 1", "created 3"]


def test_row_level_security_is_an_error_instead_of_deletes(tracker: Tracker):
    tracker.start()
    tracker.owner.execute(
        "UPDATE issue SET views = 1; ALTER TABLE repository ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY"
    )
    assert (tracker.refresh(), tracker.shop.events()) == ("failed", [])
    assert "row-level security" in tracker.status()["error"]


def test_capture_must_pass_the_policies_on_jobs(tracker: Tracker):
    with tracker.admin.transaction(force_rollback=True):
        tracker.admin.execute("""
            ALTER TABLE outbox.job ENABLE ROW LEVEL SECURITY;
            CREATE POLICY own ON outbox.job USING (topic LIKE 'billing.%');
            SET LOCAL ROLE capture_owner""")
        with pytest.raises(InsufficientPrivilege, match="would send the topic"):
            tracker.admin.execute("SELECT outbox.capture_query('issues', %s)", [Jsonb(definition())])


def test_replica_cannot_change_or_call_the_query(tracker: Tracker):
    tracker.apply()
    for statement in [
        "UPDATE outbox.query_capture SET definition = '{}'",
        "SELECT outbox.capture_query('issues', '{}')",
        "SELECT outbox.stop_query_capture('issues')",
        "INSERT INTO outbox.capture_note (capture) VALUES ('issues')",
        f"SELECT {reader(tracker)}('{{}}', NULL)",
    ]:
        with pytest.raises(InsufficientPrivilege):
            tracker.replica.execute(statement.encode())
    with pytest.raises(InsufficientPrivilege):
        tracker.shop.connect("capture_analyst").execute(f"SELECT {reader(tracker)}('{{}}', NULL)".encode())


def test_producer_cannot_use_or_remove_what_belongs_to_another(tracker: Tracker):
    tracker.apply()
    other = tracker.shop.connect("schema_producer")
    for name, sources in ("issues", []), ("mine", [source("issue", "id")]):
        with pytest.raises(InsufficientPrivilege):
            other.execute("SELECT outbox.capture_query(%s, %s)", [name, Jsonb(definition(sources=sources))])
    with pytest.raises(InsufficientPrivilege):
        other.execute("SELECT outbox.stop_query_capture('issues')")


def test_capture_cannot_send_the_relays_events(tracker: Tracker):
    with pytest.raises(psycopg.errors.InvalidParameterValue):
        tracker.owner.execute("SELECT outbox.capture_query('relay.job', %s)", [Jsonb(definition())])


@pytest.mark.parametrize(
    "statement",
    [
        "ALTER FUNCTION {reader} SECURITY INVOKER",
        "CREATE FUNCTION {reader}(jsonb, outbox_capture.event, int DEFAULT 1) " + NOTHING,
    ],
)
def test_login_cannot_make_its_reader_run_as_the_caller(tracker: Tracker, statement: str):
    change = statement.format(reader=reader(tracker))
    for between, error in [
        ("", "is not the reader"),
        ("SET CONSTRAINTS ALL IMMEDIATE;", "schema outbox_query"),
        ("COMMIT;", "schema outbox_query"),
    ]:
        tracker.owner.execute("BEGIN")
        tracker.apply()
        with pytest.raises(InsufficientPrivilege, match=error):
            tracker.owner.execute(f"{between} {change}; COMMIT".encode())
        tracker.owner.execute("ROLLBACK")


@pytest.mark.parametrize(("role", "login"), [("pg_read_all_data", "owner"), ("pg_write_all_data", "member")])
def test_role_with_access_to_every_schema_cannot_make_a_reader_run_as_the_caller(
    tracker: Tracker, role: str, login: str
):
    # Roles belong to the whole server, so no other test may use this one.
    name = f"capture_{role}"
    tracker.admin.execute(f"CREATE ROLE {name} LOGIN IN ROLE capture_owner, {role}".encode())
    member = tracker.shop.connect(name)
    if login == "member":
        tracker.owner = member
    tracker.start()
    tracker.writer.execute("DELETE FROM issue WHERE id = 1")

    # This change could commit between the check and the call.
    member.execute(f"BEGIN; ALTER FUNCTION {reader(tracker)} SECURITY INVOKER".encode())
    assert (tracker.refresh(), "lock timeout" in tracker.status()["error"]) == ("failed", True)
    member.execute("COMMIT")
    assert (tracker.refresh(), "relay sync" in tracker.status()["error"]) == ("failed", True)
    tracker.apply()
    assert tracker.sent() == ["deleted 1"]
    tracker.admin.execute(f"REVOKE {role} FROM {name}".encode())


def test_trigger_calls_no_cast_of_the_application(tracker: Tracker):
    tracker.owner.execute("""
        CREATE TYPE color AS ENUM ('red');
        CREATE FUNCTION fail(color) RETURNS text LANGUAGE plpgsql AS 'BEGIN RAISE ''called''; END';
        CREATE CAST (color AS text) WITH FUNCTION fail AS IMPLICIT;
        CREATE TABLE paint (id color)""")
    tracker.apply(sources=[source("paint", "id")])
    tracker.writer.execute("INSERT INTO paint VALUES ('red')")
    assert fetch_value(tracker.admin, "SELECT value FROM outbox.capture_note") == "red"


def test_stored_errors_quote_no_value(tracker: Tracker):
    tracker.apply(query="SELECT id FROM issue WHERE title::int > 0", key_origin=None)
    assert [tracker.scan(), tracker.scan()] == ["done", "failed"]
    assert tracker.status()["error"] == "the keys cannot be listed: the query fails with SQLSTATE 22P02"


@pytest.mark.slow
@pytest.mark.parametrize(("options", "state"), [([], "active"), (["--no-owner"], "lost")], ids=["owners", "no_owner"])
def test_restored_capture_continues_and_never_runs_as_the_restoring_user(
    new_shop: Shop, postgres: Postgres, tmp_path: Path, options: list[str], state: str
):
    tracker = Tracker(new_shop)
    tracker.start()
    tracker.writer.execute("DELETE FROM issue WHERE id = 1")
    run_pg_program(postgres, "pg_dump", "--format=custom", f"--file={tmp_path / 'dump'}", new_shop.dsn)
    new_shop.dsn = postgres.create_database(f"restored_query_{state}")
    restore(postgres, tmp_path / "dump", new_shop.dsn, *options)
    tracker.admin = tracker.owner = new_shop.admin = new_shop.connect()
    tracker.replica = new_shop.connect("capture_replica")

    tracker.admin.execute("UPDATE label SET name = 'defect'")
    assert tracker.status()["state"] == state
    if state == "lost":
        assert tracker.refresh() == "failed"
        assert "relay sync" in tracker.status()["error"]
        tracker.apply()
    assert tracker.sent() == ["deleted 1", "updated 2"]


@pytest.mark.slow
async def test_single_login_installation_captures_a_query(other_cluster: Postgres):
    dsn = other_cluster.create_database("single")
    with psycopg.connect(dsn, autocommit=True) as admin:
        admin.execute("CREATE ROLE owner LOGIN; ALTER DATABASE single OWNER TO owner")
    await migrate(dsn := psycopg.conninfo.make_conninfo(dsn, user="owner"), roles=False)
    only_table = definition(query="SELECT id FROM issue", sources=[source("issue", "id")])
    with psycopg.connect(dsn, autocommit=True) as owner:
        owner.execute("CREATE SCHEMA app; CREATE TABLE app.issue (id int)")
        owner.execute("SELECT outbox.capture_query('issues', %s)", [Jsonb(only_table)])
        owner.execute("INSERT INTO app.issue VALUES (1)")
        assert owner.execute("SELECT * FROM outbox.refresh_capture('issues')").fetchall() == [("done", 1)]


@pytest.mark.slow
async def test_writes_are_noted_after_the_outbox_gets_another_owner(new_shop: Shop):
    tracker = Tracker(new_shop)
    tracker.start()
    tracker.admin.execute("""
        CREATE ROLE capture_heir;
        ALTER SCHEMA outbox OWNER TO capture_heir;
        ALTER TABLE outbox.job OWNER TO capture_heir""")
    await migrate(new_shop.dsn)
    assert (
        fetch_value(tracker.admin, "SELECT tableowner FROM pg_tables WHERE tablename = 'capture_note'")
        == "capture_heir"
    )
    tracker.writer.execute("DELETE FROM issue WHERE id = 1")
    assert tracker.status()["state"] == "lost"
    tracker.apply()
    assert tracker.sent() == ["deleted 1"]
