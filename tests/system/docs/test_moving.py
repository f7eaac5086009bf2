"""The SQL recipes in docs/produce/moving.md, which migrate an existing outbox or job table to the relay.

The recipes preserve ordering, and create no duplicate jobs when they are run again.
"""

import hashlib
import uuid
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from unittest.mock import ANY

import psycopg
import pytest
import sqlalchemy
from psycopg import Connection, sql
from psycopg.rows import TupleRow
from sqlalchemy import orm

from tests.support.installation import Installation
from tests.support.markdown import snippet
from tests.support.receiver import Receiver
from tests.support.waiting import eventually_sync

PAGE = "docs/produce/moving.md"
OWN = b"INSERT INTO outbox_events (event_type, aggregate_id, payload) VALUES ('order.paid', %s, %s)"
DEBEZIUM = b"INSERT INTO outboxevent VALUES (%s, 'order', %s, 'paid', %s)"
UUIDS = [uuid.UUID(int=n) for n in (9, 3, 7, 1, 5)]  # not in the order in which they are inserted
UUID_IDS = "ALTER TABLE outbox_events DROP id, ADD id uuid PRIMARY KEY DEFAULT gen_random_uuid()"
LOCK_WAITS = b"SELECT count(*) FROM pg_locks WHERE NOT granted"
#: For each recipe: the code blocks that create the table and the trigger, the table name, and the columns for the event
#: type, entity key and payload.
RECIPES = {
    "own": ("own table", "own move", "outbox_events", ("event_type", "aggregate_id", "payload")),
    "debezium": ("debezium table", "debezium forward", "outboxevent", ("type", "aggregateid", "payload")),
}


@pytest.fixture
def old(database: str) -> Iterator[Connection[TupleRow]]:
    """A connection as the application user that owns the legacy tables and may insert jobs."""
    with psycopg.connect(database, autocommit=True) as superuser:
        superuser.execute("CREATE ROLE old LOGIN IN ROLE outbox_producer")
        superuser.execute("CREATE SCHEMA old AUTHORIZATION old")
        with psycopg.connect(database, user="old", autocommit=True, options="-c search_path=old") as connection:
            yield connection
        superuser.execute("DROP SCHEMA old CASCADE")
        superuser.execute("DROP ROLE old")


@pytest.fixture
def app(old: Connection[TupleRow], database: str) -> Iterator[Connection[TupleRow]]:
    """A user with INSERT on the old tables, no privilege on the outbox, and a different search_path."""
    with psycopg.connect(database, autocommit=True) as superuser:
        superuser.execute("CREATE ROLE old_app LOGIN; GRANT USAGE ON SCHEMA old TO old_app")
        old.execute("ALTER DEFAULT PRIVILEGES GRANT INSERT ON TABLES TO old_app")
        with psycopg.connect(database, user="old_app", autocommit=True) as connection:
            yield connection
        superuser.execute("DROP OWNED BY old_app; DROP ROLE old_app")


def run(connection: Connection[TupleRow], *names: str) -> None:
    """Runs the named SQL blocks of the guide."""
    for name in names:
        connection.execute(snippet(PAGE, name).encode())


def jobs(database: str) -> list[TupleRow]:
    """Returns all jobs in id order."""
    with psycopg.connect(database) as connection:
        query = b"SELECT topic, entity_key, payload::text, idempotency_key FROM outbox.job ORDER BY id"
        return connection.execute(query).fetchall()


def moved_own(*numbers: int) -> list[TupleRow]:
    """Returns the jobs expected for these rows of the custom outbox table."""
    return [("order.paid", f"order-{n % 2}", f'{{"n": {n}}}', ANY) for n in numbers]


def write_own(connection: Connection[TupleRow], *numbers: int) -> None:
    """Inserts rows into the custom outbox table, alternating between two entities."""
    for n in numbers:
        connection.execute(OWN, (f"order-{n % 2}", f'{{"n": {n}}}'))


def test_migration_moves_pending_rows_in_order_and_forwards_new_rows(old: Connection[TupleRow], database: str) -> None:
    run(old, "own table")
    write_own(old, 1, 2, 3, 4)
    old.execute("UPDATE outbox_events SET published_at = now() WHERE id = 1")
    old.execute("UPDATE outbox_events SET payload = payload WHERE id = 2")  # moves the row to the end of the heap
    run(old, "own move")
    write_own(old, 5, 6)
    assert jobs(database) == moved_own(2, 3, 4, 5, 6)
    run(old, "own move")
    assert jobs(database) == moved_own(2, 3, 4, 5, 6)
    assert old.execute("SELECT count(*) FROM outbox_events WHERE published_at IS NULL").fetchone() == (0,)


def test_forwarded_row_gets_a_new_key_if_a_restore_repeats_its_id(old: Connection[TupleRow], database: str) -> None:
    run(old, "own table", "own move")
    for _ in range(2):
        old.execute("TRUNCATE outbox_events RESTART IDENTITY")
        write_own(old, 1)
    assert len({key for *_, key in jobs(database)}) == 2


def test_rolled_back_migration_creates_no_jobs_and_can_be_rerun(old: Connection[TupleRow], database: str) -> None:
    run(old, "own table")
    write_own(old, 1, 2)
    old.execute("UPDATE outbox_events SET event_type = 'relay.job.dead' WHERE id = 2")
    with pytest.raises(psycopg.errors.CheckViolation, match="job_topic_does_not_begin_with_relay"):
        run(old, "own move")
    old.execute("ROLLBACK")
    assert jobs(database) == []
    old.execute("UPDATE outbox_events SET event_type = 'order.paid' WHERE id = 2")
    run(old, "own move")
    assert jobs(database) == moved_own(1, 2)


def test_row_committed_during_the_migration_becomes_a_job(old: Connection[TupleRow], database: str) -> None:
    run(old, "own table")
    waiting = b"SELECT count(*) FROM pg_locks WHERE relation = 'old.outbox_events'::regclass AND NOT granted"
    with (
        psycopg.connect(database, user="old", options="-c search_path=old") as writer,
        psycopg.connect(database, autocommit=True) as observer,
        ThreadPoolExecutor(1) as thread,
    ):
        write_own(writer, 1)
        moving = thread.submit(run, old, "own move")
        eventually_sync(lambda: observer.execute(waiting).fetchone() == (1,), every_s=0)
        writer.commit()
        moving.result()
    assert jobs(database) == moved_own(1)


def write_debezium(connection: Connection[TupleRow], *numbers: int) -> None:
    """Inserts rows into the Debezium outbox table, alternating between two entities."""
    for n in numbers:
        connection.execute(DEBEZIUM, (UUIDS[n], str(n % 2), f'{{"n": {n}}}'))


def moved_debezium(*numbers: int) -> list[TupleRow]:
    """Returns the jobs expected for these rows of the Debezium outbox table."""
    return [("order.paid", f"order-{n % 2}", f'{{"n": {n}}}', str(UUIDS[n])) for n in numbers]


def move_debezium(connection: Connection[TupleRow], order: str = "") -> None:
    """Forwards new rows and migrates the existing ones, sorted first by `order`."""
    move = snippet(PAGE, "debezium move").replace("ORDER BY ", f"ORDER BY {order}")
    trigger = "CREATE OR REPLACE TRIGGER"
    connection.execute(snippet(PAGE, "debezium forward").replace(trigger, move + trigger).encode())


def test_debezium_trigger_forwards_only_new_rows_once_even_if_installed_twice(
    old: Connection[TupleRow], database: str
) -> None:
    run(old, "debezium table")
    write_debezium(old, 0)
    run(old, "debezium forward", "debezium forward")
    write_debezium(old, 1, 2)
    assert jobs(database) == moved_debezium(1, 2)


def test_debezium_migration_moves_existing_rows_once_and_in_order(old: Connection[TupleRow], database: str) -> None:
    run(old, "debezium table")
    write_debezium(old, 0, 1, 2)
    move_debezium(old)
    write_debezium(old, 3, 4)
    move_debezium(old)
    assert jobs(database) == moved_debezium(0, 1, 2, 3, 4)


def test_null_debezium_payload_becomes_json_null(old: Connection[TupleRow], database: str) -> None:
    run(old, "debezium table", "debezium forward")
    old.execute(DEBEZIUM, (UUIDS[0], "0", None))
    assert jobs(database) == [("order.paid", "order-0", "null", str(UUIDS[0]))]


def test_job_queue_migration_moves_only_waiting_webhook_jobs_once(old: Connection[TupleRow], database: str) -> None:
    old.execute(
        "CREATE TABLE queue_jobs (id bigserial, queue text, state text, args jsonb, run_at timestamptz, priority int)"
    )
    args = '{"destination": "shop", "body": {"n": 1}}'
    for queue, state in (("webhooks", "available"), ("webhooks", "executing"), ("mails", "available")):
        old.execute(
            "INSERT INTO queue_jobs (queue, state, args, run_at, priority) VALUES (%s, %s, %s, '2099-01-01+00', 9)",
            (queue, state, args),
        )
    run(old, "queue move", "queue move")
    assert jobs(database) == [("webhook", None, '{"n": 1}', ANY)]
    with psycopg.connect(database) as connection:
        query = "SELECT destination, priority, run_at = '2099-01-01+00' FROM outbox.job"
        assert connection.execute(query).fetchall() == [("shop", 3, True)]


def payloads(database: str) -> list[str]:
    return [payload for _, _, payload, _ in jobs(database)]


def free_first_rows(old: Connection[TupleRow], table: str) -> None:
    """Deletes the rows with payload 0, so that later rows are stored before earlier ones."""
    old.execute(sql.SQL("DELETE FROM {} WHERE payload = '0'").format(sql.Identifier(table)))
    old.execute(f"VACUUM (INDEX_CLEANUP ON) {table}".encode())


def test_uuid_rows_keep_their_order_across_and_within_transactions(old: Connection[TupleRow], database: str) -> None:
    run(old, "own table")
    old.execute(UUID_IDS)
    for n in range(1, 6):
        old.execute(OWN, ("order", "0"))
        old.execute(OWN, ("order", str(n)))
    old.execute("UPDATE outbox_events SET payload = payload WHERE payload = '1'")
    with old.transaction():
        old.execute(OWN, ("order", "6"))
        with psycopg.connect(old.info.dsn, autocommit=True) as other:
            free_first_rows(other, "outbox_events")
        for n in range(7, 21):
            old.execute(OWN, ("order", str(n)))
    run(old, "own move")
    assert payloads(database) == [str(n) for n in range(1, 21)]


def test_migration_orders_rows_by_integer_id_rather_than_created_at(old: Connection[TupleRow], database: str) -> None:
    run(old, "own table")
    write_own(old, *range(1, 12))
    old.execute("UPDATE outbox_events SET created_at = now() - id * interval '1 s'")
    run(old, "own move")
    assert jobs(database) == moved_own(*range(1, 12))


@pytest.mark.parametrize("created_at", ["'2026-01-01'", "NULL"])
def test_migration_fails_if_the_order_of_uuid_rows_is_unknown(
    old: Connection[TupleRow], database: str, created_at: str
) -> None:
    run(old, "own table")
    old.execute(f"{UUID_IDS}, ALTER created_at DROP NOT NULL, ALTER created_at SET DEFAULT {created_at}".encode())
    write_own(old, 1, 3)
    with pytest.raises(psycopg.errors.RaiseException, match="order of pending rows"):
        run(old, "own move")
    old.execute("ROLLBACK")
    assert jobs(database) == []


@pytest.mark.parametrize(
    "statement",
    [
        "UPDATE outbox_events SET payload = payload",
        "INSERT INTO outbox_events (event_type, aggregate_id, payload) VALUES ('a', 'b', '1'), ('a', 'b', '2')",
    ],
)
def test_migration_fails_for_uuid_rows_written_by_one_statement(old: Connection[TupleRow], statement: str) -> None:
    """Such rows differ only in physical position, which depends on the query plan and on free space."""
    run(old, "own table")
    old.execute(UUID_IDS)
    with old.transaction():
        write_own(old, 1, 3)
    old.execute(statement.encode())
    with pytest.raises(psycopg.errors.RaiseException, match="order of pending rows"):
        run(old, "own move")


@pytest.mark.parametrize(
    ("action", "sent"),
    [
        ("NOTHING", ["1"]),
        ("UPDATE SET payload = excluded.payload", ["1"]),
        ("UPDATE SET payload = excluded.payload, published_at = NULL", ["1", "2", "3"]),
    ],
)
def test_upsert_resends_a_row_only_if_it_resets_published_at(
    old: Connection[TupleRow], database: str, action: str, sent: list[str]
) -> None:
    run(old, "own table", "own move")
    old.execute("ALTER TABLE outbox_events ADD UNIQUE (aggregate_id)")
    for payload in "123":
        old.execute(OWN + f" ON CONFLICT (aggregate_id) DO {action}".encode(), ("order", payload))
    assert jobs(database) == [("order.paid", "order", payload, ANY) for payload in sent]


def test_row_inserted_with_published_at_set_creates_no_job(old: Connection[TupleRow], database: str) -> None:
    run(old, "own table", "own move")
    old.execute("INSERT INTO outbox_events VALUES (1, 'order.paid', 'order', '1', now(), now())")
    assert jobs(database) == []


def test_row_updated_by_another_trigger_creates_one_job(old: Connection[TupleRow], database: str) -> None:
    run(old, "own table", "own move")
    old.execute("""
        CREATE FUNCTION enrich() RETURNS trigger LANGUAGE plpgsql
            AS $$ BEGIN UPDATE outbox_events SET payload = '2' WHERE id = NEW.id; RETURN NULL; END $$;
        CREATE TRIGGER enrich AFTER INSERT ON outbox_events FOR EACH ROW EXECUTE FUNCTION enrich()""")
    old.execute(OWN, ("order", "1"))
    assert payloads(database) == ["2"]


def test_partitioned_outbox_table_is_migrated_and_forwards_new_rows(old: Connection[TupleRow], database: str) -> None:
    old.execute(snippet(PAGE, "own table").replace(");", ") PARTITION BY HASH (id);").encode())
    for n in range(3):
        old.execute(f"CREATE TABLE p{n} PARTITION OF outbox_events FOR VALUES WITH (MODULUS 3, REMAINDER {n})".encode())
    write_own(old, 1, 2, 3)
    run(old, "own move")
    write_own(old, 4, 5, 6)
    run(old, "own move")
    assert jobs(database) == moved_own(1, 2, 3, 4, 5, 6)


def test_migration_waits_for_a_legacy_worker_that_has_locked_rows(old: Connection[TupleRow], database: str) -> None:
    """With a weaker table lock, the migration would deadlock with the worker's UPDATE."""
    run(old, "own table")
    write_own(old, 1, 2)
    with (
        psycopg.connect(old.info.dsn) as worker,
        psycopg.connect(database, autocommit=True) as observer,
        ThreadPoolExecutor(1) as thread,
    ):
        worker.execute(
            "SELECT FROM outbox_events WHERE published_at IS NULL ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED"
        )
        moving = thread.submit(run, old, "own move")
        eventually_sync(lambda: observer.execute(LOCK_WAITS).fetchone() == (1,), every_s=0)
        worker.execute("UPDATE outbox_events SET published_at = now() WHERE id = 1")
        worker.commit()
        moving.result()
    assert jobs(database) == moved_own(2)


def test_migration_with_concurrent_producers_loses_and_duplicates_no_rows(
    old: Connection[TupleRow], database: str
) -> None:
    run(old, "own table")
    old.execute(UUID_IDS)

    def produce(entity: str) -> None:
        with psycopg.connect(old.info.dsn, autocommit=True) as connection:
            for n in range(100):
                connection.execute(OWN, (entity, str(n)))

    with ThreadPoolExecutor(3) as threads:
        producing = threads.map(produce, "abc")
        eventually_sync(lambda: old.execute("SELECT FROM outbox_events").rowcount > 30, every_s=0)
        run(old, "own move")
        list(producing)
    found = jobs(database)
    for entity in "abc":
        assert [int(payload) for _, key, payload, _ in found if key == entity] == list(range(100))


def test_forwarding_trigger_causes_no_serialization_failures(old: Connection[TupleRow], database: str) -> None:
    run(old, "own table", "own move")
    old.execute("VACUUM ANALYZE outbox_events")
    with psycopg.connect(old.info.dsn) as one, psycopg.connect(old.info.dsn) as two:
        one.isolation_level = two.isolation_level = psycopg.IsolationLevel.SERIALIZABLE
        for n, connection in enumerate((one, two, one, two), 1):
            write_own(connection, n)
    assert jobs(database) == moved_own(1, 2, 3, 4)


def test_migration_fails_if_row_level_security_hides_rows(old: Connection[TupleRow]) -> None:
    run(old, "own table")
    old.execute("ALTER TABLE outbox_events ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY")
    with pytest.raises(psycopg.errors.InsufficientPrivilege, match="row-level security"):
        run(old, "own move")


def test_insert_fails_if_row_level_security_added_later_hides_the_new_row(old: Connection[TupleRow]) -> None:
    run(old, "own table", "own move")
    old.execute("ALTER TABLE outbox_events ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY")
    old.execute("CREATE POLICY writers ON outbox_events FOR INSERT WITH CHECK (true)")
    with pytest.raises(psycopg.errors.InsufficientPrivilege, match="would be affected by row-level security"):
        write_own(old, 1)


def create_partitioned_by_published_at(old: Connection[TupleRow]) -> None:
    table = snippet(PAGE, "own table").replace("PRIMARY KEY", "")
    old.execute(table.replace(");", ") PARTITION BY LIST (published_at);").encode())
    old.execute("CREATE TABLE pending PARTITION OF outbox_events FOR VALUES IN (NULL)")
    old.execute("CREATE TABLE published PARTITION OF outbox_events DEFAULT")


def test_forwarding_works_on_a_table_partitioned_by_published_at(old: Connection[TupleRow], database: str) -> None:
    create_partitioned_by_published_at(old)
    write_own(old, 1, 2)
    run(old, "own move")
    write_own(old, 3, 4)
    assert jobs(database) == moved_own(1, 2, 3, 4)


@pytest.mark.parametrize("is_partitioned", [False, True])
def test_migration_fails_if_a_published_table_has_no_replica_identity(
    old: Connection[TupleRow], database: str, *, is_partitioned: bool
) -> None:
    if is_partitioned:
        create_partitioned_by_published_at(old)
    else:
        old.execute(snippet(PAGE, "own table").replace("PRIMARY KEY", "").encode())
    with psycopg.connect(database, autocommit=True) as superuser:
        superuser.execute("CREATE PUBLICATION events FOR TABLE old.outbox_events")
        try:
            with pytest.raises(psycopg.errors.ObjectNotInPrerequisiteState, match="replica identity"):
                run(old, "own move")
        finally:
            old.execute("ROLLBACK")
            superuser.execute("DROP PUBLICATION events")


def test_migration_accepts_a_schema_qualified_table_name(old: Connection[TupleRow], database: str) -> None:
    run(old, "own table")
    old.execute(snippet(PAGE, "own move").replace("outbox_events", "old.outbox_events").encode())
    write_own(old, 1)
    assert jobs(database) == moved_own(1)


def test_sqlalchemy_inserts_still_return_ids_with_the_forwarding_trigger(
    old: Connection[TupleRow], database: str
) -> None:
    run(old, "own table", "own move")
    engine = sqlalchemy.create_engine("postgresql+psycopg://", creator=lambda: psycopg.connect(old.info.dsn))

    class Event:
        id: int

        def __init__(self, n: int) -> None:
            self.event_type, self.aggregate_id, self.payload = "order.paid", f"order-{n % 2}", {"n": n}

    registry = orm.registry()
    registry.map_imperatively(Event, sqlalchemy.Table("outbox_events", registry.metadata, autoload_with=engine))
    with orm.Session(engine) as session, session.begin():
        session.add_all(events := [Event(n) for n in (1, 2, 3)])
        session.flush()
        assert [each.id for each in events] == [1, 2, 3]
    engine.dispose()
    assert jobs(database) == moved_own(1, 2, 3)


class Forwarded:
    """A recipe's legacy table, with nullable text columns. `types` overrides the key and payload column types."""

    def __init__(self, old: Connection[TupleRow], recipe: str, types: tuple[str, str] = ("text", "text")) -> None:
        table, self._trigger, self.name, self.columns = RECIPES[recipe]
        self._old = old
        run(old, table)
        for column, kind in zip(self.columns, ("text", *types), strict=True):
            old.execute(f"ALTER TABLE {self.name} DROP {column}, ADD {column} {kind}".encode())
        old.execute(f"ALTER TABLE {self.name} DROP id, ADD id uuid PRIMARY KEY DEFAULT gen_random_uuid()".encode())
        #: The prefixes that the recipe adds to the topic and to the entity key.
        self.prefixes = ("order.", "order-") if recipe == "debezium" else ("", "")
        if recipe == "debezium":
            old.execute("ALTER TABLE outboxevent ALTER aggregatetype SET DEFAULT 'order'")

    def forward(self) -> None:
        run(self._old, self._trigger)

    def insert(self, connection: Connection[TupleRow], *values: str | None) -> int:
        """Inserts a row into the legacy table, and returns the reported row count."""
        names = map(sql.Identifier, (self.name, *self.columns))
        statement = sql.SQL("INSERT INTO old.{} ({}, {}, {}) VALUES (%s, %s, %s)").format(*names)
        return connection.execute(statement, values).rowcount


@pytest.mark.parametrize("recipe", RECIPES)
@pytest.mark.parametrize(("types", "key"), [(("bigint", "json"), "42"), (("uuid", "varchar(8000)"), str(UUIDS[0]))])
def test_inserts_are_forwarded_for_a_user_without_outbox_privileges(
    old: Connection[TupleRow], app: Connection[TupleRow], database: str, recipe: str, types: tuple[str, str], key: str
) -> None:
    table = Forwarded(old, recipe, types)
    table.forward()
    assert table.insert(app, "paid", key, '{"b":1,"a":2}') == 1
    topic, entity = table.prefixes
    assert [job[:3] for job in jobs(database)] == [(f"{topic}paid", entity + key, '{"b":1,"a":2}')]


@pytest.mark.parametrize("recipe", RECIPES)
def test_lastval_still_returns_the_applications_id(
    old: Connection[TupleRow], app: Connection[TupleRow], recipe: str
) -> None:
    table = Forwarded(old, recipe)
    table.forward()
    old.execute("CREATE SEQUENCE order_ids START 700; GRANT USAGE ON order_ids TO old_app")
    app.execute("SELECT nextval('old.order_ids')")
    for _ in range(2):
        table.insert(app, "paid", "1", "1")
    assert app.execute("SELECT lastval()").fetchone() == (700,)


def test_temporary_table_with_the_same_name_does_not_break_forwarding(
    old: Connection[TupleRow], app: Connection[TupleRow], database: str
) -> None:
    table = Forwarded(old, "own")
    table.forward()
    app.execute("CREATE TEMPORARY TABLE outbox_events (id uuid, published_at timestamptz)")
    table.insert(app, "paid", "1", "1")
    assert payloads(database) == ["1"]


@pytest.mark.parametrize("recipe", RECIPES)
def test_forwarding_converts_invalid_topics_entity_keys_and_null_payloads(
    old: Connection[TupleRow], database: str, recipe: str
) -> None:
    table = Forwarded(old, recipe)
    table.forward()
    topic, entity = table.prefixes
    long = "é" * 255 + "long"
    cases = [
        (("OrderPlaced", "Zoë 注文", "1"), (f"{topic}OrderPlaced", f"{entity}Zoë 注文", "1")),
        (("Order::Placed", "", None), (f"{topic}Order::Placed", None, "null")),
        (("Order Placed", None, "1"), (f"{topic}Order_Placed", None, "1")),
        (("App\\Créé", long, "1"), (f"{topic}App_Cr__", hashlib.sha256((entity + long).encode()).hexdigest(), "1")),
        (("x" * 300, None, "1"), ((topic + "x" * 300)[:255], None, "1")),
        (("::Placed", None, "1"), (f"{topic}::Placed" if topic else "_:Placed", None, "1")),
        (("", None, "1"), (topic or "_", None, "1")),
        ((None, None, "1"), (topic.rstrip(".") or "_", None, "1")),
    ]
    for row, _ in cases:
        table.insert(old, *row)
    assert [job[:3] for job in jobs(database)] == [job for _, job in cases]


@pytest.mark.parametrize("recipe", RECIPES)
def test_payload_check_query_finds_oversized_and_invalid_json_payloads(old: Connection[TupleRow], recipe: str) -> None:
    table = Forwarded(old, recipe)
    check = snippet(PAGE, "check payloads").replace("outbox_events", table.name).encode()
    largest = '"' + "x" * (2**20 - 2) + '"'
    for payload in (largest, largest + " ", None):
        table.insert(old, "paid", "1", payload)
    assert old.execute(check).rowcount == 1
    table.insert(old, "paid", "1", "not JSON")
    with pytest.raises(psycopg.errors.InvalidTextRepresentation):
        old.execute(check)

    old.execute(f"TRUNCATE {table.name}".encode())
    table.forward()
    assert table.insert(old, "paid", "1", largest) == 1
    with pytest.raises(psycopg.errors.CheckViolation, match="job_payload_is_at_most_1_mib"):
        table.insert(old, "paid", "1", largest + " ")
    with pytest.raises(psycopg.errors.InvalidTextRepresentation):
        table.insert(old, "paid", "1", "not JSON")


@pytest.mark.parametrize("recipe", RECIPES)
def test_migration_fails_on_a_missing_column_even_if_the_table_is_empty(old: Connection[TupleRow], recipe: str) -> None:
    table = Forwarded(old, recipe)
    old.execute(f"ALTER TABLE {table.name} RENAME payload TO data".encode())
    with pytest.raises(psycopg.errors.UndefinedColumn):
        table.forward()


@pytest.mark.parametrize("recipe", RECIPES)
def test_migration_fails_on_a_missing_grant_even_if_the_table_is_empty(
    old: Connection[TupleRow], database: str, recipe: str
) -> None:
    table = Forwarded(old, recipe)
    with psycopg.connect(database) as superuser:
        superuser.execute("REVOKE outbox_producer FROM old")
    with pytest.raises(psycopg.errors.InsufficientPrivilege):
        table.forward()


@pytest.mark.parametrize("recipe", RECIPES)
def test_forwarding_trigger_does_not_prevent_altering_or_dropping_the_table(
    old: Connection[TupleRow], database: str, recipe: str
) -> None:
    table = Forwarded(old, recipe)
    table.forward()
    table.insert(old, "paid", "1", "1")  # Caches the trigger's plans, as on a pooled connection.
    changes = [f"ALTER {column} TYPE varchar(99)" for column in ("id", *table.columns[:2])]
    changes.append("ALTER published_at TYPE timestamp" if recipe == "own" else "ALTER aggregatetype TYPE text")
    changes.append("ALTER payload TYPE jsonb USING payload::jsonb, ADD extra int")
    old.execute(f"ALTER TABLE {table.name} {', '.join(changes)}".encode())
    table.insert(old, "paid", "1", "2")
    old.execute(f"DROP TABLE {table.name}".encode())
    assert payloads(database) == ["1", "2"]


@pytest.mark.parametrize("recipe", RECIPES)
def test_renamed_legacy_table_still_forwards_rows(old: Connection[TupleRow], database: str, recipe: str) -> None:
    table = Forwarded(old, recipe)
    table.forward()
    old.execute(f'ALTER TABLE {table.name} RENAME TO "Legacy Events"'.encode())
    table.name = "Legacy Events"
    table.insert(old, "paid", "1", "1")
    assert payloads(database) == ["1"]


def test_debezium_row_is_forwarded_once_despite_a_conflicting_insert_and_a_delete(
    old: Connection[TupleRow], database: str
) -> None:
    run(old, "debezium table", "debezium forward")
    with old.transaction():
        write_debezium(old, 0)
        old.execute(DEBEZIUM + b" ON CONFLICT DO NOTHING", (UUIDS[0], "0", "1"))
        old.execute("DELETE FROM outboxevent")
    assert jobs(database) == moved_debezium(0)


def test_debezium_rows_stored_in_vacuumed_space_are_migrated_in_order(old: Connection[TupleRow], database: str) -> None:
    run(old, "debezium table")
    old.execute(DEBEZIUM, (uuid.uuid4(), "0", "0"))
    write_debezium(old, 0, 1)
    free_first_rows(old, "outboxevent")
    with old.transaction():
        write_debezium(old, 2, 3, 4)
    move_debezium(old)
    assert jobs(database) == moved_debezium(0, 1, 2, 3, 4)


def test_quarkus_outbox_rows_are_migrated_in_timestamp_order(old: Connection[TupleRow], database: str) -> None:
    run(old, "debezium table")
    old.execute(
        "ALTER TABLE outboxevent ALTER payload TYPE varchar(8000), ADD tracingspancontext varchar(256),"
        """ ADD "timestamp" timestamp NOT NULL DEFAULT '2026-01-01'"""
    )
    write_debezium(old, 2, 0, 1)
    old.execute("""UPDATE outboxevent SET "timestamp" = '2026-01-01'::date + (payload::json ->> 'n')::int""")
    move_debezium(old, '"timestamp", ')
    assert jobs(database) == moved_debezium(0, 1, 2)


QUEUE = """
    CREATE TYPE job_state AS ENUM ('available', 'scheduled', 'executing', 'retryable', 'completed');
    CREATE TABLE queue_jobs (
        id uuid DEFAULT gen_random_uuid(), queue text DEFAULT 'webhooks', state job_state DEFAULT 'scheduled',
        args jsonb DEFAULT '{"destination": "shop", "body": 1}', run_at timestamp DEFAULT '2099-01-01', priority int)
"""


def test_migrated_scheduled_and_retryable_queue_jobs_keep_their_run_at(
    old: Connection[TupleRow], database: str
) -> None:
    old.execute(QUEUE)
    old.execute("INSERT INTO queue_jobs (state) SELECT unnest(enum_range(NULL::job_state))")
    old.execute("SET TIME ZONE INTERVAL '9 hours'")
    run(old, "queue move")
    assert old.execute("SELECT state FROM queue_jobs ORDER BY state").fetchall() == [("executing",), ("completed",)]
    with psycopg.connect(database) as connection:
        query = "SELECT priority, run_at = '2099-01-01 00:00+00' FROM outbox.job"
        assert connection.execute(query).fetchall() == [(1, True)] * 3


def test_queue_job_gets_a_new_key_if_a_restore_repeats_its_id(old: Connection[TupleRow], database: str) -> None:
    old.execute(f"{QUEUE}; ALTER TABLE queue_jobs DROP id, ADD id bigint")
    for _ in range(2):
        old.execute("INSERT INTO queue_jobs (id, state) VALUES (1, 'available')")
        run(old, "queue move")
    assert len({key for *_, key in jobs(database)}) == 2


@pytest.mark.parametrize("args", ['{"body": 1}', '{"destination": "shop"}'])
def test_queue_job_without_destination_or_body_aborts_the_migration(old: Connection[TupleRow], args: str) -> None:
    old.execute(QUEUE)
    old.execute("INSERT INTO queue_jobs (args) VALUES (DEFAULT), (%s)", (args,))
    with pytest.raises(psycopg.errors.CheckViolation):
        run(old, "queue move")
    old.execute("ROLLBACK")
    assert old.execute("SELECT FROM queue_jobs").rowcount == 2


@pytest.mark.long
async def test_migrated_and_forwarded_rows_with_converted_values_are_delivered(
    old: Connection[TupleRow], installation: Installation, receiver: Receiver
) -> None:
    installation.configure({"shop": {"url": receiver.url("/"), "topics": ["Order::Placed", "Order_Placed"]}})
    await installation.succeed("sync")
    table = Forwarded(old, "own")
    table.insert(old, "Order::Placed", "Zoë\n注文", None)
    table.forward()
    table.insert(old, "Order Placed", "Zoë\n注文", "1")
    await installation.start()
    assert [each.headers["Relay-Topic"] for each in await receiver.wait_for(2)] == ["Order::Placed", "Order_Placed"]


WEBHOOK = """
    CREATE TABLE orders (id uuid NOT NULL, note text);
    CREATE FUNCTION http_request() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';
    CREATE TRIGGER my_webhook AFTER INSERT ON orders FOR EACH ROW EXECUTE FUNCTION http_request()
"""


def test_supabase_recipe_fails_without_a_primary_key_and_keeps_the_old_webhook(old: Connection[TupleRow]) -> None:
    old.execute(WEBHOOK)
    with pytest.raises(psycopg.Error, match="primary key"):
        run(old, "supabase")
    old.execute("ROLLBACK")
    assert old.execute("SELECT tgname FROM pg_trigger WHERE tgrelid = 'orders'::regclass").fetchall() == [
        ("my_webhook",)
    ]


def test_supabase_recipe_omits_an_oversized_row_instead_of_failing_the_insert(
    old: Connection[TupleRow], app: Connection[TupleRow], database: str
) -> None:
    old.execute(f"{WEBHOOK}; ALTER TABLE orders ADD PRIMARY KEY (id)")
    run(old, "supabase")
    try:
        for _ in range(2):
            app.execute("INSERT INTO old.orders VALUES (%s, repeat('x', 2000000)) ON CONFLICT DO NOTHING", UUIDS[:1])
    finally:
        old.execute("SELECT outbox.stop_capture('orders')")
    assert ["omitted" in payload for payload in payloads(database)] == [True]
