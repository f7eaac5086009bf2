"""The connection of a migration, which leaves nothing on a session that a pooler may lend to somebody else."""

import asyncio
import contextlib
import random
from collections.abc import AsyncIterator, Awaitable, Callable
from typing import Any

from psycopg import errors, sql

from relay.database.connection.login import Connection
from relay.database.statements import SQL, Parameters
from relay.errors import DatabaseUnavailableError

DIRECT_CONNECTION_ADVICE = (
    "run `relay migrate` once with the database's direct address, or through a pooler in session mode"
)


class MigrationConnection:
    """Gives each transaction the settings of a migration. Only an unshared session keeps them afterwards.

    `is_shared` answers as the function of that name in `relay.database.connection.pooler_detection`.
    """

    def __init__(
        self, connection: Connection, lock_timeout_s: float, is_shared: Callable[[], Awaitable[bool | None]]
    ) -> None:
        self.connection = connection
        #: The process that has served the latest transaction.
        self.pid: int | None = None
        self._lock_timeout = f"{lock_timeout_s}s"
        self._is_shared = is_shared
        #: Whether `take_session` has succeeded.
        self.owns_session = False
        #: Whether a transaction first waits for the lock that lets one process migrate at a time.
        self.locks_each_transaction = False
        self._is_confined = False

    async def take_session(self) -> bool:
        """Makes the settings for the session, unless that may be shared. Returns whether it has."""
        if not self.owns_session and await self._is_shared() is False:
            self.owns_session = True
            await self._make_settings(self._lock_timeout, local=False)
        return self.owns_session

    def confine_to_node(self) -> None:
        """Lets later statements change only their own node of Citus."""
        self._is_confined = True

    @contextlib.asynccontextmanager
    async def transaction(self, *, role: str | None = None) -> AsyncIterator[Connection]:
        """Opens a transaction, which acts as `role` or else as the login."""
        while True:
            async with self.connection.transaction():
                await self._make_settings(self._lock_timeout, local=True)
                if not self.locks_each_transaction or await self._try_lock():
                    if role is not None:
                        await self._act_as(role, local=True)
                    yield self.connection
                    return
            # Each try has a new transaction, and none waits in a statement: CREATE INDEX CONCURRENTLY, which the holder
            # of the lock may run, waits for every older transaction.
            await asyncio.sleep(random.uniform(0.05, 0.15))

    async def _try_lock(self) -> bool:
        [(is_locked,)] = await (await self.connection.execute(SQL["migration_lock"])).fetchall()
        return bool(is_locked)

    async def fetch(self, name: str, parameters: Parameters | None = None) -> list[tuple[Any, ...]]:
        """Runs a file of SQL in a transaction of its own. Returns its rows, if it has any."""
        async with self.transaction() as connection:
            cursor = await connection.execute(SQL[name], parameters)
            return await cursor.fetchall() if cursor.description else []

    async def run_autocommit(self, text: bytes, *, role: str | None = None, no_lock_timeout: bool = False) -> None:
        """Runs each statement of `text` outside of a transaction, as CREATE INDEX CONCURRENTLY requires.

        They wait for locks without a limit if `patient`. But no setting can be made for them without `owns_session`:
        they then run as the login, and with the settings that the session has.
        """
        if self.owns_session:
            await self._make_settings("0" if no_lock_timeout else self._lock_timeout, local=False)
        async with self._acting_as(role) if self.owns_session and role else contextlib.nullcontext():
            for statement in text.split(b";\n"):
                if not _is_only_comment(statement):
                    await self.connection.execute(statement)

    @contextlib.asynccontextmanager
    async def _acting_as(self, role: str) -> AsyncIterator[None]:
        await self._act_as(role, local=False)
        # After an error the role stays: the run either tries the same statements again, or ends.
        yield
        await self.connection.execute(b"RESET ROLE")

    async def _make_settings(self, lock_timeout: str, *, local: bool) -> None:
        cursor = await self.connection.execute(SQL["migrate_settings"], {"lock_timeout": lock_timeout, "local": local})
        [(self.pid, *_)] = await cursor.fetchall()
        if self._is_confined:
            await self.connection.execute(SQL["citus_local_settings"], {"local": local})

    async def _act_as(self, role: str, *, local: bool) -> None:
        try:
            await self.connection.execute(SQL["set_role"], {"role": role, "local": local})
        except errors.InsufficientPrivilege as error:
            name = sql.Identifier(role).as_string()
            raise DatabaseUnavailableError(
                f"this user may not act as the owner of the outbox: run `relay migrate` as {name}"
            ) from error


def _is_only_comment(statement: bytes) -> bool:
    return all(not line.strip() or line.lstrip().startswith(b"--") for line in statement.splitlines())
