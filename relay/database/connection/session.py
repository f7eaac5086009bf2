"""A connection without a pool, for a caller that has only one or two transactions."""

import asyncio
import contextlib
from collections.abc import AsyncIterator

from relay.database.connection.adapters import adapters
from relay.database.connection.login import Connection, Dsn, Login
from relay.database.connection.pipeline import PipelineExecutor
from relay.database.connection.pool import BEGIN, settings_statement
from relay.database.row import Row
from relay.database.statements import SQL, Parameters


class Session:
    """A single unpooled connection. Raises the same errors as `Database`, and also works behind a pooler."""

    def __init__(self, connection: Connection, statement_timeout_s: float) -> None:
        self._executor = PipelineExecutor(connection)
        self._timeout_s = statement_timeout_s

    async def transact(self, *statements: tuple[str, Parameters]) -> list[list[Row]]:
        """Runs statements in one transaction and one round trip. Returns the rows of each."""
        texts = [(BEGIN, {}), settings_statement(self._timeout_s, local=True)]
        texts += [(SQL[name], parameters) for name, parameters in statements]
        try:
            async with asyncio.timeout(self._timeout_s):
                _, _, *rows, _ = await self._executor.run([*texts, (b"COMMIT", {})])
        except TimeoutError:
            raise TimeoutError(f"the database did not respond within {self._timeout_s:.15g} s") from None
        return rows


@contextlib.asynccontextmanager
async def open_session(
    dsn: Dsn, *, name: str, connect_timeout_s: float, statement_timeout_s: float
) -> AsyncIterator[Session]:
    """Opens a `Session`, and closes its connection on exit."""
    connection = await Connection.connect(
        login=Login(dsn),
        autocommit=True,
        context=adapters(),
        application_name=name,
        timeout_s=connect_timeout_s,
        client_encoding="utf8",
        prepare_threshold=None,
    )
    try:
        yield Session(connection, statement_timeout_s)
    finally:
        await connection.close()
