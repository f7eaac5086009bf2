"""Sends statements and reads their rows in one round trip, with libpq's pipeline mode.

psycopg converts the values, and waits for the socket. Its cursors and pipelines are not used: they take more CPU
time, and they send each statement in a packet of its own. So this module needs names that psycopg does not document;
docs/design/libraries.md has the gain.
"""

import hashlib
from collections.abc import Sequence
from typing import Any, NamedTuple

from psycopg import AsyncConnection, OperationalError, errors
from psycopg.abc import Buffer, PQGen
from psycopg.adapt import PyFormat, Transformer
from psycopg.pq import ExecStatus, Format
from psycopg.pq.abc import PGresult
from psycopg.waiting import Wait

from relay.database.connection.adapters import number_parameters
from relay.database.row import Row, RowMaker, row_maker
from relay.database.statements import CONSTANT_PARAMETERS, Parameters

# Each prepared statement takes memory on the server, and a statement with optional filters has many variants.
MAX_PREPARED = 100
#: The remedy for a pooler that breaks prepared statements.
DISABLE_PREPARED_ADVICE = "behind a pooler, set database.prepared_statements to false"
# Python 3.11 is slow to look up a member of an enum.
_AUTO, _BINARY, _FAILED, _END = PyFormat.AUTO, Format.BINARY, ExecStatus.FATAL_ERROR, ExecStatus.PIPELINE_SYNC

# The text of a statement and the types of its parameters.
_Variant = tuple[bytes, tuple[int, ...] | None]


class _Bound(NamedTuple):
    """A statement with its parameters, as libpq takes them."""

    variant: _Variant
    values: Sequence[Buffer | None]
    formats: Sequence[Format] | None


class PipelineExecutor:
    """Runs statements on one connection, for one caller at a time. With `prepare`, each is prepared at its first use.

    In that case psycopg must prepare nothing on the connection, or its next ROLLBACK would deallocate all statements.
    """

    def __init__(self, connection: AsyncConnection[Any], *, prepare: bool = False) -> None:
        self._connection = connection
        self._pgconn = connection.pgconn
        self._transformer = Transformer(connection)
        self._most_prepared = MAX_PREPARED if prepare else 0
        self._names: dict[_Variant, bytes] = {}
        self._failures = 0
        # The row maker of each statement, by its text. Asking libpq for the column names each time would delay every
        # claim.
        self._row_makers: dict[bytes, RowMaker] = {}

    async def run(self, statements: Sequence[tuple[bytes, Parameters]]) -> list[list[Row]]:
        """Returns the rows of each statement.

        Raises the psycopg.Error of the first statement that fails; the server skips those after it. Sends nothing if a
        parameter cannot be converted. Cancelling the call cancels the statement.
        """
        bound = [self._bind(text, parameters) for text, parameters in statements]
        results = await self._results(self._round_trip(bound))
        return [self._rows(text, result) for (text, _), result in zip(statements, results, strict=True)]

    async def prepare(self, text: bytes) -> None:
        """Prepares a statement without parameters in a round trip of its own, where no reply can come out of turn."""
        await self._results(self._preparation(self._bind(text, {}).variant))

    async def _results(self, round_trip: PQGen[list[PGresult]]) -> list[PGresult]:
        try:
            return await self._connection.wait(round_trip)
        finally:
            if not self._connection.closed and self._pgconn.pipeline_status:
                # A late reply would be read as the next query's result.
                await self._connection.close()

    def _bind(self, text: bytes, parameters: Parameters) -> _Bound:
        text, names = number_parameters(text)
        given = [parameters[name] if name in parameters else CONSTANT_PARAMETERS[name] for name in names]
        values = self._transformer.dump_sequence(given, [_AUTO] * len(names))
        return _Bound((text, self._transformer.types), values, self._transformer.formats)

    def _round_trip(self, statements: Sequence[_Bound]) -> PQGen[list[PGresult]]:
        self._pgconn.enter_pipeline_mode()
        return (yield from self._checked(self._send(statements)))

    def _preparation(self, variant: _Variant) -> PQGen[list[PGresult]]:
        self._pgconn.enter_pipeline_mode()
        self._send_prepare(variant)
        self._pgconn.pipeline_sync()
        return (yield from self._checked({0: variant}))

    def _checked(self, prepared: dict[int, _Variant]) -> PQGen[list[PGresult]]:
        """Returns the results, except those at the positions of `prepared`. Raises the first error among them all."""
        results = yield from self._receive()
        for position, result in enumerate(results):
            if result.status == _FAILED:
                for skipped in (variant for at, variant in prepared.items() if at >= position):
                    del self._names[skipped]
                self._failures += 1
                raise errors.error_from_result(result)
        return [result for position, result in enumerate(results) if position not in prepared]

    def _send(self, statements: Sequence[_Bound]) -> dict[int, _Variant]:
        """Queues the statements. Returns those that it prepares, by the position of that step among the results."""
        pgconn, prepared = self._pgconn, dict[int, _Variant]()
        for position, (variant, values, formats) in enumerate(statements):
            (text, types), name = variant, self._names.get(variant)
            if name is None and len(self._names) < self._most_prepared:
                name = self._send_prepare(variant)
                prepared[position + len(prepared)] = variant
            if name is None:
                pgconn.send_query_params(text, values, types, formats, _BINARY)
            else:
                pgconn.send_query_prepared(name, values, formats, _BINARY)
        pgconn.pipeline_sync()
        return prepared

    def _send_prepare(self, variant: _Variant) -> bytes:
        # A pooler also remembers a name whose Parse has failed or was skipped, and ends a client that uses it again.
        name = self._names[variant] = _name(variant, self._failures)
        self._pgconn.send_prepare(name, *variant)
        return name

    def _receive(self) -> PQGen[list[PGresult]]:
        """Sends what is still queued, and returns all results. Yields what to wait for on the socket."""
        pgconn, results = self._pgconn, list[PGresult]()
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
            # A server that ends the session says why before it closes the connection.
            if not any(result.status == _FAILED for result in results):
                raise
        # A pooler may lend a session in which another client ran LISTEN. libpq would keep every notification.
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
            # The transformer would keep the payloads in memory until the next statement.
            result.clear()


def _name(variant: _Variant, failures: int) -> bytes:
    """Returns the name under which a statement is prepared, after so many failures on its connection.

    No other statement gets the same name, so it is safe even where a pooler mixes up the statements of its clients.
    """
    return b"relay_" + hashlib.shake_128(repr((variant, failures)).encode()).hexdigest(8).encode()
