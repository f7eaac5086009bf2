"""Sends statements and reads their rows in one round trip, using libpq's pipeline mode.

psycopg still converts values and waits on the socket. Its cursors and pipelines are bypassed, because they use more CPU
and send each statement in a separate packet. As a result, this module depends on undocumented psycopg APIs. See
docs/design/performance.md for the measured gain.
"""

import hashlib
from collections.abc import Sequence
from typing import Any

from psycopg import AsyncConnection, OperationalError, errors
from psycopg.abc import Buffer, PQGen
from psycopg.adapt import PyFormat, Transformer
from psycopg.pq import ExecStatus, Format
from psycopg.pq.abc import PGresult
from psycopg.waiting import Wait

from relay.database.connection.adapters import number_parameters
from relay.database.row import Row, RowMaker, row_maker
from relay.database.statements import CONSTANT_PARAMETERS, Parameters

# The maximum number of prepared statements per connection. Each uses server memory, and a statement with optional
# filters has many variants.
MAX_PREPARED = 100
#: Added to errors that are caused by a pooler that mishandles prepared statements.
DISABLE_PREPARED_ADVICE = "behind a pooler, set database.prepared_statements to false"
# Cached in constants, because every statement uses them.
_AUTO, _BINARY, _FAILED, _END = PyFormat.AUTO, Format.BINARY, ExecStatus.FATAL_ERROR, ExecStatus.PIPELINE_SYNC

# The text of a statement and the types of its parameters.
_Variant = tuple[bytes, tuple[int, ...] | None]
# A statement with the values and formats of its parameters, as libpq takes them.
_BoundStatement = tuple[_Variant, Sequence[Buffer | None], Sequence[Format] | None]


class PipelineExecutor:
    """Runs statements on one connection, for one caller at a time.

    If `prepare` is true, each statement is prepared on first use. psycopg must then not prepare any statement of its
    own on the connection, or its next ROLLBACK would deallocate all prepared statements.
    """

    def __init__(self, connection: AsyncConnection[Any], *, prepare: bool = False) -> None:
        self._connection = connection
        self._pgconn = connection.pgconn
        self._transformer = Transformer(connection)
        self._max_prepared = MAX_PREPARED if prepare else 0
        self._names: dict[_Variant, bytes] = {}
        self._failures = 0
        # Row factories, cached by statement text. Reading the column names from libpq for every result would slow down
        # every claim.
        self._row_makers: dict[bytes, RowMaker] = {}

    async def run(self, statements: Sequence[tuple[bytes, Parameters]]) -> list[list[Row]]:
        """Returns the rows of each statement.

        Raises the psycopg.Error of the first statement that fails, and the server skips the remaining statements. Sends
        nothing if a parameter cannot be converted. Canceling the call cancels the running statement.
        """
        bound = [self._bind(text, parameters) for text, parameters in statements]
        results = await self._results(self._round_trip(bound))
        return [self._rows(text, result) for (text, _), result in zip(statements, results, strict=True)]

    async def prepare(self, text: bytes) -> None:
        """Prepares a parameterless statement in its own round trip, so that a pooler cannot reorder the responses."""
        variant, _, _ = self._bind(text, {})
        await self._results(self._prepare_round_trip(variant))

    async def _results(self, round_trip: PQGen[list[PGresult]]) -> list[PGresult]:
        try:
            return await self._connection.wait(round_trip)
        finally:
            if not self._connection.closed and self._pgconn.pipeline_status:
                # The pipeline was interrupted. A late response would be mistaken for the next query's result.
                await self._connection.close()

    def _bind(self, text: bytes, parameters: Parameters) -> _BoundStatement:
        text, names = number_parameters(text)
        if not names:
            return (text, ()), (), ()
        arguments = [parameters[name] if name in parameters else CONSTANT_PARAMETERS[name] for name in names]
        values = self._transformer.dump_sequence(arguments, [_AUTO] * len(names))
        return (text, self._transformer.types), values, self._transformer.formats

    def _round_trip(self, statements: Sequence[_BoundStatement]) -> PQGen[list[PGresult]]:
        self._pgconn.enter_pipeline_mode()
        return (yield from self._receive_checked(self._send(statements)))

    def _prepare_round_trip(self, variant: _Variant) -> PQGen[list[PGresult]]:
        self._pgconn.enter_pipeline_mode()
        self._send_prepare(variant)
        self._pgconn.pipeline_sync()
        return (yield from self._receive_checked({0: variant}))

    def _receive_checked(self, prepared: dict[int, _Variant]) -> PQGen[list[PGresult]]:
        """Returns the results, except those of the prepare requests listed in `prepared`. Raises the first error."""
        results = yield from self._receive()
        for position, result in enumerate(results):
            if result.status == _FAILED:
                for skipped in (variant for index, variant in prepared.items() if index >= position):
                    del self._names[skipped]
                self._failures += 1
                raise errors.error_from_result(result)
        return [result for position, result in enumerate(results) if position not in prepared] if prepared else results

    def _send(self, statements: Sequence[_BoundStatement]) -> dict[int, _Variant]:
        """Queues the statements, preparing new ones first.

        Returns the newly prepared statements, each keyed by the position of its prepare request in the pipeline.
        """
        pgconn = self._pgconn
        prepared: dict[int, _Variant] = {}
        for position, (variant, values, formats) in enumerate(statements):
            (text, types), name = variant, self._names.get(variant)
            if name is None and len(self._names) < self._max_prepared:
                name = self._send_prepare(variant)
                prepared[position + len(prepared)] = variant
            if name is None:
                pgconn.send_query_params(text, values, types, formats, _BINARY)
            else:
                pgconn.send_query_prepared(name, values, formats, _BINARY)
        pgconn.pipeline_sync()
        return prepared

    def _send_prepare(self, variant: _Variant) -> bytes:
        # The name changes after each failure, because a pooler remembers a name even if its Parse message failed or was
        # skipped, and disconnects a client that reuses the name.
        name = self._names[variant] = _statement_name(variant, self._failures)
        self._pgconn.send_prepare(name, *variant)
        return name

    def _receive(self) -> PQGen[list[PGresult]]:
        """Flushes queued output and returns all results. Yields the socket events to wait for, as psycopg expects."""
        pgconn = self._pgconn
        results: list[PGresult] = []
        try:
            while pgconn.pipeline_status:
                if pgconn.is_busy():
                    yield Wait.RW if pgconn.flush() else Wait.R
                    pgconn.consume_input()
                elif (result := pgconn.get_result()) is None:
                    if self._connection.closed:
                        raise OperationalError("the connection is lost")
                elif result.status == _END:
                    self._end_pipeline()
                else:
                    results.append(result)
        except OperationalError:
            # A server that terminates the session first sends the reason. Report that error if it has arrived.
            if not any(result.status == _FAILED for result in results):
                raise
        # Discard notifications, which libpq would accumulate. They arrive if another client ran LISTEN in this pooled
        # session.
        while pgconn.notifies():
            pass
        return results

    def _end_pipeline(self) -> None:
        try:
            self._pgconn.exit_pipeline_mode()
        except OperationalError as error:
            raise OperationalError(
                f"the server's responses arrived out of order ({error}); {DISABLE_PREPARED_ADVICE}"
            ) from error

    def _rows(self, text: bytes, result: PGresult) -> list[Row]:
        if not result.ntuples:
            return []
        self._transformer.set_pgresult(result)
        if text not in self._row_makers:
            self._row_makers[text] = row_maker(tuple(map(result.fname, range(result.nfields))))
        try:
            return self._transformer.load_rows(0, result.ntuples, self._row_makers[text])
        finally:
            # psycopg's Transformer would otherwise keep the rows in memory until the next statement.
            result.clear()


def _statement_name(variant: _Variant, failures: int) -> bytes:
    """Returns a prepared statement name, hashed from the statement and the connection's failure count.

    Different statements never share a name, so the name is safe even if a pooler mixes up its clients' statements.
    """
    return b"relay_" + hashlib.shake_128(repr((variant, failures)).encode()).hexdigest(8).encode()
