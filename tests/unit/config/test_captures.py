"""The `captures` section."""

import pytest

from relay.config import warnings
from relay.config.multidb.list_validation import ListedRow
from relay.config.multidb.section import listed_sections
from relay.errors import ConfigError
from relay.model.captures import DeclaredCapture
from relay.text.table_names import TableName


def test_every_option_of_a_capture_is_loaded(loaded):
    settings = loaded("""
        captures:
          shop.order:
            {table: shop.orders, columns: [id, total], changed: [total], tenant: org, shape: row, as_text: [id]}
    """)
    assert settings.declared_captures() == (
        DeclaredCapture(TableName("shop", "orders"), "shop.order", ("id", "total"), ("total",), "org", "row", ("id",)),
    )


def test_columns_all_selects_no_list(loaded):
    (capture,) = loaded("captures: {orders: {table: orders, columns: all}}").declared_captures()
    assert capture == DeclaredCapture(TableName("public", "orders"), "orders", None)


@pytest.mark.parametrize(
    ("text", "schema", "name"),
    [
        ("Shop.Orders", "shop", "orders"),
        ('"Order"', "public", "Order"),
        ('"My Shop"."Order ""Lines"" v1.2"', "My Shop", 'Order "Lines" v1.2'),
        ("Äpfel", "public", "Äpfel"),
    ],
)
def test_a_table_name_is_read_as_in_sql(text, schema, name):
    table = TableName.parse(text)
    assert (table.schema, table.name) == (schema, name)
    assert TableName.parse(str(table)) == table


@pytest.mark.parametrize(
    ("captures", "error"),
    [
        ("a: {table: t}", "captures.a.columns: not set"),
        ("a: {table: t, columns: null}", "captures.a.columns: expected a list such as [id, status], or all"),
        ("a: {table: t, columns: id}", "captures.a.columns: 'id': expected a list"),
        ("a: {table: t, columns: []}", "captures.a.columns: is an empty list"),
        ("a: {table: t, columns: [id, '']}", "captures.a.columns[1]: '': expected a column name"),
        ("a: {table: t, columns: all, tenant: org}", "captures.a.columns: must be a list if captures.a.tenant is set"),
        ("a: {table: t, columns: all, shape: wide}", "captures.a.shape: 'wide': must be 'change', 'row'"),
        ("a: {table: t, columns: all, colums: [id]}", "did you mean columns?"),
        ("a: {table: 't; --', columns: all}", "expected a table name in SQL syntax"),
        ("a: {table: outbox.job, columns: all}", "cannot be captured"),
        (f"a: {{table: {'t' * 64}, columns: all}}", "at most 63 bytes"),
        ("relay.a: {table: t, columns: all}", 'whose first word is not "relay"'),
        ("a: {table: t, columns: all}, b: {table: public.T, columns: all}", "captures.a has this table too"),
        ("a: {columns: all}", "captures.a.table: not set"),
        ("a: {table: t, columns: all, key: id}", "captures.a.key: applies only to a query capture"),
        ("a: {query: SELECT, sources: {t: id}}", "captures.a.key: not set"),
        ("a: {query: SELECT, key: id, sources: {t: id}, shape: row}", "shape: applies only to a table capture"),
        ("a: {query: SELECT; SELECT, key: id, sources: {t: id}}", "expected exactly one SELECT"),
        ("a: {query: SELECT /* /* */, key: id, sources: {t: id}}", "without its closing */"),
        ("a: {query: SELECT, key: id, sources: {}}", "captures.a.sources: is empty"),
        ("a: {query: SELECT, key: id, sources: {t: []}}", "captures.a.sources.t: expected the column"),
        ("a: {query: SELECT, key: id, sources: {t: {id: id}}}", "expected a table and its column"),
        ("a: {query: SELECT, key: id, sources: {t: id, T: id}}", "is the same table as captures.a.sources.T"),
        ("a: {query: SELECT, key: id, sources: {t: id}, ignored: [t]}", "is also in captures.a.ignored"),
        (
            "a: {query: SELECT, key: id, sources: {t: [id, {id: u.id}]}}",
            "public.u, but it is not in captures.a.sources",
        ),
        ("a: {query: SELECT, key: id, sources: {t: id, u: {id: u.up}}}", "none of its links leads to the key"),
    ],
)
def test_an_invalid_capture_is_rejected(refused, captures, error):
    (line,) = refused(f"captures: {{{captures}}}")
    assert error in line


def test_the_owners_login_does_not_get_the_relays_password(loaded):
    text = "database: {password: {env: S}, capture_dsn: user=shop}"
    assert loaded(text, RELAY_DATABASE_DSN="user=relay").database.current_capture_dsn() == "user=shop"


def test_an_unreadable_owner_login_is_an_error_only_when_it_is_used(loaded):
    database = loaded("database: {capture_dsn: {env: UNSET}}").database
    with pytest.raises(ConfigError, match="UNSET"):
        database.current_capture_dsn()


def test_a_listed_database_gets_the_owners_login_with_its_own_address(loaded):
    text = "databases: {listed: {dsn: user=relay, query: SELECT, base_capture_dsn: user=shop}}"
    settings = loaded(text, RELAY_DATABASE_DSN="")
    [section] = listed_sections(
        settings.database, settings.databases.listed, [ListedRow("a", {"dbname": "a"})]
    ).values()
    assert section.current_capture_dsn() == "user=shop dbname=a"


def test_a_query_is_taken_literally_apart_from_its_final_semicolon(loaded):
    settings = loaded("""
        captures:
          notes:
            query: |
              SELECT id, '${HOME} {database};' AS text, body #>> '{a}' FROM note; -- the end
            key: id
            sources: {note: id}
    """)
    [declared] = settings.declared_captures()
    assert declared.query == "SELECT id, '${HOME} {database};' AS text, body #>> '{a}' FROM note"
    assert [each for each in warnings(settings) if "captures" in each] == []
