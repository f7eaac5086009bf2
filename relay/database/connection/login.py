"""Opens connections with the current credentials: cloud tokens and rotated passwords change while a replica runs."""

import asyncio
import contextlib
import logging
import random
import time
import traceback
from collections.abc import AsyncIterator, Awaitable, Callable
from functools import partial
from typing import Any, Self, TypeVar

import psycopg
from psycopg import AsyncConnection, IsolationLevel, errors
from psycopg.errors import Diagnostic

from relay.database.connection.errors import RELAY_WARNING_CODES, NoTokenError, is_login_rejected
from relay.database.connection.hosts import connect_to_any
from relay.database.connection.identity import connect_with_token, fetch_tokens, needs_token
from relay.database.connection.pipeline import PipelineExecutor
from relay.errors import ConfigError
from relay.model.database_identity import IdentityDsn

#: A connection string, or a function that returns it as it is now.
Dsn = str | Callable[[], str]

C = TypeVar("C", bound=AsyncConnection[Any])

# A replica that stops cancels a statement twice on purpose, if the server is slow to end it. psycopg warns of that.
# Only its text tells this warning from the others; see docs/design/libraries.md.
logging.getLogger("psycopg").addFilter(lambda record: not str(record.msg).startswith("query cancellation interrupted"))


class Login:
    """Where the connections of one pool get their credentials, and whether the server accepted them."""

    def __init__(self, dsn: Dsn) -> None:
        self._dsn = dsn
        #: Why the last login failed: the server refused it, or there was no password or token. None if it was accepted.
        self.auth_error: str | None = None
        #: Why the last attempt to connect failed, whatever the cause. None if it succeeded.
        self.connect_error: str | None = None
        self._attempts: set[asyncio.Timeout] = set()
        self._ended = False
        self._identified: IdentityDsn | None = None

    @contextlib.asynccontextmanager
    async def attempt(self) -> AsyncIterator[None]:
        """Encloses an attempt to connect, and records its `failure`. Raises TimeoutError once `end` is called."""
        if self._ended:
            raise TimeoutError
        async with asyncio.timeout(None) as deadline:
            self._attempts.add(deadline)
            try:
                yield
            except BaseException as error:
                self.connect_error = " ".join(str(error).split()) or None
                # psycopg's frames hold the socket of an unanswered attempt, in a cycle that may be collected late.
                traceback.clear_frames(error.__traceback__)
                raise
            else:
                self.connect_error = None
            finally:
                self._attempts.discard(deadline)

    def abort(self) -> None:
        """Cuts off the attempts that are under way, and refuses further ones."""
        self._ended = True
        while self._attempts:
            self._attempts.pop().reschedule(0)

    def dsn(self) -> str:
        """Returns the current connection string. Raises errors.InvalidPassword if its file cannot be used."""
        try:
            return self._dsn if isinstance(self._dsn, str) else self._dsn()
        except ConfigError as error:
            self.auth_error = str(error)
            raise errors.InvalidPassword(self.auth_error) from None

    async def open(self, dsn: str, connect: Callable[[str], Awaitable[C]], timeout_s: float) -> C:
        """Makes one attempt, with a token if `dsn` has an identity."""
        async with self.attempt():
            self._identified = dsn if isinstance(dsn, IdentityDsn) else None
            if not isinstance(dsn, IdentityDsn):
                return await connect(dsn)
            if needs_token(dsn):
                # A borrower may give up before this attempt does.
                self.connect_error = f"database.identity is waiting for a token from {dsn.identity.name}"
                await fetch_tokens(dsn)
                self.connect_error = None
            return await connect_with_token(dsn, connect, timeout_s)

    def needs_token(self) -> bool:
        """Whether a new connection would have to wait for the cloud's provider."""
        return self._identified is not None and needs_token(self._identified)


class Connection(AsyncConnection[Any]):
    """A connection that is opened with a `Login`."""

    #: Runs the statements of a connection that belongs to a pool.
    executor: PipelineExecutor
    #: Whether the connection is direct, without a pooler; None before its first use.
    is_direct: bool | None = None

    def __init__(self, *arguments: Any, **options: Any) -> None:
        super().__init__(*arguments, **options)
        self.opened_s, self._ageing = time.monotonic(), random.uniform(1.0, 1.05)

    @classmethod
    async def connect(  # type: ignore[override]
        cls,
        _conninfo: str = "",
        *,
        login: Login,
        timeout_s: float = 5.0,
        on_warning: Callable[[str], None] | None = None,
        **options: Any,
    ) -> Self:
        """Opens a connection. If the server refuses the credentials and they have changed since, tries the new ones.

        Each host has `timeout_s`, and all of them are tried within that time.
        `on_warning` gets the text of each warning that the relay's SQL functions raise; see RELAY_WARNING_CODES.

        Raises errors.InvalidPassword if there are no credentials or the server refuses them, and another
        psycopg.OperationalError if the server is unreachable.
        """
        tried = None
        connect = partial(super().connect, connect_timeout=max(2, round(timeout_s)), **options)
        while (dsn := login.dsn()) != tried:
            try:
                connection = await login.open(dsn, partial(connect_to_any, connect, timeout_s=timeout_s), timeout_s)
            except NoTokenError as error:
                login.auth_error = str(error)
                raise
            except psycopg.OperationalError as error:
                login.auth_error = str(error) if is_login_rejected(str(error)) else None
                if login.auth_error is None:
                    raise
                tried = dsn
            else:
                login.auth_error = None
                if on_warning is not None:
                    connection.add_notice_handler(partial(_pass_on_warning, on_warning))
                await _set_transaction_mode(connection)
                return connection
        raise errors.InvalidPassword(login.auth_error or "")

    def age_s(self) -> float:
        """Returns its age, overstated by up to 5 %, so that connections that began together do not end together."""
        return (time.monotonic() - self.opened_s) * self._ageing

    async def cancel_safe(self, *, timeout: float = 30.0) -> None:
        """Cancels the current statement, as psycopg does for a cancelled task.

        Closes the connection if the server does not answer. psycopg would wait a second time for the statement.
        """
        try:
            await super().cancel_safe(timeout=timeout)
        except psycopg.OperationalError:
            await self.close()
            raise


class NoCancelConnection(Connection):
    """A connection whose statements end at once, so that a cancelled task can wait for them: 5 s at most.

    A cancel request would gain nothing, and can crash a PgBouncer that the application needs too.
    """

    async def cancel_safe(self, *, timeout: float = 30.0) -> None:
        """Sends no cancel request."""


async def _set_transaction_mode(connection: Connection) -> None:
    """Makes psycopg's transactions READ COMMITTED and READ WRITE, whatever the role's defaults are."""
    try:
        await connection.set_isolation_level(IsolationLevel.READ_COMMITTED)
        await connection.set_read_only(False)
    except BaseException:
        # These calls send nothing, but they can be cancelled before the caller has the connection.
        await connection.close()
        raise


def _pass_on_warning(on_warning: Callable[[str], None], notice: Diagnostic) -> None:
    if notice.sqlstate in RELAY_WARNING_CODES:
        on_warning(notice.message_primary or "")
