"""The connection pool, and transactions that behave the same whatever the defaults of the role or the pooler."""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable, Mapping
from typing import Self

import psycopg
from psycopg import errors
from psycopg.conninfo import conninfo_to_dict
from psycopg.pq import Conninfo, TransactionStatus
from psycopg_pool import PoolTimeout

from relay.database.connection.adapters import adapters
from relay.database.connection.base_pool import BasePool
from relay.database.connection.errors import (
    DATABASE_ERRORS,
    PRIVILEGE_ERRORS,
    STANDBY_ERRORS,
    attach_user,
    raise_if_cancelled,
)
from relay.database.connection.lifo_cache import LifoCache
from relay.database.connection.login import Connection, Dsn, Login
from relay.database.connection.pipeline import DISABLE_PREPARED_ADVICE, PipelineExecutor
from relay.database.connection.pooler_detection import supports_prepared
from relay.database.row import Row
from relay.database.statements import SQL, Parameters
from relay.errors import DatabaseUnavailableError

# The lane protocol requires READ COMMITTED: the second statement of a settle needs a new snapshot to see what a claim
# has blocked. Every BEGIN states the level, so the role's default does not matter.
BEGIN = b"BEGIN ISOLATION LEVEL READ COMMITTED READ WRITE"

_LOCK_TIMEOUT_MS = 2_000
# The lock timeout for callers that can skip a locked row. It is longer than a claim or a settle holds a row lock.
_SHORT_LOCK_TIMEOUT_MS = 250
# The client gives up on a transaction this much later than the server's statement_timeout.
_REPLY_MARGIN_S = 2.0
# psycopg_pool closes one unused connection at a time. It is set up to close this many within `idle_s`.
_CLOSED_IN_IDLE_TIME = 5


def server_name(dsn: str) -> str:
    """Returns the host and port that libpq connects to, for messages.

    What the connection string leaves out comes from the environment (PGHOST …) and libpq's defaults. Raises
    psycopg.ProgrammingError for a malformed connection string.
    """
    given = {name: str(value) for name, value in conninfo_to_dict(dsn).items()}
    known = {
        each.keyword.decode(): (each.val or b"").decode(errors="replace") for each in Conninfo.get_defaults()
    } | given
    # Only libpq reads the service file. A service named in the string overrides the environment.
    named = given if "service" in given else known
    if named["service"] and not (named.get("host") or named.get("hostaddr")):
        return f"service {named['service']}"
    hosts, addresses, ports = (known[name].split(",") for name in ("host", "hostaddr", "port"))
    found = []
    for number in range(max(len(hosts), len(addresses))):
        host, address = (each[number] if number < len(each) else "" for each in (hosts, addresses))
        name = f"{host} ({address})" if host and address else host or address or "the local socket"
        found.append(f"{name}:{(ports * (number + 1))[number] or 5432}")
    return ", ".join(found)


def settings_statement(
    statement_timeout_s: float, *, local: bool, wait_for_locks: bool = True
) -> tuple[bytes, Parameters]:
    """Returns the statement that makes the relay's settings, for the session or for the `local` transaction."""
    return SQL["settings"], {
        "local": local,
        "lock_timeout": f"{_LOCK_TIMEOUT_MS if wait_for_locks else _SHORT_LOCK_TIMEOUT_MS}ms",
        "statement_timeout": f"{round(statement_timeout_s * 1000)}ms",
        "transaction_timeout": f"{round((statement_timeout_s + _REPLY_MARGIN_S) * 1000)}ms",
    }


def database_address(dsn: str) -> tuple[str, str]:
    """Returns the server, and the database as far as the connection string says. Unequal ones may still be the same."""
    given = conninfo_to_dict(dsn)
    return server_name(dsn), str(given.get("dbname") or given.get("user") or "")


class Database:
    """A pool of connections. Every method raises one of UNAVAILABLE when the database is unreachable.

    Connections that were not needed for `idle_s` are closed one by one, except for the last if it `stay_connected`.
    With `prefer_single`, statements share one connection while the pool has little to do; `LifoCache` explains that and
    `warm_up_s`.
    """

    def __init__(
        self,
        dsn: Dsn,
        *,
        name: str,
        pool_size: int = 4,
        stay_connected: bool = True,
        prefer_single: bool = False,
        warm_up_s: float = 0.0,
        idle_s: float = 15.0,
        prepared_statements: bool = True,
        connect_timeout_s: float = 5.0,
        connection_max_age_s: float = 3_600.0,
        statement_timeout_s: float = 30.0,
        on_warning: Callable[[str], None] | None = None,
    ) -> None:
        self._dsn = dsn
        self._login = Login(dsn)
        self._prepares = prepared_statements
        # Whether the pooler in front of the server has been examined; see `supports_prepared`.
        self._knows_pooler = False
        self._connect_timeout_s = connect_timeout_s
        self._statement_timeout_s = statement_timeout_s
        self._transaction_timeout_s = statement_timeout_s + _REPLY_MARGIN_S
        self._pool = BasePool(
            self._login,
            min_size=1 if stay_connected else 0,
            max_size=pool_size,
            max_idle=idle_s / _CLOSED_IN_IDLE_TIME,
            timeout=connect_timeout_s,
            reconnect_timeout=connect_timeout_s,
            max_age_s=connection_max_age_s,
            configure=_configure,
            name=name,
            options={
                "on_warning": on_warning,
                "autocommit": True,
                "context": adapters(),
                "application_name": name,
                "timeout_s": connect_timeout_s,
                "client_encoding": "utf8",
                "prepare_threshold": None,
                "keepalives_idle": 10,
                "keepalives_interval": 5,
                "keepalives_count": 3,
                "tcp_user_timeout": 30_000,
            },
        )
        self._lender = LifoCache(
            self._pool, idle_s=idle_s, max_age_s=connection_max_age_s, prefer_single=prefer_single, warm_up_s=warm_up_s
        )

    async def __aenter__(self) -> Self:
        await self._pool.open()
        return self

    async def __aexit__(self, *_: object) -> None:
        try:
            await self._pool.close()
        finally:
            await self._lender.close()

    def pool_stats(self) -> Mapping[str, int]:
        """Returns psycopg_pool's statistics: connections, and requests that wait for one."""
        return self._lender.stats()

    def recycle(self) -> None:
        """Replaces all connections. Open transactions finish first."""
        self._lender.recycle()

    async def wait_until_connected(self, timeout_s: float) -> None:
        """Waits for a working connection. Raises DatabaseUnavailableError after `timeout_s` seconds."""
        try:
            await self._lender.flush()
            await self._pool.wait(timeout=timeout_s)
        except PoolTimeout as error:
            try:
                server = server_name(self._login.dsn())
            except errors.InvalidPassword as unreadable:
                raise DatabaseUnavailableError(str(unreadable)) from error
            failed = self._login.auth_error or f"could not be reached within {timeout_s:.15g} s{self._failure()}"
            raise DatabaseUnavailableError(f"the database at {server}: {failed}") from error

    async def fetch(self, name: str, parameters: Parameters) -> list[Row]:
        """Runs one statement in a transaction of its own and one round trip. Returns its rows."""
        [rows] = await self.transact((name, parameters))
        return rows

    async def transact(self, *statements: tuple[str, Parameters]) -> list[list[Row]]:
        """Runs statements in one transaction and one round trip. Returns the rows of each.

        The statements after a commit_and_chain.sql run in a further transaction, with the same settings.
        """
        texts = [(SQL[name], parameters) for name, parameters in statements]
        async with self._connection() as connection:
            if connection.is_direct and len(texts) == 1:
                return await connection.executor.run(texts)
            local = [] if connection.is_direct else [self._settings(local=True)]
            sent, positions = [(BEGIN, {}), *local], []
            for text, parameters in texts:
                positions.append(len(sent))
                sent.append((text, parameters))
                if text == SQL["commit_and_chain"]:
                    sent += local
            try:
                found = await connection.executor.run([*sent, (b"COMMIT", {})])
            except psycopg.Error:
                if connection.pgconn.transaction_status == TransactionStatus.INERROR:
                    # The server skipped the COMMIT as well.
                    await connection.rollback()
                raise
            except asyncio.CancelledError:
                if connection.pgconn.transaction_status == TransactionStatus.INERROR:
                    # The pool would log a warning, and make the caller wait for a ROLLBACK.
                    await connection.close()
                raise
            return [found[position] for position in positions]

    @contextlib.asynccontextmanager
    async def transaction(self, *, wait_for_locks: bool = True) -> AsyncIterator["Transaction"]:
        """Opens a transaction whose later statements depend on the results of earlier ones.

        It waits 2 s for a locked row if `wait_for_locks`, otherwise 250 ms.
        """
        async with self._connection() as connection, connection.transaction():
            if not (connection.is_direct and wait_for_locks):
                await connection.executor.run([self._settings(local=True, wait_for_locks=wait_for_locks)])
            yield Transaction(connection.executor)

    @contextlib.asynccontextmanager
    async def _connection(self) -> AsyncIterator[Connection]:
        connection = await self._borrow()
        try:
            raise_if_cancelled()
            # A hung server, or a proxy without its server, still acknowledges every packet but never replies.
            async with asyncio.timeout(self._transaction_timeout_s):
                if connection.is_direct is None:
                    await self._begin_session(connection)
                yield connection
                if connection.pgconn.transaction_status == TransactionStatus.INTRANS:
                    # pgpool-II looks like a direct connection, but begins a transaction before some statements.
                    await connection.commit()
        except DATABASE_ERRORS as error:
            if isinstance(error, PRIVILEGE_ERRORS) and not connection.closed:
                attach_user(error, connection.info.user)
            outage = self._as_outage(error)
            # A demoted primary still replies, so the pool would never replace its connection.
            if outage or isinstance(error, STANDBY_ERRORS):
                await connection.close()
            raise_if_cancelled()
            if outage:
                raise outage from error
            raise
        finally:
            await self._lender.release(connection)

    async def _borrow(self) -> Connection:
        try:
            return await self._lender.acquire()
        except DATABASE_ERRORS as error:
            raise_if_cancelled()
            if isinstance(error, PoolTimeout) and self._login.auth_error:
                raise errors.InvalidPassword(self._login.auth_error) from error
            if isinstance(error, PoolTimeout) and self._login.connect_error:
                raise PoolTimeout(f"{error}{self._failure()}") from error
            raise

    def _failure(self) -> str:
        """Returns why the last attempt to connect failed, as the end of a sentence."""
        return f": {self._login.connect_error}" if self._login.connect_error else ""

    def _as_outage(self, error: Exception) -> Exception | None:
        """Returns one of UNAVAILABLE for an error that leaves its connection open but unusable; otherwise None."""
        if isinstance(error, TimeoutError):
            return TimeoutError(f"the database did not respond within {self._transaction_timeout_s:.15g} s")
        if isinstance(error, (errors.DuplicatePreparedStatement, errors.InvalidSqlStatementName)):
            return psycopg.OperationalError(f"{error}; {DISABLE_PREPARED_ADVICE}")
        # When the server dies at a COMMIT, PgBouncer forwards its reply and then adds an error of its own.
        return psycopg.OperationalError(str(error)) if type(error) is psycopg.InternalError else None

    async def _begin_session(self, connection: Connection) -> None:
        """Finds out whether the connection is direct, and may prepare statements. A direct one gets the settings."""
        [[(pid, is_standby)]] = await connection.executor.run([(SQL["session"], {})])
        # A pooler sends a process id of its own.
        is_proxied = pid != connection.info.backend_pid
        if is_proxied and self._prepares and not self._knows_pooler:
            self._prepares = await supports_prepared(connection, self._dsn, self._connect_timeout_s)
            self._knows_pooler = True
        connection.executor = PipelineExecutor(connection, prepare=self._prepares)
        # A standby refuses BEGIN READ WRITE, but not every statement.
        direct = not (is_proxied or is_standby)
        if direct:
            await connection.executor.run([self._settings(local=False)])
        connection.is_direct = direct

    def _settings(self, *, local: bool, wait_for_locks: bool = True) -> tuple[bytes, Parameters]:
        return settings_statement(self._statement_timeout_s, local=local, wait_for_locks=wait_for_locks)


class Transaction:
    """An open transaction."""

    def __init__(self, exchange: PipelineExecutor) -> None:
        self._exchange = exchange

    async def fetch(self, name: str, parameters: Parameters) -> list[Row]:
        """Runs one statement. Returns its rows."""
        [rows] = await self._exchange.run([(SQL[name], parameters)])
        return rows


async def _configure(connection: Connection) -> None:
    """Prepares a new connection without a query: the pool has no timeout for it."""
    connection.executor = PipelineExecutor(connection)
