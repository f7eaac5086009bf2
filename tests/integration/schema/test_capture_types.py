"""Captures serialize every column type and unusual identifiers as docs/reference/captures.md describes."""
# ruff: noqa: S608

import json

from psycopg import errors, sql

from tests.support.markdown import snippet, table
from tests.support.schema.captured import Shop, documented_capture, fetch_value

PAGE = "docs/reference/captures.md"

SHIPPED = """
SELECT y.typname, y.oid::regtype::text, y.typarray <> 0 FROM pg_type y
 WHERE y.typnamespace IN ('pg_catalog'::regnamespace, 'information_schema'::regnamespace)
   AND y.typtype NOT IN ('p', 'c') AND NOT EXISTS (SELECT FROM pg_type e WHERE e.typarray = y.oid)
"""

#: Sample values of the types whose JSON form is a string that contains the input text unchanged.
AS_WRITTEN = {
    "aclitem": "capture_writer=r/capture_owner",
    "bit": "1",
    "box": "(3,4),(1,2)",
    "bpchar": "a",
    "char": "a",
    "character_data": "a",
    "cid": "7",
    "cidr": "10.0.0.0/8",
    "circle": "<(1,2),3>",
    "date": "2026-01-02",
    "datemultirange": "{[2026-01-02,2026-01-13)}",
    "daterange": "[2026-01-02,2026-01-13)",
    "inet": "2001:db8::1",
    "int4multirange": "{[1,3),[5,7)}",
    "int4range": "[1,3)",
    "int8multirange": "{}",
    "int8range": "empty",
    "jsonpath": '$."a"[*]',
    "line": "{1,2,3}",
    "lseg": "[(1,2),(3,4)]",
    "macaddr": "08:00:2b:01:02:03",
    "macaddr8": "08:00:2b:01:02:03:04:05",
    "money": "$1,234.50",
    "name": "A b",
    "nummultirange": "{[1.50,2)}",
    "numrange": "(1.50,)",
    "oid": "7",
    "oid8": "7",
    "path": "[(1,2),(3,4)]",
    "pg_lsn": "16/1B374D48",
    "pg_snapshot": "10:20:14",
    "point": "(0.30000000000000004,2)",
    "polygon": "((0,0),(1,1),(2,0))",
    "refcursor": "a",
    "regclass": "app.orders",
    "regcollation": '"C"',
    "regconfig": "english",
    "regdatabase": "template1",
    "regdictionary": "simple",
    "regnamespace": "app",
    "regoper": "||/",
    "regoperator": "+(integer,integer)",
    "regproc": "now",
    "regprocedure": "abs(integer)",
    "regrole": "capture_owner",
    "regtype": "integer",
    "sql_identifier": "a",
    "text": 'Zoë "\\\n\N{GRINNING FACE}',
    "tid": "(1,2)",
    "time": "03:04:05.6",
    "timetz": "03:04:05+02",
    "tsmultirange": '{["2026-01-02 03:04:05",)}',
    "tsquery": "'a' & 'b'",
    "tsrange": '["2026-01-02 03:04:05",)',
    "tstzmultirange": '{["2026-01-02 03:04:05+00",)}',
    "tstzrange": '["2026-01-02 03:04:05+00",)',
    "tsvector": "'a':1 'b':2",
    "txid_snapshot": "10:20:14",
    "uuid": "37adcfc1-6cc4-474f-951e-b41cddb95c2d",
    "varbit": "101",
    "varchar": "a",
    "xid": "7",
    "xid8": "7",
    "xml": "<a>b</a>",
    "yes_or_no": "YES",
}
#: Maps each type to a sample input and the JSON that is expected in the payload.
VALUES = {name: (text, json.dumps(text)) for name, text in AS_WRITTEN.items()} | {
    "bool": ("t", "true"),
    "bytea": ("abc", r'"\\x616263"'),
    "cardinal_number": ("7", "7"),
    "float4": ("0.1", "0.1"),
    "float8": ("0.30000000000000004", "0.30000000000000004"),
    "int2": ("-32768", "-32768"),
    "int2vector": ("1 2", "[1, 2]"),
    "int4": ("2147483647", "2147483647"),
    "int8": ("9223372036854775807", "9223372036854775807"),
    "interval": ("1 year 2 days 3 seconds", '"P1Y2DT3S"'),
    "json": ('{"a":[1.50]}', '{"a": [1.50]}'),
    "jsonb": ('{"a":null}', '{"a": null}'),
    "numeric": ("12345678901234567890.1234567890", "12345678901234567890.1234567890"),
    "oidvector": ("1 2", '["1", "2"]'),
    "time_stamp": ("2026-01-02 04:04:05+01", '"2026-01-02T03:04:05+00:00"'),
    "timestamp": ("2026-01-02 03:04:05.678", '"2026-01-02T03:04:05.678"'),
    "timestamptz": ("2026-01-02 04:04:05+01", '"2026-01-02T03:04:05+00:00"'),
}
#: PostgreSQL accepts no text input for these types, so they are tested only with NULL.
INTERNAL = {
    "gtsvector",
    "pg_brin_bloom_summary",
    "pg_brin_minmax_multi_summary",
    "pg_dependencies",
    "pg_mcv_list",
    "pg_ndistinct",
    "pg_node_tree",
}
SINCE_19 = {"oid8", "regdatabase"}
UNUSUAL = """
SET timezone = 'Asia/Kathmandu'; SET datestyle = 'German'; SET intervalstyle = 'sql_standard';
SET extra_float_digits = -3; SET bytea_output = 'escape'; SET lc_monetary = 'C'
"""


def exact(text: str) -> object:
    """Parses JSON without rounding, by keeping each decimal number as its original digits."""
    return json.loads(text, parse_float=lambda digits: ("number", digits))


def test_every_builtin_type_and_its_array_are_serialized_regardless_of_session_settings(shop: Shop) -> None:
    types = shop.admin.execute(SHIPPED).fetchall()
    missing = SINCE_19 if shop.admin.info.server_version < 190_000 else set()
    assert {name for name, _, _ in types} == (VALUES.keys() | INTERNAL) - missing
    columns, values, expected = ["id int PRIMARY KEY"], ["1"], {"id": 1}
    known = dict(VALUES)
    try:
        shop.admin.execute("SELECT '<a/>'::xml")
    except errors.FeatureNotSupported:  # The embedded server is built without libxml, so xml is tested only as NULL.
        del known["xml"]
    for name, written, has_array in types:
        text, arrives = known.get(name, (None, "null"))
        value = f"{sql.quote(text)}::{written}"
        columns.append(f'"{name}" {written}')
        values.append(value)
        expected[name] = exact(arrives)
        if has_array and name not in {"int2vector", "oidvector"}:  # ARRAY[] would flatten these vector types.
            columns.append(f'"{name}[]" {written}[]')
            values.append(f"ARRAY[{value}, NULL]")
            expected[f"{name}[]"] = [exact(arrives), None]
    shop.owner.execute(f"CREATE TABLE every ({', '.join(columns)}); SELECT outbox.capture('every')".encode())

    shop.writer.execute(UNUSUAL)
    shop.writer.execute(f"INSERT INTO every VALUES ({', '.join(values)})".encode())
    emptied = ", ".join(f'"{name}" = NULL' for name in expected if name != "id")
    shop.writer.execute(f"UPDATE every SET {emptied}; DELETE FROM every".encode())

    created, updated, deleted = (exact(event.text) for event in shop.events())
    assert created["row"] == expected
    assert updated["old"] == {name: value for name, value in expected.items() if name != "id" and value is not None}
    assert updated["row"] == deleted["row"] == dict.fromkeys(expected) | {"id": 1}


def test_type_examples_in_the_docs_match_the_payload(shop: Shop) -> None:
    examples = [(row[2].strip("`"), row[3].strip("`")) for row in table(PAGE, "type") if row[2]]
    select = "SELECT 0 AS id, " + ", ".join(f"{value} AS c{place}" for place, (value, _) in enumerate(examples))
    shop.owner.execute(f"SET lc_monetary = 'C'; CREATE TABLE shown AS {select} WITH NO DATA".encode())
    shop.owner.execute("ALTER TABLE shown ADD PRIMARY KEY (id); SELECT outbox.capture('shown', shape => 'row')")
    shop.owner.execute(f"INSERT INTO shown {select}".encode())
    [event] = shop.events()
    assert exact(event.text) == {"id": 0} | {f"c{place}": exact(text) for place, (_, text) in enumerate(examples)}


def test_user_defined_enum_domain_composite_and_range_types_are_serialized(shop: Shop) -> None:
    shop.owner.execute("""
        CREATE TYPE mood AS ENUM ('fine');
        CREATE DOMAIN amount AS int NOT NULL;
        CREATE TYPE pair AS (a mood, "B c" amount);
        CREATE TYPE span AS RANGE (subtype = float8);
        CREATE TABLE own (id amount PRIMARY KEY, m mood, p pair, s span);
        SELECT outbox.capture('own', shape => 'row')""")
    shop.writer.execute("INSERT INTO own VALUES (1, 'fine', ('fine', 2), '[1.5,2)')")
    assert shop.payloads() == [{"id": 1, "m": "fine", "p": {"a": "fine", "B c": 2}, "s": "[1.5,2)"}]


def test_as_text_preserves_digits_that_a_double_would_lose(shop: Shop) -> None:
    shop.owner.execute("ALTER TABLE orders ALTER id TYPE bigint, ALTER total TYPE numeric")
    shop.owner.execute("SELECT outbox.capture('orders'); INSERT INTO orders VALUES (9007199254740993, 'new', 19.90)")
    shop.owner.execute(documented_capture(PAGE, "as_text"))
    shop.writer.execute("UPDATE orders SET total = 20.00")
    # Parse all numbers as doubles, as JavaScript does.
    plain, as_text = (json.loads(event.text, parse_int=float) for event in shop.events())
    assert (int(plain["key"]["id"]), plain["row"]["total"]) == (9007199254740992, 19.9)
    assert (as_text["key"], as_text["old"]) == ({"id": "9007199254740993"}, {"total": "19.90"})
    assert (as_text["row"]["id"], as_text["row"]["total"]) == ("9007199254740993", "20.00")


def test_as_text_also_converts_numbers_nested_in_arrays_and_json(shop: Shop) -> None:
    shop.owner.execute("CREATE TABLE deep (id int PRIMARY KEY, a bigint[], j jsonb)")
    shop.owner.execute("SELECT outbox.capture('deep', shape => 'row', as_text => '{a,j}')")
    shop.writer.execute("""INSERT INTO deep VALUES (1, '{-1,NULL}', '{"k1": [1.50, true, "a \\" 2"]}')""")
    assert shop.payloads() == [{"id": 1, "a": ["-1", None], "j": {"k1": ["1.50", True, 'a " 2']}}]


def test_capture_supports_identifiers_with_spaces_quotes_dots_and_uppercase(shop: Shop) -> None:
    name, odd = '"My Shop"."Order ""Lines"" v1.2"', 'it\'s "new", {a}'
    shop.admin.execute('CREATE SCHEMA "My Shop" AUTHORIZATION capture_owner')
    columns = '"Line No" int PRIMARY KEY, "Account.Id" text, "it\'s ""new"", {a}" text, "line no" text'
    shop.owner.execute(f"CREATE TABLE {name} ({columns})")
    shop.owner.execute(snippet(PAGE, "names").encode())
    shop.owner.execute(f"INSERT INTO {name} VALUES (1, 'acme', 'a', 'not sent')")
    shop.owner.execute(f'UPDATE {name} SET "it\'s ""new"", {{a}}" = \'b\'; DELETE FROM {name}')

    source = {"schema": "My Shop", "table": 'Order "Lines" v1.2', "key": {"Line No": "1"}}
    events = shop.events()
    assert {(event.entity_key, event.tenant) for event in events} == {("line:1", "acme")}
    assert [event.payload for event in events] == [
        source | {"op": "created", "row": {"Line No": "1", odd: "a"}},
        source | {"op": "updated", "row": {"Line No": "1", odd: "b"}, "old": {odd: "a"}},
        source | {"op": "deleted", "row": {"Line No": "1", odd: "b"}},
    ]
    assert fetch_value(shop.owner, "SELECT outbox.stop_capture(%s)", name)
