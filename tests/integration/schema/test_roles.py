"""The producer, relay and reader roles have only the privileges that they need."""

from psycopg import sql
from psycopg.conninfo import make_conninfo

from relay.database.connection.pool import Database
from relay.engine.fleet.store import FleetStore
from relay.model.served import ServedDestinations
from relay.operator.destinations.registry import Destinations
from tests.integration.schema.privileges import allowed_statements, is_denied
from tests.support.postgres import Postgres
from tests.support.queries import Connection, column, value
from tests.support.schema.dump_restore import run_pg_program
from tests.support.schema.rows import insert

EVERYBODY_REFUSED = [
    "TRUNCATE outbox.job",
    "TRUNCATE outbox.destination",
    "TRUNCATE outbox.operation",
    "TRUNCATE outbox.sample",
    "TRUNCATE outbox.replica",
    "DROP TABLE outbox.job",
    "ALTER TABLE outbox.job ADD COLUMN mine text",
    "ALTER TABLE outbox.job DISABLE TRIGGER ALL",
    "CREATE TABLE outbox.mine ()",
    "CREATE INDEX ON outbox.job (topic)",
    "CREATE TRIGGER mine BEFORE UPDATE ON outbox.job EXECUTE FUNCTION suppress_redundant_updates_trigger()",
    "CREATE OR REPLACE FUNCTION outbox.route() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END'",
    "ALTER SEQUENCE outbox.job_id_seq RESTART",
    "SELECT setval('outbox.job_id_seq', 1)",
    "SELECT nextval('outbox.job_id_seq')",
    "SELECT outbox.route()",
    "INSERT INTO outbox.migration (version, name, checksum, old_replicas_may_run) VALUES (99, 'x', 'x', true)",
    "DELETE FROM outbox.migration",
    "DELETE FROM outbox.destination",
    "INSERT INTO outbox.job (id, topic, payload) OVERRIDING SYSTEM VALUE VALUES (1, 'x', '{}')",
    "COPY outbox.job FROM PROGRAM 'true'",
]
PRODUCER_REFUSED = [
    "UPDATE outbox.job SET topic = 'y'",
    "DELETE FROM outbox.job",
    "SELECT * FROM outbox.job",
    "SELECT payload FROM outbox.job",
    "SELECT status FROM outbox.job",
    "SELECT id FROM outbox.job WHERE entity_key = 'order-1'",
    "SELECT id FROM outbox.job FOR UPDATE",
    "INSERT INTO outbox.job (topic, payload) VALUES ('x', '{}') RETURNING status",
    "INSERT INTO outbox.job (topic, payload) VALUES ('x', '{}') ON CONFLICT (id) DO UPDATE SET topic = 'y'",
    "COPY outbox.job TO STDOUT",
    "DO 'BEGIN LOCK TABLE outbox.job IN SHARE MODE; END'",
    "SELECT setval('outbox.idle', 0)",
    "SELECT nextval('outbox.idle')",
    "SELECT name FROM outbox.destination",
    "INSERT INTO outbox.destination (name) VALUES ('mine')",
    "UPDATE outbox.destination SET topics = '{}'",
    "SELECT job_id FROM outbox.attempt",
    "INSERT INTO outbox.attempt DEFAULT VALUES",
    "UPDATE outbox.attempt SET detail = 'nothing happened'",
    "DELETE FROM outbox.attempt",
    "SELECT version FROM outbox.migration",
    "SELECT detail FROM outbox.operation",
    "INSERT INTO outbox.operation (actor, verb) VALUES ('me', 'discard')",
    "UPDATE outbox.operation SET actor = 'somebody else'",
    "DELETE FROM outbox.operation",
    "SELECT state FROM outbox.replica",
    "DELETE FROM outbox.replica",
    "SELECT gauges FROM outbox.sample",
    "INSERT INTO outbox.sample (taken_by, gauges) VALUES ('me', '[]')",
    "UPDATE outbox.sample SET gauges = '[]'",
    "DELETE FROM outbox.sample",
    "SELECT entity_key FROM outbox.routing_failure",
    "INSERT INTO outbox.routing_failure (job_id) VALUES (1)",
    "SELECT outbox.subscribers('x')",
    "SELECT outbox.route_unrouted('{1}')",
    "SELECT outbox.advance_ids(NULL)",
    "SELECT name FROM outbox.endpoint",
    "SELECT outbox.endpoints_of('acme', 'x')",
    "SELECT outbox.add_endpoint('acme', 'https://acme.example/')",
    "UPDATE outbox.endpoint SET topics = '{*}'",
    "DELETE FROM outbox.topic",
    "SELECT name FROM outbox.timer",
    "INSERT INTO outbox.timer DEFAULT VALUES",
    "UPDATE outbox.timer SET run_at = now()",
    "DELETE FROM outbox.timer",
    "SELECT outbox.fire_timers('{}')",
    "SELECT outbox.fire_due_timers()",
]
VIEWER_REFUSED = [
    "SELECT outbox.advance_ids(NULL)",
    *(text for text in PRODUCER_REFUSED if not text.startswith(("SELECT", "COPY")) or "val(" in text),
    "SELECT id FROM outbox.job FOR UPDATE",
    "INSERT INTO outbox.job (topic, payload) VALUES ('x', '{}')",
    "SELECT outbox.route_unrouted('{1}')",
    "SELECT outbox.add_endpoint('acme', 'https://acme.example/')",
    "SELECT outbox.change_endpoint('acme', 'x')",
    "SELECT outbox.delete_endpoint('acme', 'x')",
    "SELECT outbox.schedule('x', 'x', now(), '{}')",
    "SELECT outbox.unschedule('x', 'x')",
    "SELECT outbox.fire_timers('{}')",
    "SELECT outbox.fire_due_timers()",
]
REPLICA_REFUSED = [
    "INSERT INTO outbox.job (topic, payload) VALUES ('x', '{}')",
    "UPDATE outbox.operation SET actor = 'somebody else'",
    "DELETE FROM outbox.operation",
    "DELETE FROM outbox.sample",
]


async def allowed(owner: Connection, connection: Connection, statement: str) -> set[str]:
    """Runs `statement` once per column of `outbox.job`, and returns the columns for which it was permitted."""
    query = "SELECT attname FROM pg_attribute WHERE attrelid = 'outbox.job'::regclass AND attnum > 0"
    return {
        name
        for name in await column(owner, query)
        if not await is_denied(connection, sql.SQL(statement).format(sql.Identifier(name)))
    }


async def test_producer_role_is_denied_statements_other_than_enqueuing_jobs(producer: Connection) -> None:
    assert await allowed_statements(producer, [*EVERYBODY_REFUSED, *PRODUCER_REFUSED]) == []


async def test_relay_role_cannot_change_the_schema_or_insert_jobs(replica: Connection) -> None:
    assert await allowed_statements(replica, [*EVERYBODY_REFUSED, *REPLICA_REFUSED]) == []


async def test_reader_role_cannot_modify_anything(viewer: Connection) -> None:
    assert await allowed_statements(viewer, [*EVERYBODY_REFUSED, *VIEWER_REFUSED]) == []


async def test_producer_role_can_read_only_the_id_column_of_jobs(connection: Connection, producer: Connection) -> None:
    job = await insert(producer)
    assert await column(producer, "SELECT id FROM outbox.job") == [job]
    assert await allowed(connection, producer, "SELECT {} FROM outbox.job") == {"id"}


async def test_reader_role_can_read_all_columns_of_every_table_except_endpoint(
    connection: Connection, viewer: Connection
) -> None:
    query = "SELECT oid::regclass::text FROM pg_class WHERE relnamespace = 'outbox'::regnamespace AND relkind = 'r'"
    tables = await column(connection, query)
    assert [table for table in tables if await is_denied(viewer, f"TABLE {table}")] == ["outbox.endpoint"]


def test_relay_role_can_dump_the_outbox(postgres: Postgres, database: str, replica: Connection, tmp_path) -> None:
    dsn, dump = make_conninfo(database, user=replica.info.user), tmp_path / "dump.sql"
    run_pg_program(postgres, "pg_dump", "--schema=outbox", "--role=outbox_relay", f"--file={dump}", dsn)
    assert "COPY outbox.job " in dump.read_text()


async def test_reader_role_can_read_destination_and_replica_status(database: str) -> None:
    async with (
        Database(make_conninfo(database, user="schema_relay"), name="relay") as replica,
        Database(make_conninfo(database, user="schema_reader"), name="relay admin") as viewer,
    ):
        await FleetStore(replica, ServedDestinations(), name="pod-1-01234567").heartbeat({}, idle=False)
        status = await Destinations(viewer).status()
    assert status.destinations == []
    assert [each.name for each in status.replicas] == ["pod-1-01234567"]


async def test_public_has_no_privileges_except_execute_on_helper_functions(connection: Connection) -> None:
    query = (
        "SELECT p.proname FROM pg_proc p WHERE p.pronamespace = 'outbox'::regnamespace"
        " AND has_function_privilege('public', p.oid, 'EXECUTE')"
    )
    # outbox.longest_wait_s calls after_endpoints, which runs with its caller's privileges. A column default and the
    # relay's triggers and statements call the others, which read only their arguments, a setting and the id stamp.
    public = ["after_endpoints", "check_job", "content_bytes", "default_priority", "is_event_topic"]
    public += ["current_id_stamp", "has_fresh_ids", "position_of"]
    # roles.sql explains why these give a caller no additional rights.
    public += ["check_policies", "check_capture_policies", "store_timer"]
    assert sorted(await column(connection, query)) == sorted(public)
    query = (
        "SELECT oid::regclass::text FROM pg_class WHERE relnamespace = 'outbox'::regnamespace AND relkind = 'r'"
        " AND (has_any_column_privilege('public', oid, 'SELECT, INSERT, UPDATE, REFERENCES')"
        "      OR has_table_privilege('public', oid, 'DELETE, TRUNCATE, TRIGGER'))"
    )
    assert await column(connection, query) == []
    assert not await value(connection, "SELECT has_schema_privilege('public', 'outbox', 'USAGE, CREATE')")


async def test_no_function_depends_on_the_callers_search_path(connection: Connection) -> None:
    query = (
        "SELECT DISTINCT setting FROM pg_proc, unnest(proconfig) AS setting"
        " WHERE pronamespace = 'outbox'::regnamespace AND setting LIKE 'search_path=%'"
    )
    assert await column(connection, query) == ["search_path=pg_catalog, pg_temp"]
    # The names in a SQL-standard body (prosqlbody) are resolved when the function is created.
    without = (
        "SELECT trim(E' \\n' FROM prosrc) FROM pg_proc WHERE pronamespace = 'outbox'::regnamespace"
        " AND NOT coalesce('search_path=pg_catalog, pg_temp' = ANY (proconfig), false) AND prosqlbody IS NULL"
    )
    # This body names no function, operator or table.
    assert await column(connection, without) == ["SELECT coalesce(job.relay_sequence, job.id)"]


async def test_producer_cannot_hijack_routing_with_a_temporary_table(
    connection: Connection, producer: Connection
) -> None:
    # The routing trigger runs with its owner's privileges, so it must not use any object that a producer can create.
    await producer.execute("CREATE TEMP TABLE destination (name text, topics text[], retired_at timestamptz)")
    await producer.execute("INSERT INTO pg_temp.destination VALUES ('forged', '{*}')")
    await producer.execute("SET search_path = pg_temp, outbox")
    await insert(producer, destination=None)
    assert await column(connection, "SELECT status FROM outbox.job") == ["unrouted"]
