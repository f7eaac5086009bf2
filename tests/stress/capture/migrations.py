"""Schema migrations that the table owner runs while other sessions write to the captured tables."""

import random
from itertools import count, cycle

import psycopg
from psycopg import AsyncConnection

from tests.stress.capture import shop
from tests.stress.capture.table_copy import TableCopy
from tests.stress.capture.writers import Workload, is_conflict

KINDS = ("add_column", "add_partition", "retype_column", "rename_column", "rename_table", "redefine", "drop_column")
_MAX_SHELVES = 12


class Migrations:
    """Runs migrations. Each migration updates rows before and after its schema change, in a single transaction."""

    def __init__(self, owner: AsyncConnection, work: Workload, copy: TableCopy, seed: int, *, plain: bool) -> None:
        self._owner = owner
        self._work = work
        self._copy = copy
        self._plain = plain
        self._random = random.Random(f"{seed}-migrations")
        self._numbers = count(1)
        self._types = cycle(("bigint", "numeric", "integer"))
        work.done.update(dict.fromkeys(KINDS, 0))

    async def run(self, kind: str) -> None:
        """Runs a migration of the given kind, and retries it after a conflict with a writer."""
        work = self._work
        while True:
            before = work.shelves, list(work.extras)
            try:
                async with self._owner.transaction():
                    # Without this lock, nearly every attempt would deadlock with a writer.
                    await self._owner.execute("LOCK TABLE orders, lines")
                    await self._write("orders")
                    await getattr(self, f"_{kind}")()
                    await self._write("orders")
            except psycopg.Error as error:
                work.shelves, work.extras = before
                if not is_conflict(error):
                    work.failures.append(f"{kind}: {error}")
                    return
                work.conflicts += 1
            else:
                work.done[kind] += 1
                return

    async def _write(self, table: str) -> None:
        first = 2 * self._random.randrange(self._work.rows // 2)
        statement = f"UPDATE {table} SET amount = amount + 1 WHERE id IN (%s, %s, %s)"  # noqa: S608 - our own names
        await self._owner.execute(statement, (first, first + 2, first + 4))

    async def _add_column(self) -> None:
        name = f"extra_{next(self._numbers)}"
        await self._owner.execute(f"ALTER TABLE orders ADD {name} integer")
        self._work.extras.append(name)

    async def _rename_column(self) -> None:
        old = self._work.extras[-1]
        new = f"{old.partition('__')[0]}__{next(self._numbers)}"
        await self._owner.execute(f"ALTER TABLE orders RENAME {old} TO {new}")
        self._work.extras[-1] = new

    async def _drop_column(self) -> None:
        """Drops the oldest added column. If no added column remains, adds a new one for the final comparison."""
        name = self._work.extras.pop(0)
        self._copy.dropped.add(name.partition("__")[0])
        await self._owner.execute(f"ALTER TABLE orders DROP {name}")
        if not self._work.extras:
            await self._add_column()

    async def _retype_column(self) -> None:
        await self._owner.execute(f"ALTER TABLE orders ALTER amount TYPE {next(self._types)}")

    async def _rename_table(self) -> None:
        """Renames the table and restores its name before the commit, because other sessions and triggers use it."""
        await self._owner.execute("ALTER TABLE orders RENAME TO purchases")
        await self._write("purchases")
        await self._owner.execute("ALTER TABLE purchases RENAME TO orders")

    async def _add_partition(self) -> None:
        shelf = self._work.shelves
        if shelf < _MAX_SHELVES:
            await self._owner.execute(f"CREATE TABLE lines_{shelf} PARTITION OF lines FOR VALUES IN ({shelf})")
            self._work.shelves += 1

    async def _redefine(self) -> None:
        await shop.capture(self._owner, plain=self._plain)
