"""psycopg_pool's pool, which opens, limits and replaces connections, made fit for a server that stays away."""

import logging
import time
from collections import deque
from typing import Any

from psycopg_pool import AsyncConnectionPool

from relay.database.connection.login import Connection, Login

# psycopg_pool warns of each attempt and of each lost connection. The borrower gets the cause, and reports it once.
_REPEATED = ("error connecting in", "reconnection attempt in", "discarding closed connection")
logging.getLogger("psycopg.pool").addFilter(lambda record: not str(record.msg).startswith(_REPEATED))
# How much longer a connection is kept, each time that it is too old and cannot be replaced.
_REPRIEVE_S = 5.0


class Supply(AsyncConnectionPool[Connection]):
    """Opens connections with `login` and the `options` of `Connection.connect`. `settings` are psycopg_pool's."""

    def __init__(self, login: Login, options: dict[str, Any], **settings: Any) -> None:
        super().__init__(connection_class=Connection, kwargs={"login": login, **options}, open=False, **settings)
        self._login = login

    async def getconn(self, timeout: float | None = None) -> Connection:
        """Returns a connection. Raises PoolTimeout if none becomes available."""
        try:
            return await super().getconn(timeout)
        except BaseException:
            # psycopg_pool would keep each borrower that has given up, with its traceback, until a connection comes.
            self._waiting = deque(each for each in self._waiting if each.error is None)
            raise

    def _maybe_grow_pool(self) -> None:
        """psycopg_pool would open a second connection for a first borrower that comes before the first connection."""
        is_first = self.get_stats().get("requests_num") == 1
        if not (is_first and self.min_size and self._login.failure is None and self._login.refusal is None):
            super()._maybe_grow_pool()

    async def putconn(self, conn: Connection) -> None:
        """Takes a connection back. One that is too old stays while the cloud gives no token for its successor."""
        if conn._expire_at <= time.monotonic() + _REPRIEVE_S and self._login.lacks_token():  # noqa: SLF001
            conn._expire_at = time.monotonic() + _REPRIEVE_S  # noqa: SLF001 - psycopg_pool has no other way
        await super().putconn(conn)

    async def close(self, timeout: float = 2.0) -> None:
        """Closes the idle connections, and ends the attempts to connect, which psycopg_pool would leave running."""
        self._login.end()
        await super().close(timeout)
