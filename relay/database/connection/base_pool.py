"""psycopg_pool's pool, which opens, limits and replaces connections, made fit for a server that stays away."""

import logging
import math
from typing import Any

from psycopg_pool import AsyncConnectionPool

from relay.database.connection.login import Connection, Login

# psycopg_pool warns of each attempt and of each closed connection. The borrower gets the cause, and reports it once.
# Only their text tells these warnings from the others. One that a later version rewords is merely logged again.
_REPEATED = ("error connecting in", "reconnection attempt in", "discarding closed connection")
logging.getLogger("psycopg.pool").addFilter(lambda record: not str(record.msg).startswith(_REPEATED))


class BasePool(AsyncConnectionPool[Connection]):
    """Opens connections with `login` and the `options` of `Connection.connect`. `settings` are psycopg_pool's.

    It replaces a connection that is returned after `max_age_s`.
    """

    def __init__(
        self, login: Login, options: dict[str, Any], *, min_size: int, max_size: int, max_age_s: float, **settings: Any
    ) -> None:
        super().__init__(
            connection_class=Connection,
            kwargs={"login": login, **options},
            open=False,
            min_size=min_size,
            # psycopg_pool would open a second connection for a first borrower that comes before the first connection.
            max_size=min_size or max_size,
            # psycopg_pool would also close an old connection that cannot be replaced.
            max_lifetime=math.inf,
            **settings,
        )
        self._login, self._limit, self._max_age_s = login, max_size, max_age_s
        self._was_asked = False

    def get_stats(self) -> dict[str, int]:
        """Returns psycopg_pool's statistics, with the size to which the pool may grow in the end."""
        return super().get_stats() | {"pool_max": self._limit}

    async def getconn(self, timeout: float | None = None) -> Connection:
        """Returns a connection. Raises PoolTimeout if none becomes available."""
        may_grow = self._was_asked or self._login.connect_error or self._login.auth_error
        self._was_asked = True
        if may_grow and self.max_size < self._limit and not self.closed:
            await self.resize(self.min_size, self._limit)
        return await super().getconn(timeout)

    async def putconn(self, conn: Connection) -> None:
        """Takes a connection back. One that is too old stays while the cloud gives no token for its successor."""
        if conn.age_s() >= self._max_age_s and not self._login.needs_token():
            await conn.close()
        await super().putconn(conn)

    async def close(self, timeout: float = 2.0) -> None:
        """Closes the idle connections, and ends the attempts to connect, which psycopg_pool would leave running."""
        self._login.abort()
        await super().close(timeout)
