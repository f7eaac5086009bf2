"""Sessions that write random changes to the tables. The seed fixes their statements, but not their interleaving."""

import random
import re
from collections import Counter
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field

import psycopg
from psycopg import AsyncConnection, errors, sql

from tests.stress.capture.shop import ACCOUNTS

STATEMENTS = {
    "insert": "INSERT INTO orders (id, account, state) VALUES (%(free)s, %(account)s, %(n)s)",
    "update": "UPDATE orders SET amount = %(n)s, note = %(note)s, seen_at = clock_timestamp() WHERE id = %(id)s",
    "update_nothing": "UPDATE orders SET amount = amount WHERE id = %(id)s",
    "delete": "DELETE FROM orders WHERE id = %(id)s",
    "nested": "UPDATE orders SET state = 2 * %(n)s + 1 WHERE id IN (%(id)s, %(id)s + 2, %(id)s + 4)",
    "change_key": "UPDATE orders SET id = CASE WHEN %(n)s < 3000 THEN %(other)s ELSE %(free)s END WHERE id = %(id)s",
    # One row can take the key that another row gave up earlier in the same statement.
    "shift_keys": "UPDATE orders SET id = CASE id WHEN %(id)s THEN %(free)s ELSE id - 2 END "
    "WHERE id IN (%(id)s, %(id)s + 2)",
    "on_conflict": "INSERT INTO orders (id, state) VALUES (%(id)s, %(n)s), (%(id)s + 2, 0) "
    "ON CONFLICT (id) DO UPDATE SET state = excluded.state, note = %(note)s",
    "on_conflict_nothing": "INSERT INTO orders (id) VALUES (%(id)s), (%(other)s), (%(free)s) ON CONFLICT DO NOTHING",
    "merge": "MERGE INTO orders o USING (VALUES (%(id)s), (%(id)s + 2), (%(id)s + 4)) AS s (id) ON o.id = s.id "
    "WHEN MATCHED AND o.amount %% 4 = 1 THEN DELETE WHEN MATCHED THEN UPDATE SET state = %(n)s "
    "WHEN NOT MATCHED THEN INSERT (id, state) VALUES (s.id, %(n)s)",
    "delete_and_insert": "WITH gone AS (DELETE FROM orders WHERE id = %(id)s RETURNING id) "
    "INSERT INTO orders (id, amount) SELECT id, %(n)s FROM gone",
    "no_json": "UPDATE orders SET doc = %(doc)s::json WHERE id = %(id)s",
    "cascade_update": "UPDATE accounts SET id = -1 - id WHERE id IN (%(account)s, -1 - %(account)s)",
    "cascade_delete": "WITH gone AS (DELETE FROM accounts WHERE id = -1 - %(account)s RETURNING id) "
    "INSERT INTO accounts SELECT -1 - id FROM gone",
    # A REPEATABLE READ transaction sees an id twice if it reuses one that another transaction has since given up.
    "insert_line": "INSERT INTO lines (order_id, shelf) "
    "SELECT DISTINCT id, %(shelf)s FROM orders WHERE id IN (%(id)s, %(other)s) "
    "ON CONFLICT (order_id, shelf) DO UPDATE SET quantity = %(n)s",
    "update_partition": "UPDATE lines_0 SET quantity = %(n)s WHERE order_id IN (%(id)s, %(other)s)",
    "move_line": "UPDATE lines SET shelf = %(shelf)s WHERE order_id = %(id)s AND shelf <> %(shelf)s",
    "change_tenant": "UPDATE lines SET customer = %(customer)s, secret = %(n)s WHERE order_id = %(id)s",
    "delete_line": "DELETE FROM lines WHERE order_id = %(id)s AND shelf = 0",
}
# Writers use different session settings, which must not affect the captured events.
_SETTINGS = ("-c timezone=UTC", "-c timezone=Asia/Kathmandu", "-c timezone=America/St_Johns -c datestyle=German")
# Errors that concurrent writers with random keys cause even without capture.
_CONFLICTS = (errors.DeadlockDetected, errors.SerializationFailure, errors.UniqueViolation, errors.ForeignKeyViolation)
_HOT = 12


def is_conflict(error: psycopg.Error) -> bool:
    """Whether the application could also get this error if the table were not captured."""
    if "outbox" in f"{error.diag.context} {error.diag.schema_name}":
        # A serializable transaction that conflicts with another one fails at its next read or write of any table, which
        # may be an outbox table.
        return re.search("as a pivot, during conflict (in|out) checking", error.diag.message_detail or "") is not None
    return isinstance(error, _CONFLICTS) or "row-level security" in str(error)


@dataclass
class Workload:
    """State shared by the writer sessions and the migrations."""

    #: The highest id among the rows that existed before capture began.
    rows: int
    #: `shelves` is the number of partitions of `lines`. `extras` lists the columns that migrations added to `orders`.
    shelves: int = 2
    extras: list[str] = field(default_factory=list)
    transactions: int = 0
    stopping: bool = False
    #: For each kind of operation that the run must cover, how often it wrote a row in a transaction that did not fail.
    done: Counter[str] = field(default_factory=Counter)
    conflicts: int = 0
    #: Statements that failed or returned a wrong result, but would have worked without capture.
    failures: list[str] = field(default_factory=list)


class Writer:
    """A writer session whose role has no privileges on the outbox."""

    def __init__(self, connection: AsyncConnection, work: Workload, seed: str) -> None:
        self._connection = connection
        self._work = work
        self._random = random.Random(seed)
        self._special: dict[str, Callable[[], Awaitable[int]]] = {
            "copy": self._copy,
            "lastval": self._lastval,
            "added_column": self._added_column,
            "savepoint": self._savepoint,
        }
        has_merge = connection.info.server_version >= 150_000
        self._kinds = [kind for kind in (*STATEMENTS, *self._special) if has_merge or kind != "merge"]
        work.done.update(dict.fromkeys((*self._kinds, "rollback"), 0))

    async def transaction(self) -> None:
        """Runs one to four statements, and commits or rolls back."""
        work, draw = self._work, self._random
        kinds, rolls_back = draw.choices(self._kinds, k=draw.randint(1, 4)), draw.random() < 0.15
        await self._connection.set_isolation_level(draw.choices(list(psycopg.IsolationLevel), (0, 8, 1, 1))[0])
        try:
            async with self._connection.transaction(force_rollback=rolls_back):
                written = [kind for kind in kinds if await self._run(kind)]
            work.done.update(["rollback"] if rolls_back and written else written)
        except psycopg.Error as error:
            if self._connection.broken:
                raise
            if is_conflict(error):
                work.conflicts += 1
            else:
                work.failures.append(f"{kinds}: {error}")
        work.transactions += 1

    async def _run(self, kind: str) -> int:
        if kind in self._special:
            return await self._special[kind]()
        draw = self._random
        values = {
            "id": self._id(),
            "other": self._id(),
            "free": self._work.rows + 2 * draw.randrange(1, 10**8),
            "account": draw.randrange(ACCOUNTS),
            "n": draw.randrange(10_000),
            "shelf": int(draw.random() * self._work.shelves),
            "note": draw.choice((None, "", 'it\'s "new"\n', "żółć 🙂")),
            "doc": draw.choice((None, '{"a": [1.50, null]}', '"\\u0000"')),
            "customer": draw.choice((None, "a", "b")),
        }
        return (await self._connection.execute(STATEMENTS[kind], values)).rowcount

    def _id(self) -> int:
        """Returns a random even id, usually from a small hot range that all sessions contend for.

        The range moves over time, so that later writes do not overwrite a row's last contended events.
        """
        draw, ids = self._random, self._work.rows // 2
        hot, anywhere = self._work.transactions // 8 + draw.randrange(_HOT), draw.randrange(ids)
        return 2 + 2 * (hot % ids if draw.random() < 0.6 else anywhere)

    async def _copy(self) -> int:
        cursor = self._connection.cursor()
        async with cursor.copy("COPY lines (order_id, shelf) FROM STDIN") as copy:
            for order in {self._id(), self._id()}:
                await copy.write_row((order, int(self._random.random() * self._work.shelves)))
        return cursor.rowcount

    async def _lastval(self) -> int:
        cursor = await self._connection.execute("INSERT INTO orders (state) VALUES (1) RETURNING id")
        returned = await cursor.fetchall()
        last = await (await self._connection.execute("SELECT lastval()")).fetchall()
        if (cursor.rowcount, returned) != (1, last):
            self._work.failures.append(f"an INSERT of {cursor.rowcount} rows returned {returned}, and lastval() {last}")
        return cursor.rowcount

    async def _added_column(self) -> int:
        values = (self._random.randrange(10_000), self._id())
        if not self._work.extras:
            return 0
        statement = sql.SQL("UPDATE orders SET {} = %s WHERE id = %s").format(sql.Identifier(self._work.extras[-1]))
        try:
            async with self._connection.transaction():
                return (await self._connection.execute(statement, values)).rowcount
        except errors.UndefinedColumn:  # a migration has just renamed or dropped the column
            return 0

    async def _savepoint(self) -> int:
        async with self._connection.transaction(force_rollback=True):
            return await self._run(self._random.choice(("nested", "delete", "change_key")))


async def run_writer(dsn: str, work: Workload, seed: int, number: int) -> None:
    """Runs one session's transactions until `work.stopping` is set."""
    options = _SETTINGS[number % len(_SETTINGS)]
    async with await AsyncConnection.connect(dsn, user="clerk", options=options, autocommit=True) as connection:
        writer = Writer(connection, work, f"{seed}-writer-{number}")
        while not work.stopping:
            await writer.transaction()
