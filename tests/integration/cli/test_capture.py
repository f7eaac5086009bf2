"""`relay capture`, and the capture results of `relay check`. The table's owner has only the role outbox_producer."""

import json
import re
import shlex
from typing import get_args, get_type_hints

import pytest
from psycopg.conninfo import conninfo_to_dict

from relay.config import load
from relay.model.captures import CaptureProblem
from tests.integration.cli.captures import OWNER, RESET, run
from tests.integration.cli.running import Relay
from tests.integration.cli.shards import Shards, _second, dsns, query, shards
from tests.integration.schema.captures import SWAP
from tests.support.markdown import inline_code, snippet, table, text
from tests.support.schema.captured import Shop, fetch_value, shop, shop_dsn

__all__ = ["_second", "dsns", "run", "shards", "shop", "shop_dsn"]  # fixtures

PAGE = "docs/operate/captures.md"


async def findings(run: Relay):
    lines = (await run("check", "--json")).lines
    return [(each["level"], each["sentence"]) for each in lines if each["subject"] == "captures"]


async def test_table_owner_can_add_list_and_remove_a_capture(run: Relay, shop: Shop):
    options = "--topic order --column id --column total --changed total --tenant account --shape row --as-text total"
    added = await run("capture", "add", "orders", *options.split(), *OWNER)
    assert added.out == "app.orders sends order.created, order.updated, order.deleted\n"
    shop.writer.execute("INSERT INTO orders VALUES (1, 'new', 5, 'acme')")
    assert [(each.tenant, each.payload) for each in shop.events()] == [("acme", {"id": 1, "total": "5"})]
    assert (await run("capture", "--json", user="capture_reader")).json == {
        "table": "app.orders", "topic": "order", "key": ["id"], "columns": ["id", "total"], "changed": ["total"],
        "tenant": "account", "shape": "row", "as_text": ["total"], "subscribers": ["search"], "snapshots": [],
        "omitted": 0, "problems": [], "truncated_at": None,
        "missed_at": None,
    }  # fmt: skip
    assert (await run("capture", "list", "--json", user="capture_owner")).json["subscribers"] is None
    removed = [(await run("capture", "remove", "orders", "--json", *OWNER)).json["removed"] for _ in range(2)]
    assert removed == [True, False]
    assert (await run("capture")).out == "no captured tables\n"


async def test_documented_capture_commands_print_the_documented_output(run: Relay, shop: Shop):
    shop.writer.execute("INSERT INTO orders VALUES (42, 'new', 1990, 'acme')")
    for block in snippet(PAGE, "commands").split("$ relay ")[1:]:
        command, _, printed = block.partition("\n")
        result = await run(*shlex.split(command.replace("--user shop", "--user capture_owner")))
        assert result.out.strip() == printed.strip(), result.err


async def test_capture_example_for_an_empty_table_has_null_values_and_inserts_no_job(run: Relay, shop: Shop):
    shop.owner.execute("SELECT outbox.capture('orders', columns => '{id,status}')")
    assert (await run("capture", "example", "orders", *OWNER)).json["row"] == {"id": None, "status": None}
    assert shop.events() == []


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("add app.orders --user capture_writer", "does not own app.orders: pass --user capture_owner"),
        ("add Nothing", "table Nothing was not found in the search_path of capture_owner (app)"),
        ("add a.b.c.d", "too many dotted names"),
        ("add other.app.orders", "cross-database references"),
        ("add orders --column Status", 'has no column "Status", which columns names. Write the name as it is stored'),
        ("add orders --tenant account", "needs a list of columns"),
        ("example orders", "app.orders is not captured"),
        ("snapshot orders", "app.orders is not captured"),
        ("dismiss orders", "app.orders is not captured"),
    ],
)
async def test_invalid_capture_command_is_rejected_with_the_cause(run: Relay, line, message):
    result = await run("capture", *line.split(), user="capture_owner")
    assert (result.code, message in result.err) == (5, True), result.err


async def test_capture_add_fails_while_a_writer_holds_a_lock_on_the_table(run: Relay, shop: Shop):
    shop.writer.execute("BEGIN; INSERT INTO orders DEFAULT VALUES")
    result = await run("capture", "add", "orders", *OWNER)
    assert (result.code, "another transaction holds a lock on app.orders" in result.err) == (5, True)


async def test_capture_add_suggests_the_grant_if_the_owner_lacks_outbox_producer(run: Relay, shop: Shop):
    shop.admin.execute("ALTER TABLE orders OWNER TO capture_writer")
    result = await run("capture", "add", "app.orders", "--user", "capture_writer")
    assert "GRANT outbox_producer TO capture_writer" in result.err


async def test_capture_suggests_migrate_if_the_database_has_no_outbox_schema(run_relay: Relay, new_database: str):
    result = await run_relay("capture", RELAY_DATABASE_DSN=new_database)
    assert (result.code, "run `relay migrate`" in result.err) == (4, True)


@pytest.mark.parametrize(
    "variables",
    [
        {"RELAY_DATABASE_DSN": "postgresql://relay:secret@db/app"},
        {"RELAY_DATABASE_DSN": "postgresql://relay@db/app", "RELAY_DATABASE_PASSWORD": "secret"},
    ],
)
def test_connecting_as_another_user_does_not_reuse_the_configured_password(variables):
    section = load(environ=variables).database
    assert conninfo_to_dict(section.as_user("shop").current_dsn()) == {"user": "shop", "host": "db", "dbname": "app"}
    assert conninfo_to_dict(section.as_user("relay").current_dsn())["password"] == "secret"
    assert conninfo_to_dict(section.current_dsn())["user"] == "relay"


async def test_check_reports_nothing_without_captures_and_ok_for_a_healthy_capture(run: Relay, shop: Shop):
    assert await findings(run) == []
    shop.owner.execute("SELECT outbox.capture('orders')")
    assert [level for level, _ in await findings(run)] == ["ok"]


async def test_check_reports_capture_problems_with_the_documented_level_and_message(run: Relay, shop: Shop):
    shop.admin.execute("""
        SELECT outbox.capture('orders', columns => '{id,status}', tenant => 'account');
        INSERT INTO orders VALUES (1, 'new', 5, '');
        SELECT outbox.snapshot_lock('orders', 'search', true);
        ALTER TABLE orders DISABLE TRIGGER outbox_capture_update, DROP status, DROP CONSTRAINT orders_pkey;
        UPDATE outbox.destination SET topics = '{orders.created}' WHERE name = 'search'""")
    found = await findings(run)
    # The remaining problems are tested in tests/integration/schema/test_capture_tools.py and related files.
    here = ('`"disabled"`', '`"column_gone"`', '`"key_changed"`', '`"no_subscriber"`', '`"snapshot_unfinished"`', "")
    rows = [row for row in table(PAGE, "Message contains") if row[2] in here]
    for (level, message), (words, documented, *_) in zip(found, rows, strict=True):
        assert (level, inline_code(words)[0] in message) == (documented, True), message
    assert "no destination subscribes to orders.updated, orders.deleted, so" in found[3][1]
    listed = await run("capture")
    assert "disabled, column gone, key changed, no subscriber, snapshot unfinished" in listed.out
    assert listed.err.splitlines() == [f"relay: {message}" for _, message in found]


def test_every_kind_of_capture_problem_is_documented():
    documented = [json.loads(row[2].strip("`")) for row in table(PAGE, "Message contains") if row[2]]
    assert documented == list(get_args(get_type_hints(CaptureProblem)["kind"]))


@pytest.mark.parametrize(
    ("options", "loses_data"),
    [
        ("columns => '{total}'", True),
        ("columns => '{id}', tenant => 'total'", True),
        ("changed => '{total}'", False),
        ("as_text => '{total}'", False),
    ],
)
async def test_advice_for_a_renamed_column_suggests_a_snapshot_only_if_data_was_lost(
    run: Relay, shop: Shop, options, loses_data
):
    shop.owner.execute(f"SELECT outbox.capture('orders', {options}); ALTER TABLE orders RENAME total TO sum")
    [(_, message)] = await findings(run)
    assert re.findall("snapshot[^`]*", message) == ["snapshot app.orders --destination NAME"] * loses_data


@pytest.mark.parametrize(("options", "shown"), [((), "any"), (("--changed", "total"), "total")])
async def test_capture_list_shows_the_columns_that_cause_update_events(run: Relay, options, shown):
    await run("capture", "add", "orders", *options, *OWNER)
    header, row = (await run("capture")).out.splitlines()
    assert row[header.index("CHANGED") :].split()[0] == shown


async def test_swapped_table_is_reported_by_check_and_status_commands_and_rejects_snapshots(run: Relay, shop: Shop):
    shop.owner.execute(f"SELECT outbox.capture('orders'); {SWAP}")
    [(level, message)] = await findings(run)
    assert (level, "has replaced app.retired" in message) == ("fault", True)
    assert "capture_broken" in (await run("status", "--json")).out
    refused = await run("capture", "snapshot", "retired", *OWNER)
    assert (refused.code, refused.err) == (5, f"relay: {message}\n")


async def test_rows_omitted_from_events_are_counted_and_check_reports_the_reason(run: Relay, shop: Shop):
    """Simulates PostGIS, whose cast to JSON reads a table in its own schema."""
    shop.admin.execute("INSERT INTO outbox.destination (name, topics) VALUES ('second', '{orders.*}')")
    shop.admin.execute("DROP SCHEMA IF EXISTS gis CASCADE; CREATE SCHEMA gis AUTHORIZATION capture_owner")
    shop.owner.execute("""
        CREATE TABLE gis.systems (); CREATE TYPE gis.shape AS ENUM ('point');
        CREATE FUNCTION gis.json(gis.shape) RETURNS json LANGUAGE plpgsql
            AS 'BEGIN PERFORM FROM gis.systems; RETURN json_build_array(); END';
        CREATE CAST (gis.shape AS json) WITH FUNCTION gis.json(gis.shape);
        ALTER TABLE orders ADD place gis.shape DEFAULT 'point'; SELECT outbox.capture('orders')""")
    shop.writer.execute("INSERT INTO orders VALUES (1), (2), (3)")
    shop.owner.execute('INSERT INTO orders VALUES (4, \'"omitted": true, "omitted_because": "no"}\')')
    shop.owner.execute(r"""INSERT INTO outbox.job (topic, payload) VALUES ('orders.created', '"\u0000"')""")
    assert (await run("capture", "--json")).json["omitted"] == 3
    [(level, message)] = await findings(run)
    assert (level, "from 3 events of app.orders" in message) == ("warning", True)
    assert "because a value cannot become JSON: permission denied for schema gis" in message


async def test_capture_add_with_a_new_topic_warns_about_the_existing_subscribers(run: Relay, shop: Shop):
    shop.owner.execute("SELECT outbox.capture('orders')")
    added = await run("capture", "add", "orders", "--topic", "index", *OWNER)
    assert (added.code, "warning: app.orders has one capture, so search will no longer get" in added.err) == (0, True)


async def test_capture_add_that_omits_the_current_columns_fails_with_advice(run: Relay, shop: Shop):
    shop.owner.execute("SELECT outbox.capture('orders', columns => '{id,status}')")
    added = await run("capture", "add", "orders", "--changed", "status", *OWNER)
    assert (added.code, '(currently ["id", "status"]). Repeat the options' in added.err) == (5, True)


async def test_repeating_capture_add_reenables_the_triggers_of_a_partition(run: Relay, shop: Shop):
    shop.owner.execute("""
        CREATE TABLE sales (id int PRIMARY KEY) PARTITION BY RANGE (id);
        CREATE TABLE rest PARTITION OF sales DEFAULT;
        SELECT outbox.capture('sales');
        ALTER TABLE rest DISABLE TRIGGER USER""")
    assert [each["kind"] for each in (await run("capture", "--json")).json["problems"]] == ["disabled"]
    problems = (await run("capture", "add", "sales", "--json", *OWNER)).json["problems"]
    assert [each["kind"] for each in problems] == ["missed"]


async def test_status_and_job_show_commands_explain_a_job_routed_to_capture_fault(run: Relay, shop: Shop):
    shop.owner.execute("SELECT outbox.capture('orders', columns => '{id}', tenant => 'account')")
    shop.writer.execute("INSERT INTO orders (account) VALUES ('')")
    for command in (("status",), ("job", "show", str(fetch_value(shop.admin, "SELECT id FROM outbox.job")))):
        assert "`relay capture`" in (await run(*command)).out
    [cancel] = [code for code in inline_code(text(PAGE)) if code.startswith("relay job cancel")]
    assert (await run(*shlex.split(cancel)[1:], "--yes")).code == 0
    assert [level for level, _ in await findings(run)] == ["ok"]


async def test_topic_catalog_counts_as_a_subscriber_only_if_the_capture_has_a_tenant(run: Relay, shop: Shop):
    shop.admin.execute("""
        TRUNCATE outbox.destination;
        INSERT INTO outbox.topic (name, description, patterns, routed)
        SELECT 'orders.' || e, '', '{*}', true FROM unnest('{created,updated,deleted}'::text[]) e""")
    for options, expected in (("", []), (", columns => '{id}', tenant => 'account'", ["ep.*"])):
        shop.owner.execute(f"SELECT outbox.capture('orders'{options})".encode())
        listed = (await run("capture", "--json")).json
        assert (listed["subscribers"], bool(listed["problems"])) == (expected, not expected)


async def test_unusual_names_are_escaped_and_the_suggested_capture_command_works(run: Relay, shop: Shop):
    name = '''"It's ""$(a)"" 5%"'''
    shop.owner.execute(f'CREATE TABLE {name} ("\x1b[2J" int PRIMARY KEY); INSERT INTO {name} VALUES (1)'.encode())  # noqa: S608
    assert (await run("capture", "add", name, "--topic", "odd", "--column", "\x1b[2J", *OWNER)).code == 0
    shop.owner.execute(f"ALTER TABLE {name} DISABLE TRIGGER USER".encode())
    listed = await run("capture")
    assert "\\x1b[2J" in listed.out
    [suggested] = inline_code(listed.err)
    assert (await run(*shlex.split(suggested.replace("NAME", "search"))[1:], *OWNER)).code == 0
    assert shop.lanes() == [("odd.created", "odd:1")]


async def test_capture_commands_cover_all_databases_but_snapshot_requires_a_single_database(
    shards: Shards, dsns, shop: Shop
):
    shop.admin.execute(RESET)
    query(dsns["south"], "CREATE SCHEMA app; CREATE TABLE app.orders (id int PRIMARY KEY)")
    shop.writer.execute("INSERT INTO orders DEFAULT VALUES")
    shards.configure({"north": shop.dsn, "south": dsns["south"]})
    assert (await shards("capture", "add", "app.orders")).code == 0
    listed = {each["database"]: each for each in (await shards("capture", "--json")).lines}
    assert [each["subscribers"] for each in listed.values()] == [["search"], []]
    assert "`relay route --database south`" in json.dumps(listed["south"])
    assert (await shards("capture", "snapshot", "app.orders")).code == 2
    sent = await shards("capture", "snapshot", "orders", "--database", "north", "--json", *OWNER)
    assert (sent.json["database"], sent.json["sent"]) == ("north", 1)
    assert (await shards("capture", "remove", "app.orders")).code == 0
    assert fetch_value(shop.admin, "SELECT count(*) FROM outbox.captures()") == 0
    assert query(dsns["south"], "SELECT count(*) FROM outbox.captures()") == [(0,)]
