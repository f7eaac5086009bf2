"""Measures the cost of each statement by reading its session's statistics counters before and after it runs."""

import contextlib
from collections.abc import Callable, Iterable, Iterator
from contextvars import ContextVar
from typing import NamedTuple
from unittest import mock

from relay.database.connection.pipeline import PipelineExecutor
from relay.database.statements import SQL
from relay.engine.loops import Loop

# A session resets these counters only between transactions. They include the work of functions and triggers.
# `tuples_returned` counts the entries returned by an index, or the rows read by sequential scans of a table.
_COUNTERS = b"""
SELECT sum(pg_stat_get_xact_blocks_fetched(r.oid))::bigint AS buffers,
       sum(pg_stat_get_xact_tuples_returned(r.oid))::bigint AS rows
  FROM unnest(%(relations)s::text::oid[]) AS r (oid)
"""
_RELATIONS = b"""
SELECT array_agg(oid)::text AS oids FROM pg_class WHERE relnamespace = 'outbox'::regnamespace AND relkind IN ('r', 'i')
"""
_LOOP = ContextVar("loop", default="")


class Cost(NamedTuple):
    """The number of pages accessed, and of rows and index entries read, in the `outbox` schema."""

    buffers: int
    rows: int


class Execution(NamedTuple):
    """One execution of a statement. `loop` is empty outside of a replica's loops."""

    statement: str
    loop: str
    buffers: int
    rows: int


def relations(connection) -> str:
    """Returns the OIDs of the tables and indexes to measure. A copy of the database has the same OIDs."""
    return connection.execute(_RELATIONS).fetchone()[0]


@contextlib.contextmanager
def metered(statements: Iterable[str], oids: str, record: Callable[[Execution], None]) -> Iterator[None]:
    """Records the cost of each execution of `statements` in this process.

    The counter queries join the statement's own round trip and transaction, so they do not change its behavior.
    """
    run, run_loop, counters = PipelineExecutor.run, Loop.run, (_COUNTERS, {"relations": oids})
    names = {SQL[name]: name for name in statements}

    async def counting(exchange, statements):
        sent, places = [], []
        for statement in statements:
            around = [counters] if statement[0] in names else []
            places.append(len(sent) + len(around))
            sent += [*around, statement, *around]
        found = await run(exchange, sent)
        for (text, _), place in zip(statements, places, strict=True):
            if text in names:
                [before], [after] = found[place - 1], found[place + 1]
                record(Execution(names[text], _LOOP.get(), after.buffers - before.buffers, after.rows - before.rows))
        return [found[place] for place in places]

    async def naming(loop, *arguments):
        _LOOP.set(loop.name)
        await run_loop(loop, *arguments)

    with mock.patch.object(PipelineExecutor, "run", counting), mock.patch.object(Loop, "run", naming):
        yield
