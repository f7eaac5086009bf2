"""Measures the CPU time that an INSERT costs the producer's backend.

A single-row transaction is compared with an insert into the textbook queue's table. A multi-row statement is compared
with the same statement at schema version 32. No replica runs, so no insert sends a NOTIFY, as with a busy replica.

Background load also affects CPU times. The two sides of each ratio therefore alternate every few milliseconds on one
core, and each result is the median of the per-round ratios.

The producer uses psycopg. The `schema_32` rows show the same measurement on the older, untuned schema. The `libpq` rows
show the worst case: a client that does nothing between INSERTs keeps the small textbook INSERT in the CPU caches.
"""

import asyncio
import os
import statistics
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from functools import partial
from itertools import count

import psycopg
from psycopg import pq

from benchmarks.catalog import Figures
from benchmarks.kit import cpu
from benchmarks.kit.jobs import PAYLOAD
from benchmarks.kit.side_runner import MajorOption
from relay.database.schema.migrate import migrate
from relay.database.schema.migration import load_migrations
from relay.database.statements import SQL
from relay.local.sandbox import Sandbox
from tests.support import external_tools, pooler, postgres_versions
from tests.support.postgres import Postgres

ROUNDS = 15
# Single rows get more rounds than batches, because their cost varies more.
_SINGLE_ROW_ROUND_FACTOR = 4
_ROWS_PER_ROUND = 12
_DESTINATIONS = 5_000
_BASELINE_SCHEMA = 32
# Commits are asynchronous, because a WAL flush would cost both sides the same and hide their difference.
OPTIONS = {"synchronous_commit": "off", "fsync": "off", "autovacuum": "off", "checkpoint_timeout": "1h"}
_ROLE = b"CREATE ROLE producer LOGIN IN ROLE outbox_producer"
_TEXTBOOK_TABLE = b"""
CREATE SCHEMA textbook;
CREATE TABLE textbook.job (
    id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    status text NOT NULL DEFAULT 'pending',
    run_at timestamptz NOT NULL DEFAULT now(),
    started_at timestamptz,
    finished_at timestamptz,
    idempotency_key uuid NOT NULL DEFAULT gen_random_uuid(),
    payload json NOT NULL
);
CREATE INDEX job_pending ON textbook.job (run_at, id) WHERE status = 'pending';
"""
_GRANTS = b"GRANT USAGE ON SCHEMA textbook TO producer; GRANT INSERT ON textbook.job TO producer"
_SUBSCRIBERS = b"""
INSERT INTO outbox.destination (name, topics)
VALUES ('billing', '{order.paid,user.created}'), ('crm', '{user.*}'), ('mail', '{user.created}')
"""
_OTHERS = b"""
INSERT INTO outbox.destination (name, topics)
SELECT 'other-' || n, ARRAY['other' || n || '.created', 'group' || n || '.*'] FROM generate_series(1, %s) AS n
"""
_KEYS = (f"order-{number}" for number in count())

#: Inserts one round's rows, and returns the backend's CPU time per row in µs.
RunRound = Callable[[], float]


@dataclass(frozen=True)
class Route:
    """The column values that determine how a job is routed, and the number of rows per batch."""

    columns: Mapping[str, str]
    batch: int

    @property
    def target(self) -> str:
        """The table and column list for an INSERT or COPY."""
        return f"outbox.job ({', '.join(self.columns)}, entity_key, payload)"

    def insert(self, rows: int) -> str:
        """Returns an INSERT statement for `rows` rows, with one parameter per value."""
        width = len(self.columns) + 2
        values = (", ".join(f"${row * width + column + 1}" for column in range(width)) for row in range(rows))
        return f"INSERT INTO {self.target} VALUES ({'), ('.join(values)})"  # noqa: S608 - only names and parameters

    def rows(self, number: int) -> list[tuple[str, ...]]:
        """Returns `number` rows, each with a new entity key."""
        return [(*self.columns.values(), next(_KEYS), PAYLOAD) for _ in range(number)]


# Batches are large enough to make the per-statement overhead negligible.
_ROUTES = {
    "destination": Route({"topic": "order.paid", "destination": "billing"}, batch=300),
    "topic": Route({"topic": "order.paid"}, batch=100),
    "three_subscribers": Route({"topic": "user.created"}, batch=30),
}


@dataclass(frozen=True)
class Cost:
    """Medians of the rounds: µs per row, the baseline's µs per row, and their ratio."""

    us: float
    other_us: float
    ratio: float


class _Session:
    """A producer's connection. Each insert method returns its backend's CPU time per row in µs."""

    def __init__(self, connection: psycopg.Connection, *, prepares: bool = True) -> None:
        self._connection = connection
        self._prepares = prepares
        # Query the PID, because a pooler reports a fake one on connect. With one client, it always uses one backend.
        [(self._pid,)] = connection.execute("SELECT pg_backend_pid()", prepare=False).fetchall()

    def textbook(self) -> float:
        """Inserts rows into the textbook queue's table, one per transaction."""
        before_s = cpu.process_cpu_s(self._pid)
        for _ in range(_ROWS_PER_ROUND):
            self._execute("INSERT INTO textbook.job (payload) VALUES ($1)", [PAYLOAD])
        return self._us_since(before_s) / _ROWS_PER_ROUND

    def single_row(self, route: Route) -> float:
        """Inserts jobs, one per transaction."""
        statement, rows = route.insert(1), route.rows(_ROWS_PER_ROUND)
        before_s = cpu.process_cpu_s(self._pid)
        for row in rows:
            self._execute(statement, row)
        return self._us_since(before_s) / len(rows)

    def multi_row(self, route: Route) -> float:
        """Inserts all rows with one INSERT."""
        statement, rows = route.insert(route.batch), route.rows(route.batch)
        before_s = cpu.process_cpu_s(self._pid)
        self._execute(statement, [value for row in rows for value in row])
        return self._us_since(before_s) / len(rows)

    def copy(self, route: Route) -> float:
        """Inserts all rows with one COPY."""
        rows = route.rows(route.batch)
        before_s = cpu.process_cpu_s(self._pid)
        with self._connection.cursor().copy(f"COPY {route.target} FROM STDIN".encode()) as copy:
            copy.write("".join("\t".join(row) + "\n" for row in rows))
        return self._us_since(before_s) / len(rows)

    def _execute(self, statement: str, values: Sequence[str]) -> None:
        psycopg.RawCursor(self._connection).execute(statement.encode(), values, prepare=self._prepares)

    def _us_since(self, before_s: float) -> float:
        spent_s = cpu.process_cpu_s(self._pid) - before_s
        assert spent_s > 0, "the statements ran in another backend"
        return 1e6 * spent_s


class _LibpqSession(_Session):
    """Calls libpq without psycopg's cursors."""

    def __init__(self, connection: psycopg.Connection) -> None:
        super().__init__(connection)
        self._names: dict[str, bytes] = {}

    def _execute(self, statement: str, values: Sequence[str]) -> None:
        libpq = self._connection.pgconn
        if statement not in self._names:
            self._names[statement] = b"insert_%d" % len(self._names)
            libpq.prepare(self._names[statement], statement.encode())
        result = libpq.exec_prepared(self._names[statement], [value.encode() for value in values])
        assert result.status == pq.ExecStatus.COMMAND_OK, result.error_message


def _databases(postgres: Postgres) -> None:
    """Creates `released` at schema 32, `few` at the current schema, and `many`, a copy with 5,000 destinations."""
    released = postgres.create_database("released")
    asyncio.run(migrate(released, load_migrations()[:_BASELINE_SCHEMA]))
    with psycopg.connect(released, autocommit=True) as connection:
        for statement in (_ROLE, _TEXTBOOK_TABLE, _GRANTS, _SUBSCRIBERS):
            connection.execute(statement)
    few = postgres.create_database("few", template="released")
    asyncio.run(migrate(few))
    with psycopg.connect(few, autocommit=True) as connection:
        connection.execute(SQL["compression_enable"])  # as in a new outbox
    with psycopg.connect(postgres.create_database("many", template="few"), autocommit=True) as connection:
        connection.execute(_OTHERS, (_DESTINATIONS - 3,))
        # Analyze only the tables that have grown, as autovacuum would. It never analyzes a table with three rows.
        grown = "SELECT relid::regclass::text FROM pg_stat_user_tables WHERE pg_relation_size(relid) > 65536"
        for (table,) in connection.execute(grown).fetchall():
            connection.execute(f"VACUUM ANALYZE {table}".encode())


def _check_routes(postgres: Postgres) -> None:
    """Checks that jobs were routed. A routing error does not fail the INSERT, so it would just look cheap."""
    routed = "SELECT topic, array_agg(DISTINCT destination ORDER BY destination) FROM outbox.job GROUP BY topic"
    for database in ("released", "few", "many"):
        with psycopg.connect(postgres.dsn(database)) as connection:
            found = dict(connection.execute(routed).fetchall())
        assert found == {"order.paid": ["billing"], "user.created": ["billing", "crm", "mail"]}, (database, found)


@contextmanager
def one_core() -> Iterator[None]:
    """Pins this process and its new children to one core, because the cost of waking another core varies."""
    cores = os.sched_getaffinity(0)
    os.sched_setaffinity(0, {max(cores)})
    try:
        yield
    finally:
        os.sched_setaffinity(0, cores)


def compare_alternating(pairs: Mapping[str, Sequence[RunRound]], turns: int) -> dict[str, Cost]:
    """Compares the two sides of each pair, alternating which runs first. An extra first round warms the caches."""
    found: dict[str, list[tuple[float, float]]] = {name: [] for name in pairs}
    for round_index in range(1 + turns):
        for name, (ours, other) in pairs.items():
            spent = {side: side() for side in ((ours, other) if round_index % 2 else (other, ours))}
            if round_index:
                found[name].append((spent[ours], spent[other]))
    return {
        name: Cost(*map(statistics.median, zip(*spent, strict=True)), statistics.median(a / b for a, b in spent))
        for name, spent in found.items()
    }


def costs(turns: int = ROUNDS, major: str = "embedded") -> tuple[dict[str, Cost], dict[str, Cost]]:
    """Compares single rows with the textbook queue, and batches with schema 32, on a new server."""
    binaries = postgres_versions.binaries(major)
    with one_core(), Sandbox() as sandbox, ExitStack() as stack:
        postgres = stack.enter_context(Postgres(sandbox, tcp=True, options=OPTIONS, binaries=binaries))
        _databases(postgres)

        def connect(dsn: str) -> psycopg.Connection:
            return stack.enter_context(psycopg.connect(dsn, user="producer", autocommit=True))

        released, few, many = (_Session(connect(postgres.dsn(name))) for name in ("released", "few", "many"))
        sessions = {"": few, f"_{_DESTINATIONS}": many, f"_schema_{_BASELINE_SCHEMA}": released}
        sessions["_libpq"] = _LibpqSession(connect(postgres.dsn("few")))
        if external_tools.find("pgbouncer"):
            pooled = stack.enter_context(pooler.pgbouncer(sandbox, postgres.dsn("few"), ["producer"]))
            sessions["_pgbouncer"] = _Session(connect(pooled), prepares=False)
        rows = {
            name + suffix: (partial(each.single_row, route), each.textbook)
            for suffix, each in sessions.items()
            for name, route in _ROUTES.items()
        }
        batches = {
            f"{insert.__name__}_{name}": (partial(insert, few, route), partial(insert, released, route))
            for insert in (_Session.multi_row, _Session.copy)
            for name, route in _ROUTES.items()
        }
        found = compare_alternating(rows, _SINGLE_ROW_ROUND_FACTOR * turns), compare_alternating(batches, turns)
        _check_routes(postgres)
        return found


def _table(title: str, other: str, found: Mapping[str, Cost]) -> dict[str, float]:
    """Prints a table of the costs, and returns the ratios."""
    print(f"\nBackend CPU time per row, with {title}:\n{'':32}{'µs':>6}{other + ' µs':>14}{'ratio':>7}")
    for name, cost in found.items():
        print(f"{name:32}{cost.us:6.0f}{cost.other_us:14.0f}{cost.ratio:7.2f}", flush=True)
    return {name: round(cost.ratio, 2) for name, cost in found.items()}


def measure(*, turns: int = ROUNDS, postgres: MajorOption = "embedded") -> Figures:
    """Prints the tables."""
    if turns < 1:
        sys.exit("--turns must be at least 1")
    rows, batches = costs(turns, postgres)
    return {
        "insert_vs_textbook": _table("one commit per row", "textbook", rows),
        "batch_vs_schema_32": _table("many rows in one statement", "schema 32", batches),
    }
