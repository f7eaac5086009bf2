"""Compares the writer's backend CPU time with a query capture and with a table capture, as `produce.capture` does."""

import asyncio
from contextlib import ExitStack

import psycopg
from psycopg.types.json import Jsonb

from benchmarks.catalog import Figures
from benchmarks.kit.installations import create_migrated_db
from benchmarks.kit.jobs import fetch_row
from benchmarks.produce.capture import TABLE, Writer, alternate
from benchmarks.produce.insert import OPTIONS, one_core
from relay.local.sandbox import Sandbox
from tests.support.postgres import Postgres
from tests.support.schema.tracker import definition, source

_SINGLE_ROW_ROUNDS = 100
# 4 kB that do not compress, so PostgreSQL stores them in the TOAST table.
_WIDEN = """
UPDATE orders SET note = (SELECT string_agg(md5(id || ':' || n), '') FROM generate_series(1, 128) AS n)
"""
_ORDERS = definition(
    "public", query="SELECT * FROM orders", key_origin=None, sources=[source("orders", "id", schema="public")]
)
# For each variant, the statement that installs it, and the count that must equal the number of writes.
_SIDES = {
    "no_trigger": ("SELECT %s", None),
    "table": ("SELECT outbox.capture('orders', shape => 'row'), %s", "SELECT count(*) FROM outbox.job"),
    "query": ("SELECT outbox.capture_query('orders', %s)", "SELECT count(*) FROM outbox.capture_note"),
}
_RATIO = ("query", "table")


def _costs(postgres: Postgres, width: str, rounds: int) -> dict[str, dict[str, float]]:
    with ExitStack() as stack:
        writers = {}
        for side, (install, _) in _SIDES.items():
            dsn = postgres.create_database(f"{width}_{side}", template="shop")
            with psycopg.connect(dsn) as connection:
                connection.execute(install.encode(), [Jsonb(_ORDERS)])
            writers[side] = Writer(stack.enter_context(psycopg.connect(dsn, user="writer", autocommit=True)))
        alternate(writers, Writer.one_row, 3, _RATIO)  # warm up the catalog and plan caches
        found = {
            "one_row": alternate(writers, Writer.one_row, _SINGLE_ROW_ROUNDS, _RATIO),
            "10000_rows": alternate(writers, Writer.all_rows, rounds, _RATIO),
        }
    for side, (_, count) in _SIDES.items():
        if count:
            with psycopg.connect(postgres.dsn(f"{width}_{side}")) as connection:
                assert fetch_row(connection, count) == (writers[side].written,), count
    return found


def measure(rounds: int) -> Figures:
    """Prints the cost of an UPDATE of narrow and wide rows. The ratio is that of the query to the table capture."""
    print("Backend CPU time per updated row, in µs:")
    print(f"{'':20}{'no trigger':>11}{'table':>9}{'query':>9}{'ratio':>7}", flush=True)
    found = {}
    with one_core(), Sandbox() as sandbox, Postgres(sandbox, tcp=True, options=OPTIONS) as postgres:
        dsn = asyncio.run(create_migrated_db(postgres, "shop"))
        for width, setup in (("narrow", TABLE), ("wide", _WIDEN.encode())):
            with psycopg.connect(dsn) as connection:
                connection.execute(setup)
            found[width] = _costs(postgres, width, rounds)
            for case, each in found[width].items():
                times = f"{each['no_trigger_us']:11.1f}{each['table_us']:9.1f}{each['query_us']:9.1f}"
                print(f"{f'{width}, {case}':20}{times}{each['ratio']:7.2f}", flush=True)
    return found
