"""Writing to a captured table requires no outbox privileges, and a capture gives no role additional privileges."""
# ruff: noqa: S608

import pytest
from psycopg import errors

from tests.support.schema.captured import Shop, fetch_value

CAPTURE = "SELECT outbox.capture('orders');"
FAULT = "capture-fault"


def call(table: str = "orders", topic: str = "orders") -> str:
    """Returns a SQL call of `outbox_capture.write`, the function that the triggers use, with a forged event."""
    event = "ROW('created', '1', 'acme', false, '{}', NULL)::outbox_capture.event"
    return f"outbox_capture.write('{table}'::regclass, '{topic}', ARRAY[{event}])"


def test_writing_a_captured_table_requires_only_the_usual_table_privileges(shop: Shop) -> None:
    shop.owner.execute(f"""{CAPTURE} REVOKE ALL ON orders, orders_id_seq FROM capture_writer;
        GRANT INSERT (id), UPDATE (total), DELETE ON orders TO capture_writer""")
    shop.writer.execute("INSERT INTO orders VALUES (1); UPDATE orders SET total = 1; DELETE FROM orders")
    assert [each["op"] for each in shop.payloads()] == ["created", "updated", "deleted"]


@pytest.mark.parametrize(
    "statement",
    [
        f"SELECT {call()}",
        "INSERT INTO outbox.job (topic, payload) VALUES ('x', '{}')",
        "SELECT id FROM outbox.job",
        "SELECT outbox.stop_capture('orders')",
        "SELECT outbox.capture_snapshot(t.*) FROM orders t",
        "SELECT setval(oid, 1) FROM pg_class WHERE relname = 'last_id'",
        "CREATE TRIGGER mine AFTER INSERT ON orders FOR EACH ROW EXECUTE FUNCTION outbox_capture.never()",
    ],
)
def test_writing_a_captured_table_grants_no_access_to_outbox_objects(shop: Shop, statement: str) -> None:
    shop.owner.execute(CAPTURE)
    shop.writer.execute("BEGIN; INSERT INTO orders VALUES (1)")
    with pytest.raises(errors.InsufficientPrivilege):
        shop.writer.execute(statement)


@pytest.mark.parametrize("function", ["capture", "stop_capture", "skip_capture"])
def test_producer_that_does_not_own_the_table_cannot_change_its_capture(shop: Shop, function: str) -> None:
    shop.owner.execute(f"{CAPTURE} GRANT ALL ON orders TO schema_producer")
    with pytest.raises(errors.InsufficientPrivilege, match="must be owner"):
        shop.connect("schema_producer").execute(f"SELECT outbox.{function}('orders')")


def test_table_owner_without_the_producer_role_cannot_create_a_capture(shop: Shop) -> None:
    shop.admin.execute("ALTER TABLE orders OWNER TO capture_analyst")
    with pytest.raises(errors.InsufficientPrivilege, match="function capture"):
        shop.connect("capture_analyst").execute(CAPTURE)


def test_non_owner_cannot_skip_the_capture_even_for_a_cascaded_delete(shop: Shop) -> None:
    shop.owner.execute(f"""
        CREATE TABLE line (id int PRIMARY KEY REFERENCES orders ON DELETE CASCADE);
        INSERT INTO orders VALUES (1); INSERT INTO line VALUES (1); {CAPTURE} SELECT outbox.capture('line')""")
    shop.writer.execute("""
        SELECT set_config('outbox.skip_capture', format('%s:%s %1$s:%3$s', pg_current_xact_id(),
                                                        'orders'::regclass::oid, 'line'::regclass::oid), true);
        DELETE FROM orders""")
    assert shop.lanes() == [("orders.deleted", "orders:1"), ("line.deleted", "line:1")]


def test_user_defined_json_cast_runs_as_the_writing_role(shop: Shop) -> None:
    shop.owner.execute(f"""
        CREATE TYPE who AS ENUM ('me');
        CREATE FUNCTION tell(who) RETURNS json LANGUAGE sql RETURN to_json(current_user::text);
        CREATE CAST (who AS json) WITH FUNCTION tell(who);
        ALTER TABLE orders ADD runner who DEFAULT 'me'; {CAPTURE}""")
    shop.writer.execute("INSERT INTO orders VALUES (1)")
    assert [each["row"]["runner"] for each in shop.payloads()] == ["capture_writer"]


def test_capture_triggers_ignore_objects_on_the_writers_search_path(shop: Shop) -> None:
    shop.owner.execute(f"""{CAPTURE}
        CREATE FUNCTION to_jsonb(orders) RETURNS jsonb LANGUAGE sql RETURN '{{"id": 666}}'::jsonb;
        CREATE FUNCTION starts_with(text, text) RETURNS boolean LANGUAGE sql RETURN true""")
    shop.writer.execute("CREATE TEMP TABLE pg_trigger (); SET search_path = pg_temp, app, pg_catalog")
    shop.writer.execute("INSERT INTO orders VALUES (1)")
    assert shop.lanes() == [("orders.created", "orders:1")]


def test_debug_print_plan_does_not_leak_a_column_that_the_writer_cannot_read(shop: Shop) -> None:
    shop.owner.execute(f"""INSERT INTO orders (account) VALUES ('hidden'); {CAPTURE}
        REVOKE ALL ON orders FROM capture_writer; GRANT UPDATE (status) ON orders TO capture_writer""")
    words: list[str] = []
    shop.writer.add_notice_handler(lambda notice: words.extend((notice.message_detail or "").split()))
    shop.writer.execute("SET client_min_messages = log; SET debug_print_plan = on")
    shop.writer.execute("UPDATE orders SET status = 'known'")
    # debug_print_plan prints each constant as a list of decimal byte values.
    known, hidden = (" ".join(map(str, text)) in " ".join(words) for text in (b"known", b"hidden"))
    assert (known, hidden) == (True, False)


def test_replaced_trigger_lists_the_capture_as_disabled_until_recaptured(shop: Shop) -> None:
    shop.owner.execute(CAPTURE)
    shop.writer.execute("""
        CREATE OR REPLACE TRIGGER outbox_capture_update BEFORE UPDATE ON orders
            FOR EACH ROW EXECUTE FUNCTION suppress_redundant_updates_trigger()""")
    assert fetch_value(shop.owner, "SELECT enabled FROM outbox.captures()") is False
    shop.owner.execute(CAPTURE)
    assert fetch_value(shop.owner, "SELECT enabled FROM outbox.captures()") is True


@pytest.mark.parametrize("function", ["lock('mine', NULL, false)", "save('mine', NULL, '{}', 0)"], ids=["read", "end"])
def test_producer_cannot_access_another_tables_snapshot_by_forging_its_topic(shop: Shop, function: str) -> None:
    shop.owner.execute(f"{CAPTURE} SELECT outbox.snapshot_lock('orders', NULL, true)")
    other = shop.connect("schema_producer")
    other.execute("""
        BEGIN; CREATE TEMP TABLE mine ();
        CREATE TRIGGER outbox_capture AFTER TRUNCATE ON mine
            EXECUTE FUNCTION outbox_capture.definition('other', '{"topic": "orders"}')""")
    with pytest.raises(errors.DuplicateObject, match=r"app\.orders has the topic"):
        other.execute(f"SELECT outbox.snapshot_{function}")


def test_last_id_sequence_does_not_retain_the_inserted_row_id(shop: Shop) -> None:
    shop.owner.execute(f"{CAPTURE} SELECT setval('orders_id_seq', 7000)")
    shop.writer.execute("INSERT INTO orders DEFAULT VALUES")
    assert fetch_value(shop.admin, "SELECT last_value FROM outbox_capture.last_id") == 0


@pytest.mark.parametrize("level", ["READ COMMITTED", "REPEATABLE READ"])
@pytest.mark.parametrize(
    "statement",
    [
        f"SELECT {call()}",
        f"CREATE TEMP VIEW v AS SELECT {call()}; TABLE v",
        f"CREATE TEMP TABLE mine AS SELECT 1; SELECT {call('mine')}",
        (
            "CREATE TEMP TABLE mine (); CREATE TRIGGER outbox_capture AFTER TRUNCATE ON mine "
            "EXECUTE FUNCTION outbox_capture.definition('orders', '{}')"
        ),
        (
            "CREATE TEMP TABLE mine AS SELECT 1; CREATE TRIGGER outbox_capture AFTER TRUNCATE ON mine "
            f"EXECUTE FUNCTION outbox_capture.never('orders', '{{}}'); SELECT {call('mine')}"
        ),
    ],
    ids=["directly", "through a view", "for its own table", "with its own definition", "with a lookalike"],
)
def test_pg_read_all_data_member_cannot_insert_a_job_through_capture_functions(
    shop: Shop, statement: str, level: str
) -> None:
    shop.owner.execute(CAPTURE)
    with pytest.raises(errors.InsufficientPrivilege, match="permission denied for function outbox_capture"):
        shop.connect("capture_analyst").execute(f"BEGIN ISOLATION LEVEL {level}; {statement}")


@pytest.mark.parametrize("user", ["capture_writer", None], ids=["another login", "superuser"])
@pytest.mark.parametrize("table", ["orders", "mine"])
def test_forged_event_in_a_view_goes_to_capture_fault_when_another_role_reads_the_view(
    shop: Shop, user, table: str
) -> None:
    shop.owner.execute(f"{CAPTURE} GRANT CREATE ON SCHEMA app TO capture_analyst")
    shop.connect("capture_analyst").execute(
        f"CREATE TABLE mine (); CREATE VIEW v AS SELECT {call(table)}; GRANT ALL ON mine, v TO PUBLIC"
    )
    shop.connect(user).execute(
        "BEGIN ISOLATION LEVEL REPEATABLE READ; INSERT INTO mine DEFAULT VALUES; TABLE v; COMMIT"
    )
    assert [(each.tenant, each.destination) for each in shop.events()] == [(None, FAULT)]


def test_read_only_role_cannot_forge_an_event_from_a_transaction_older_than_the_capture(shop: Shop) -> None:
    analyst = shop.connect("capture_analyst")
    analyst.execute("BEGIN ISOLATION LEVEL REPEATABLE READ; CREATE TEMP TABLE mine AS SELECT 1")
    shop.owner.execute(CAPTURE)
    with pytest.raises(errors.SerializationFailure):
        analyst.execute(f"SELECT {call('mine')}")


def test_writing_a_captured_table_does_not_allow_forging_events_with_another_topic(shop: Shop) -> None:
    shop.owner.execute(f"{CAPTURE} GRANT INSERT ON orders TO capture_analyst")
    with pytest.raises(errors.InsufficientPrivilege, match="outbox_capture"):
        shop.connect("capture_analyst").execute(f"INSERT INTO orders VALUES (1); SELECT {call(topic='order')}")


def test_role_with_insert_only_on_a_view_can_write_the_captured_table(shop: Shop) -> None:
    shop.owner.execute(f"{CAPTURE} CREATE VIEW v AS TABLE orders; GRANT INSERT ON v TO capture_analyst")
    shop.connect("capture_analyst").execute("INSERT INTO v VALUES (1)")
    assert shop.lanes() == [("orders.created", "orders:1")]


def test_producer_cannot_emit_reserved_relay_topics_with_a_forged_capture_definition(shop: Shop) -> None:
    shop.owner.execute(f"""{CAPTURE} CREATE TABLE mine AS SELECT 1;
        CREATE TRIGGER outbox_capture AFTER TRUNCATE ON mine
            EXECUTE FUNCTION outbox_capture.definition('relay.job', '')""")
    with pytest.raises(errors.InsufficientPrivilege, match="the relay's events"):
        shop.owner.execute(f"INSERT INTO mine VALUES (1); SELECT {call('mine', 'relay.job')}")


def test_capture_snapshot_rejects_an_endpoint_as_the_destination(shop: Shop) -> None:
    shop.owner.execute("SELECT outbox.capture('orders', columns => '{id}', tenant => 'account')")
    shop.owner.execute("INSERT INTO orders (account) VALUES ('acme')")
    with pytest.raises(errors.CheckViolation, match="job_destination"):
        shop.owner.execute("SELECT outbox.capture_snapshot(t.*, 'ep.other') FROM orders t")


def test_capture_rejects_an_outbox_capture_schema_owned_by_another_role(new_shop: Shop) -> None:
    new_shop.admin.execute("CREATE SCHEMA outbox_capture AUTHORIZATION capture_writer")
    with pytest.raises(errors.InsufficientPrivilege, match="belongs to capture_writer"):
        new_shop.owner.execute(CAPTURE)


def test_default_privileges_neither_expose_outbox_capture_nor_break_writes(new_shop: Shop) -> None:
    new_shop.admin.execute("""
        ALTER DEFAULT PRIVILEGES FOR ROLE capture_outbox GRANT ALL ON SCHEMAS TO PUBLIC, capture_writer;
        ALTER DEFAULT PRIVILEGES FOR ROLE capture_outbox REVOKE EXECUTE ON FUNCTIONS FROM PUBLIC""")
    new_shop.owner.execute(CAPTURE)
    new_shop.writer.execute("INSERT INTO orders VALUES (1)")
    assert not fetch_value(new_shop.writer, "SELECT has_schema_privilege('outbox_capture', 'USAGE, CREATE')")
