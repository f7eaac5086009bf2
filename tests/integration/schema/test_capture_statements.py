"""A capture does not change the behavior of any kind of statement, and emits events in the order of the writes."""
# ruff: noqa: S608

import pytest
from psycopg import errors

from tests.support.postgres_versions import ONLY_STANDARD_STRINGS
from tests.support.schema.captured import PARTITIONED, Shop, fetch_value

CAPTURE = "SELECT outbox.capture('orders')"


def changes(shop: Shop) -> list[tuple]:
    """Returns the operation, the id and the total of each event."""
    return [(each["op"], each["row"]["id"], each["row"]["total"]) for each in shop.payloads()]


def needs(shop: Shop, major: int) -> None:
    if shop.admin.info.server_version < major * 10000:
        pytest.skip(f"needs PostgreSQL {major}")


@pytest.mark.parametrize("user", ["capture_writer", None], ids=["writer", "superuser"])
def test_lastval_returns_the_new_row_id_rather_than_a_job_id(shop: Shop, user: str | None) -> None:
    shop.owner.execute(f"{CAPTURE}; SELECT setval('orders_id_seq', 7000)")
    session = shop.connect(user)
    session.execute("INSERT INTO orders (total) VALUES (1), (2)")
    assert fetch_value(session, "SELECT lastval()") == 7002
    for statement in ("UPDATE orders SET total = 3", "UPDATE orders SET id = -id", "DELETE FROM orders"):
        session.execute(statement)
        assert fetch_value(session, "SELECT lastval()") == 7002


def test_each_session_keeps_its_own_lastval(shop: Shop) -> None:
    shop.owner.execute(CAPTURE)
    for session in (shop.writer, shop.owner):
        session.execute("INSERT INTO orders DEFAULT VALUES")
    assert [fetch_value(session, "SELECT lastval()") for session in (shop.writer, shop.owner)] == [1, 2]


def test_lastval_fails_instead_of_returning_a_job_id_if_the_writer_used_no_sequence(shop: Shop) -> None:
    shop.owner.execute(CAPTURE)
    shop.writer.execute("INSERT INTO orders VALUES (1), (2)")
    with pytest.raises((errors.ObjectNotInPrerequisiteState, errors.InsufficientPrivilege)):
        shop.writer.execute("SELECT lastval()")


def test_captured_table_is_writable_with_exit_on_error_enabled(shop: Shop) -> None:
    shop.owner.execute(CAPTURE)
    shop.writer.execute("SET exit_on_error = on")
    shop.writer.execute("INSERT INTO orders VALUES (1)")
    assert shop.lanes() == [("orders.created", "orders:1")]


def test_capture_does_not_affect_returning_or_row_counts(shop: Shop) -> None:
    shop.owner.execute(CAPTURE)
    for statement, status in [
        ("INSERT INTO orders (total) VALUES (5), (5)", "INSERT 0 2"),
        ("UPDATE orders SET total = 6", "UPDATE 2"),
        ("UPDATE orders SET total = 6", "UPDATE 2"),
        ("DELETE FROM orders", "DELETE 2"),
    ]:
        cursor = shop.writer.execute(f"{statement} RETURNING id")
        assert (cursor.statusmessage, cursor.fetchall()) == (status, [(1,), (2,)])


def test_capture_does_not_change_the_writers_session_settings(shop: Shop) -> None:
    settings = "SELECT jsonb_object_agg(name, setting) FROM pg_settings WHERE name !~ '^plpgsql'"
    shop.owner.execute(CAPTURE)
    shop.writer.execute("BEGIN; SET timezone = 'Asia/Kathmandu'; SET datestyle = 'German'; SET bytea_output = 'escape'")
    before = fetch_value(shop.writer, settings)
    shop.writer.execute("INSERT INTO orders VALUES (1)")
    assert fetch_value(shop.writer, settings) == before


def test_events_are_identical_regardless_of_session_settings(shop: Shop) -> None:
    shop.owner.execute("""
        CREATE TABLE visit (at timestamptz PRIMARY KEY, took interval, share float8, raw bytea,
                            days daterange, t regclass);
        SELECT outbox.capture('visit', as_text => '{share}')""")
    unusual = shop.connect("capture_writer")
    unusual.execute("""
        SET timezone = 'Asia/Kathmandu'; SET datestyle = 'German'; SET intervalstyle = 'sql_standard';
        SET extra_float_digits = -3; SET bytea_output = 'escape'; SET quote_all_identifiers = on; SET search_path = '';
        SET array_nulls = off; SET transform_null_equals = on""")
    if unusual.info.server_version < ONLY_STANDARD_STRINGS:
        unusual.execute("SET standard_conforming_strings = off")
    row = "'2026-01-02 03:04+00', 'P1DT2H', 0.1::float8 + 0.2, 'abc', '[2026-01-02,)', 'app.orders'"
    seen = []
    for session in (shop.writer, unusual):
        session.execute(f"INSERT INTO app.visit VALUES ({row}); UPDATE app.visit SET share = 1; DELETE FROM app.visit")
        seen.append(shop.events())
    assert len(seen[0]) == 3
    assert seen[0] == seen[1]


@pytest.mark.parametrize("table", ["", PARTITIONED], ids=["plain", "partitioned"])
def test_copy_emits_a_created_event_per_row(shop: Shop, table: str) -> None:
    shop.owner.execute(table + CAPTURE)
    with shop.writer.cursor() as cursor:
        with cursor.copy("COPY orders (id, total) FROM STDIN") as copy:
            copy.write("1\t5\n2\t6\n")
        assert cursor.rowcount == 2
    assert changes(shop) == [("created", 1, 5), ("created", 2, 6)]


@pytest.mark.parametrize("table", ["", PARTITIONED], ids=["plain", "partitioned"])
@pytest.mark.parametrize(
    ("action", "first"), [("NOTHING", []), ("UPDATE SET total = excluded.total", [("updated", 1, 6)])]
)
def test_insert_on_conflict_emits_events_only_for_written_rows(
    shop: Shop, table: str, action: str, first: list
) -> None:
    shop.owner.execute(f"{table} INSERT INTO orders (id, total) VALUES (1, 5); {CAPTURE}")
    shop.writer.execute(f"INSERT INTO orders (id, total) VALUES (1, 6), (2, 6) ON CONFLICT (id) DO {action}")
    assert changes(shop) == [*first, ("created", 2, 6)]


@pytest.mark.parametrize("table", ["", PARTITIONED], ids=["plain", "partitioned"])
def test_merge_emits_events_for_inserted_updated_and_deleted_rows(shop: Shop, table: str) -> None:
    needs(shop, 15)
    shop.owner.execute(f"{table} INSERT INTO orders (id, total) VALUES (1, 5), (2, 5), (3, 5); {CAPTURE}")
    cursor = shop.writer.execute("""
        MERGE INTO orders USING generate_series(1, 4) AS s (n) ON id = n
        WHEN MATCHED AND n = 1 THEN UPDATE SET total = 6
        WHEN MATCHED AND n = 2 THEN DELETE
        WHEN MATCHED THEN UPDATE SET id = 103
        WHEN NOT MATCHED THEN INSERT (id, total) VALUES (n, 7)""")
    assert cursor.rowcount == 4
    expected = [("updated", 1, 6), ("deleted", 2, 5), ("deleted", 3, 5), ("created", 103, 5), ("created", 4, 7)]
    assert sorted(changes(shop)) == sorted(expected)


def test_cascade_emits_events_even_if_the_writer_has_no_privileges_on_the_child_table(shop: Shop) -> None:
    shop.owner.execute("""
        CREATE TABLE line (id int PRIMARY KEY, total int REFERENCES orders ON UPDATE CASCADE ON DELETE CASCADE);
        REVOKE ALL ON line FROM capture_writer;
        INSERT INTO orders VALUES (1); INSERT INTO line VALUES (9, 1); SELECT outbox.capture('line')""")
    shop.writer.execute("UPDATE orders SET id = 2; DELETE FROM orders")
    assert changes(shop) == [("updated", 9, 2), ("deleted", 9, 2)]


@pytest.mark.parametrize("table", ["", PARTITIONED], ids=["plain", "partitioned"])
@pytest.mark.parametrize(("kind", "major"), [("STORED", 14), ("VIRTUAL", 18)])
def test_events_include_generated_column_values(shop: Shop, table: str, kind: str, major: int) -> None:
    needs(shop, major)
    shop.owner.execute(f"{table} {CAPTURE}; ALTER TABLE orders ADD twice int GENERATED ALWAYS AS (2 * total) {kind}")
    shop.writer.execute("INSERT INTO orders (total) VALUES (5); UPDATE orders SET total = 6; DELETE FROM orders")
    assert [(each["row"]["twice"], each.get("old")) for each in shop.payloads()] == [
        (10, None),
        (12, {"total": 5, "twice": 10}),
        (12, None),
    ]


def test_error_in_a_virtual_generated_column_fails_the_write(shop: Shop) -> None:
    needs(shop, 18)
    shop.owner.execute(f"{CAPTURE}; ALTER TABLE orders ADD share int GENERATED ALWAYS AS (100 / total) VIRTUAL")
    with pytest.raises(errors.DivisionByZero):
        shop.writer.execute("INSERT INTO orders (total) VALUES (0)")


def test_row_level_security_still_applies_and_does_not_hide_events(shop: Shop) -> None:
    shop.owner.execute(f"""
        ALTER TABLE orders ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
        CREATE POLICY blind ON orders FOR INSERT WITH CHECK (total > 0); {CAPTURE}""")
    shop.writer.execute("INSERT INTO orders (id, total) VALUES (1, 5)")
    with pytest.raises(errors.InsufficientPrivilege, match="row-level security"):
        shop.writer.execute("INSERT INTO orders (id, total) VALUES (2, 5), (3, 0)")
    assert fetch_value(shop.writer, "SELECT count(*) FROM orders") == 0
    assert changes(shop) == [("created", 1, 5)]


def test_rolled_back_change_emits_no_event(shop: Shop) -> None:
    shop.owner.execute(CAPTURE)
    shop.writer.execute("BEGIN; INSERT INTO orders VALUES (1); ROLLBACK")
    shop.writer.execute("BEGIN; INSERT INTO orders VALUES (2); SAVEPOINT s; DELETE FROM orders; ROLLBACK TO s; COMMIT")
    assert shop.lanes() == [("orders.created", "orders:2")]


def test_write_fails_if_its_job_cannot_be_inserted(shop: Shop) -> None:
    shop.owner.execute(CAPTURE)
    shop.writer.execute("SET lock_timeout = '1ms'")
    with shop.admin.transaction():
        shop.admin.execute("LOCK TABLE outbox.job")
        with pytest.raises(errors.LockNotAvailable):
            shop.writer.execute("INSERT INTO orders VALUES (1)")
    assert fetch_value(shop.owner, "SELECT count(*) FROM orders") == 0


def test_capture_inserts_jobs_without_a_subtransaction_per_row(shop: Shop) -> None:
    shop.owner.execute(CAPTURE)
    shop.writer.execute("INSERT INTO orders (total) SELECT generate_series(1, 100)")
    assert fetch_value(shop.admin, "SELECT count(DISTINCT xmin::text) FROM outbox.job") == 1


@pytest.mark.parametrize("level", ["REPEATABLE READ", "SERIALIZABLE"])
def test_transaction_started_before_the_capture_emits_events(shop: Shop, level: str) -> None:
    shop.writer.execute(f"BEGIN ISOLATION LEVEL {level}; SELECT 1")
    shop.owner.execute(CAPTURE)
    shop.writer.execute("INSERT INTO orders VALUES (1), (2); COMMIT")
    assert changes(shop) == [("created", 1, None), ("created", 2, None)]


def test_capture_emits_events_with_track_counts_off(shop: Shop) -> None:
    shop.owner.execute(CAPTURE)
    shop.admin.execute("SET track_counts = off; SET SESSION AUTHORIZATION capture_writer")
    shop.admin.execute("INSERT INTO orders VALUES (1); RESET SESSION AUTHORIZATION")
    assert changes(shop) == [("created", 1, None)]


@pytest.mark.parametrize(
    "statement",
    [
        "TRUNCATE orders",
        "ALTER TABLE orders DETACH PARTITION low",
        "DROP TABLE low",
        (
            "CREATE TABLE far (LIKE orders); INSERT INTO far VALUES (200); "
            "ALTER TABLE orders ATTACH PARTITION far FOR VALUES FROM (200) TO (300)"
        ),
        "ALTER TABLE orders ADD later int DEFAULT random()",
        "ALTER TABLE low DISABLE TRIGGER USER; DELETE FROM orders",
        "SET LOCAL session_replication_role = replica; DELETE FROM orders",
    ],
)
def test_truncate_ddl_and_writes_with_triggers_disabled_emit_no_events(shop: Shop, statement: str) -> None:
    shop.owner.execute(f"{PARTITIONED} INSERT INTO orders VALUES (1); {CAPTURE}")
    shop.admin.execute(statement)
    assert shop.events() == []


@pytest.mark.parametrize(
    "partition",
    [
        "CREATE TABLE far PARTITION OF orders FOR VALUES FROM (200) TO (300)",
        (
            "CREATE TABLE far (gone int, total int, account text, id int NOT NULL, status text); "
            "ALTER TABLE far DROP gone; ALTER TABLE orders ATTACH PARTITION far FOR VALUES FROM (200) TO (300)"
        ),
        (
            "CREATE TABLE far PARTITION OF orders FOR VALUES FROM (200) TO (300) PARTITION BY HASH (id); "
            "CREATE TABLE deep PARTITION OF far FOR VALUES WITH (MODULUS 1, REMAINDER 0)"
        ),
    ],
    ids=["created", "attached with other column numbers", "two levels"],
)
def test_new_partition_is_captured_even_if_its_creator_lacks_the_producer_role(shop: Shop, partition: str) -> None:
    shop.owner.execute(PARTITIONED + CAPTURE)
    shop.admin.execute("ALTER TABLE orders OWNER TO capture_writer; GRANT CREATE ON SCHEMA app TO capture_writer")
    shop.writer.execute(partition)
    shop.writer.execute("INSERT INTO far (id, total) VALUES (200, 5); UPDATE orders SET total = 6; DELETE FROM far")
    assert [(each["table"], each["op"], each["row"]) for each in shop.payloads()] == [
        ("orders", op, {"id": 200, "status": None, "total": total, "account": None})
        for op, total in [("created", 5), ("updated", 6), ("deleted", 6)]
    ]


@pytest.mark.parametrize("referenced", ["", "CREATE TABLE line (id int REFERENCES orders ON UPDATE CASCADE);"])
def test_row_moved_between_partitions_emits_one_deleted_and_one_created_event(shop: Shop, referenced: str) -> None:
    shop.owner.execute(f"{PARTITIONED} {referenced} INSERT INTO orders (id, total) VALUES (1, 5); {CAPTURE}")
    assert shop.writer.execute("UPDATE orders SET id = 101, total = 6").rowcount == 1
    assert changes(shop) == [("deleted", 1, 5), ("created", 101, 6)]


@pytest.mark.parametrize("captured", ["middle", "leaf"])
def test_partition_can_be_captured_without_its_parent(shop: Shop, captured: str) -> None:
    shop.owner.execute(f"""{PARTITIONED}
        CREATE TABLE middle PARTITION OF orders FOR VALUES FROM (200) TO (300) PARTITION BY RANGE (id);
        CREATE TABLE leaf PARTITION OF middle DEFAULT; SELECT outbox.capture('{captured}')""")
    shop.writer.execute("INSERT INTO orders VALUES (1); UPDATE orders SET id = 200; UPDATE orders SET id = 2")
    assert changes(shop) == [("created", 200, None), ("deleted", 200, None)]


def test_partition_emits_events_until_its_concurrent_detach_is_finalized(shop: Shop) -> None:
    shop.owner.execute(PARTITIONED + CAPTURE)
    # DETACH PARTITION CONCURRENTLY times out waiting for this transaction, which leaves the detach pending.
    shop.writer.execute("BEGIN; TABLE orders")
    shop.owner.execute("SET lock_timeout = '20ms'")
    with pytest.raises(errors.LockNotAvailable):
        shop.owner.execute("ALTER TABLE orders DETACH PARTITION low CONCURRENTLY")
    shop.writer.execute("INSERT INTO low VALUES (1); COMMIT")
    shop.owner.execute("RESET lock_timeout; ALTER TABLE orders DETACH PARTITION low FINALIZE")
    shop.writer.execute("INSERT INTO low VALUES (2)")
    assert changes(shop) == [("created", 1, None)]


@pytest.mark.parametrize("name", ["a_first", "z_last"])
@pytest.mark.parametrize(
    "trigger",
    [
        "TRIGGER {} AFTER UPDATE ON orders FOR EACH ROW",
        "TRIGGER {} AFTER UPDATE ON orders FOR EACH STATEMENT",
        "CONSTRAINT TRIGGER {} AFTER UPDATE ON orders INITIALLY DEFERRED FOR EACH ROW",
    ],
)
def test_events_stay_in_order_when_an_application_trigger_updates_the_rows_again(
    shop: Shop, trigger: str, name: str
) -> None:
    shop.owner.execute(f"""
        INSERT INTO orders (total) VALUES (0), (0); {CAPTURE};
        CREATE FUNCTION again() RETURNS trigger LANGUAGE plpgsql AS $$
        BEGIN
            IF EXISTS (SELECT FROM orders WHERE total < 3) THEN UPDATE orders SET total = total + 1; END IF;
            RETURN NULL;
        END $$;
        CREATE {trigger.format(name)} EXECUTE FUNCTION again()""")
    shop.writer.execute("UPDATE orders SET total = 1")
    found = changes(shop)
    assert [[total for _, row, total in found if row == lane] for lane in (1, 2)] == [[1, 2, 3]] * 2


def test_row_deleted_by_an_after_insert_trigger_emits_created_before_deleted(shop: Shop) -> None:
    shop.owner.execute(f"""{CAPTURE};
        CREATE FUNCTION undo() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN DELETE FROM orders; RETURN NULL; END';
        CREATE TRIGGER a_undo AFTER INSERT ON orders FOR EACH ROW EXECUTE FUNCTION undo()""")
    shop.writer.execute("INSERT INTO orders VALUES (1), (2)")
    assert [each[:2] for each in changes(shop)] == [("created", 1), ("created", 2), ("deleted", 1), ("deleted", 2)]


def test_events_reflect_changes_made_by_a_before_trigger(shop: Shop) -> None:
    shop.owner.execute(f"""{CAPTURE};
        CREATE FUNCTION tidy() RETURNS trigger LANGUAGE plpgsql AS $$
        BEGIN IF NEW.id = 2 THEN RETURN NULL; END IF; NEW.total := 9; RETURN NEW; END $$;
        CREATE TRIGGER z_tidy BEFORE INSERT ON orders FOR EACH ROW EXECUTE FUNCTION tidy()""")
    shop.writer.execute("INSERT INTO orders VALUES (1), (2)")
    assert changes(shop) == [("created", 1, 9)]
