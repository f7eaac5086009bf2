"""Adapts psycopg_pool, which opens, limits and replaces connections, to cope with long server outages."""

import logging
import math
from typing import Any

from psycopg_pool import AsyncConnectionPool

from relay.database.connection.login import Connection, Login

# Suppress psycopg_pool's warning for every failed connection attempt and closed connection: the caller receives the
# cause and reports it once. These warnings can only be matched by text. If a later version rewords one, it is just
# logged again.
_SUPPRESSED_WARNINGS = ("error connecting in", "reconnection attempt in", "discarding closed connection")
logging.getLogger("psycopg.pool").addFilter(lambda record: not str(record.msg).startswith(_SUPPRESSED_WARNINGS))


class BasePool(AsyncConnectionPool[Connection]):
    """A pool that connects with `login`. When a connection older than `max_age_s` is returned, the pool replaces it.

    `options` are passed to `Connection.connect`, and `settings` to psycopg_pool.
    """

    def __init__(
        self, login: Login, options: dict[str, Any], *, min_size: int, max_size: int, max_age_s: float, **settings: Any
    ) -> None:
        super().__init__(
            connection_class=Connection,
            kwargs={"login": login, **options},
            open=False,
            min_size=min_size,
            # Start small, and let `getconn` raise the limit later. Otherwise, psycopg_pool would open a second
            # connection if the first request arrived while the first connection was still being opened.
            max_size=min_size or max_size,
            # Disable psycopg_pool's age limit, and enforce it in `putconn` instead. psycopg_pool would close an old
            # connection even if no replacement could be opened.
            max_lifetime=math.inf,
            **settings,
        )
        self._login, self._limit, self._max_age_s = login, max_size, max_age_s
        self._had_request = False

    def get_stats(self) -> dict[str, int]:
        """Returns psycopg_pool's statistics, but with the configured size limit as `pool_max`."""
        return super().get_stats() | {"pool_max": self._limit}

    async def getconn(self, timeout: float | None = None) -> Connection:
        """Returns a connection. Raises PoolTimeout if none becomes available."""
        may_grow = self._had_request or self._login.connect_error or self._login.auth_error
        self._had_request = True
        if may_grow and self.max_size < self._limit and not self.closed:
            await self.resize(self.min_size, self._limit)
        return await super().getconn(timeout)

    async def putconn(self, conn: Connection) -> None:
        """Takes back a connection. Closes it if too old, unless a replacement would have to wait for a login token."""
        if conn.age_s() >= self._max_age_s and not self._login.needs_token():
            await conn.close()
        await super().putconn(conn)

    async def close(self, timeout: float = 2.0) -> None:
        """Closes idle connections, and aborts pending connection attempts, which psycopg_pool would leave running."""
        self._login.abort()
        await super().close(timeout)
