"""Compares the writer's backend CPU time with a capture trigger, a hand-written trigger and no trigger.

Each variant has its own session and its own database with the same table. The variants alternate on one core, and each
ratio is the median of the per-round ratios, so that background load affects all equally. No replica runs.
"""

import asyncio
import statistics
from collections.abc import Callable, Mapping
from contextlib import ExitStack
from itertools import cycle, islice
from typing import Annotated

import psycopg

from benchmarks.catalog import Figures
from benchmarks.kit import cpu
from benchmarks.produce.insert import OPTIONS, one_core
from relay.database.schema.migrate import migrate
from relay.local.sandbox import Sandbox
from tests.support import postgres_versions
from tests.support.postgres import Postgres
from tests.support.scenario import Length

_ROWS = 10_000
# Single-row updates get more rounds, because their rounds are short and vary more.
_SINGLE_ROW_ROUND_FACTOR = 20
_ROWS_PER_ROUND = 12
TABLE = b"""
CREATE ROLE writer LOGIN;
CREATE ROLE producer LOGIN IN ROLE writer, outbox_producer;
INSERT INTO outbox.destination (name, topics) VALUES ('search', '{orders.*}');
CREATE TABLE orders (
    id bigint PRIMARY KEY, account_id bigint, status text, total numeric, note text, created_at timestamptz);
GRANT SELECT, UPDATE ON orders TO writer;
INSERT INTO orders
SELECT n, n % 100, 'new', 19.90, md5(n::text), timestamptz '2026-01-02 03:04:05Z' + n * interval '1 s'
  FROM generate_series(1, 10000) AS n;
ANALYZE orders;
"""
# A minimal trigger that only builds and inserts the payload. Unlike a capture, it runs as the writer, pins no settings,
# and does not preserve lastval().
_MANUAL_TRIGGER = b"""
CREATE FUNCTION announce() RETURNS trigger LANGUAGE plpgsql AS $$
DECLARE
    n jsonb := to_jsonb(NEW);
BEGIN
    INSERT INTO outbox.job (topic, entity_key, payload)
    VALUES ('orders.updated', 'orders:' || NEW.id, to_json(jsonb_build_object(
        'op', 'updated', 'schema', 'public', 'table', 'orders', 'key', jsonb_build_object('id', NEW.id), 'row', n,
        'old', (SELECT jsonb_object_agg(key, value) FROM jsonb_each(to_jsonb(OLD)) WHERE value <> n -> key))));
    RETURN NULL;
END
$$;
CREATE TRIGGER announce AFTER UPDATE ON orders FOR EACH ROW EXECUTE FUNCTION announce();
"""
# For each variant, the role that writes and the SQL that installs the trigger.
_SIDES = {
    "no_trigger": ("writer", b""),
    "by_hand": ("producer", _MANUAL_TRIGGER),
    "capture": ("writer", b"SELECT outbox.capture('orders')"),
}
_JOBS = b"""
SELECT count(*), sum(hashtextextended(concat_ws(' ', topic, entity_key, payload::jsonb), 0))
  FROM outbox.job WHERE destination = 'search'
"""


class Writer:
    """A writer's session. Each measurement returns the backend's CPU time per row in µs."""

    def __init__(self, connection: psycopg.Connection) -> None:
        self.written = 0
        self._connection = connection
        self._ids = cycle(range(1, _ROWS + 1))

    def one_row(self) -> float:
        """Updates a few rows, each in its own transaction."""
        return self._run_round("UPDATE orders SET total = total + 1 WHERE id = %s", *islice(self._ids, _ROWS_PER_ROUND))

    def all_rows(self) -> float:
        """Updates the whole table with one statement."""
        return self._run_round("UPDATE orders SET total = total + %s", 1)

    def _run_round(self, statement: str, *values: int) -> float:
        pid = self._connection.info.backend_pid
        before_s = cpu.process_cpu_s(pid)
        rows = sum(self._connection.execute(statement, [value], prepare=True).rowcount for value in values)
        spent_s = cpu.process_cpu_s(pid) - before_s
        self.written += rows
        return 1e6 * spent_s / rows


def alternate(
    writers: Mapping[str, Writer],
    run_round: Callable[[Writer], float],
    rounds: int,
    ratio: tuple[str, str] = ("capture", "by_hand"),
) -> dict[str, float]:
    """Returns each variant's median cost, and the ratio of two variants. The variants take turns to run first."""
    names = list(writers)
    orders = (names[number % len(names) :] + names[: number % len(names)] for number in range(rounds))
    spent = [{name: run_round(writers[name]) for name in order} for order in orders]
    return {
        **{f"{name}_us": round(statistics.median(each[name] for each in spent), 1) for name in names},
        "ratio": round(statistics.median(each[ratio[0]] / each[ratio[1]] for each in spent), 2),
    }


def _check_jobs(postgres: Postgres, written: int) -> None:
    """Checks that both triggers produced the same routed jobs, since a trigger that does less would look cheaper."""
    found = []
    for side in ("by_hand", "capture"):
        with psycopg.connect(postgres.dsn(side)) as connection:
            found += connection.execute(_JOBS).fetchall()
    assert found[0] == found[1], f"the two triggers have inserted different jobs: {found}"
    assert found[0][0] == written, f"{written} rows were updated, but {found[0][0]} jobs were routed"


def _costs(major: str, rounds: int) -> dict[str, dict[str, float]]:
    """Returns, per case, each variant's µs per row and the `ratio` of capture to the hand-written trigger."""
    binaries = postgres_versions.binaries(major)
    with one_core(), Sandbox() as sandbox, ExitStack() as stack:
        postgres = stack.enter_context(Postgres(sandbox, tcp=True, options=OPTIONS, binaries=binaries))
        asyncio.run(migrate(postgres.create_database("shop")))
        with psycopg.connect(postgres.dsn("shop")) as connection:
            connection.execute(TABLE)
        writers = {}
        for side, (role, trigger) in _SIDES.items():
            dsn = postgres.create_database(side, template="shop")
            with psycopg.connect(dsn) as connection:
                connection.execute(trigger)
            writers[side] = Writer(stack.enter_context(psycopg.connect(dsn, user=role, autocommit=True)))
        alternate(writers, Writer.one_row, 3)  # warm up the catalog and plan caches
        found = {
            "one_row": alternate(writers, Writer.one_row, _SINGLE_ROW_ROUND_FACTOR * rounds),
            "10000_rows": alternate(writers, Writer.all_rows, rounds),
        }
        _check_jobs(postgres, writers["capture"].written)
        return found


def measure(
    *,
    length: Length,
    postgres: Annotated[str | None, "PostgreSQL major version (default: oldest and newest; short run: newest)"] = None,
) -> Figures:
    """Prints the costs for each PostgreSQL major version."""
    print("Backend CPU time per updated row, in µs:")
    print(f"{'':26}{'no trigger':>11}{'manual':>9}{'capture':>9}{'ratio':>7}", flush=True)
    found = {}
    oldest, *_, newest = postgres_versions.PINNED
    for major in [postgres] if postgres else length([newest], [oldest, newest]):
        found[major] = _costs(major, rounds=length(3, 15))
        for case, each in found[major].items():
            name = f"PostgreSQL {major}, {case}"
            times = f"{each['no_trigger_us']:11.1f}{each['by_hand_us']:9.1f}{each['capture_us']:9.1f}"
            print(f"{name:26}{times}{each['ratio']:7.2f}", flush=True)
    return {"cost": found}
