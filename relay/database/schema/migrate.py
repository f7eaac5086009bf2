"""Applies this version's migrations: plain SQL files, forward only, one process at a time."""

import asyncio
import contextlib
import functools
from collections.abc import AsyncIterator, Callable

import psycopg
from psycopg import AsyncConnection, errors

from relay.database.connection.errors import (
    LOGIN_ERRORS,
    NoTokenError,
    attach_user,
    describe_login_failure,
    describe_user_function_error,
)
from relay.database.connection.identity import fetch_tokens
from relay.database.connection.login import Connection, Login
from relay.database.connection.pool import server_name
from relay.database.connection.pooler_detection import is_direct, is_shared
from relay.database.connection.probe import SLOW_START_ADVICE
from relay.database.connection.unsupported_servers import reject_unsupported_server
from relay.database.schema.apply import LOCK_TIMEOUT_S, apply_all, retry_on_lock_timeout
from relay.database.schema.blockers import report_blockers
from relay.database.schema.citus import check_citus, confine_to_node
from relay.database.schema.collisions import check_name_collisions
from relay.database.schema.endpoints import index_build_limits, missing_indexes, set_up_endpoints
from relay.database.schema.indexes import build_entity_indexes, missing_entity_indexes
from relay.database.schema.migration import Migration, SchemaComparison, compare_migrations, known_migrations
from relay.database.schema.migrator import DIRECT_CONNECTION_ADVICE, MigrationConnection
from relay.database.schema.ownership import repair_ownership
from relay.database.schema.preflight import (
    HIDDEN_MIGRATIONS_MESSAGE,
    Preflight,
    check_database,
    check_user_privileges,
    preflight,
)
from relay.database.schema.publications import warn_about_publications
from relay.database.schema.repair_check import needs_repair
from relay.database.schema.restore import (
    find_unrecorded_migrations,
    grant_to_roles,
    record_as_applied,
    restore_grants,
    restore_trigger_mode,
)
from relay.database.schema.roles import (
    SINGLE_LOGIN_MESSAGE,
    choose_roles,
    report_direct_grants,
    should_omit_roles,
)
from relay.database.schema.upgrade import CREATE_SCHEMA
from relay.database.statements import SQL
from relay.errors import DatabaseUnavailableError, SchemaError
from relay.text.database_advice import with_advice

_CONNECT_TIMEOUT_S = 5
# The timeout for comparing schema versions, which reads only the catalog and the small table outbox.migration.
_COMPARE_TIMEOUT_S = 10
# The pause between checks for remaining work while another process migrates.
_READY_POLL_S = 0.5


async def migrate(
    dsn: str,
    migrations: tuple[Migration, ...] | None = None,
    *,
    endpoints: bool = False,
    roles: bool | None = None,
    initial_roles: bool | None = None,
    skip_if_ready: bool = False,
    retry_locks: bool = True,
    report: Callable[[str], None] = lambda _: None,
    warn: Callable[[str], None] = lambda _: None,
    connect_timeout_s: float = _CONNECT_TIMEOUT_S,
) -> list[str]:
    """Applies the missing migrations and returns their names.

    `report` is called with a line for each result and each lock wait. `warn` is called, before anything is changed,
    with warnings about publications that include the relay's tables.

    If `endpoints` is true, also creates the indexes and role for endpoints (see `relay.database.schema.endpoints`).

    A new installation uses the relay's roles if they exist or can be created, unless `roles` is False. If they may
    belong to someone else, it raises SchemaError unless `roles` is set. An existing installation without roles gets
    them only if `roles` is True. `initial_roles` is the default of `roles` for a new installation.

    A new installation stores large payloads compressed. An existing installation keeps its compression setting.

    Any number of processes may call this concurrently. Only one applies the migrations, while it holds an advisory lock
    on a second connection. If `skip_if_ready` is true, the call does not wait for that lock, or stops waiting, once it
    has nothing to change. If `retry_locks` is false, each change makes only one attempt to lock its tables.

    Raises DatabaseUnavailableError if the user lacks a privilege, or if a step cannot run through a pooler. Raises
    SchemaError if the schema is too new, modified or distributed by Citus, if an object name is taken, if the server is
    not PostgreSQL, or if a table stays locked. Only two of these errors can occur after the schema has begun to change:
    a table stays locked, or an index build times out during a first installation through a pooler.
    """
    migrations = known_migrations() if migrations is None else migrations
    connect = functools.partial(connect_migrator, dsn, connect_timeout_s)
    async with (
        connect() as lock_holder,
        connect() as worker,
        report_blockers(report, connect, worker=worker, lock_holder=lock_holder),
    ):
        worker.retries_locks = retry_locks
        upgrade = functools.partial(
            _upgrade, worker, migrations, report, warn=warn, endpoints=endpoints, roles=roles, initial=initial_roles
        )
        with contextlib.suppress(_NothingToDoError):
            if skip_if_ready:
                await _raise_if_ready(worker, migrations, endpoints=endpoints)
                # The lock holder may apply this process's migrations, and then spend hours on an index build.
                lock_holder.on_lock_busy = functools.partial(
                    _raise_if_ready, worker, migrations, endpoints=endpoints, after_s=_READY_POLL_S
                )
            if not worker.owns_session and await _is_current(worker, migrations, endpoints=endpoints, indexed=True):
                # The schema is current, so at most repairs (such as restoring grants) are left. Each repair is a single
                # transaction that can take the advisory lock itself, so a pooler needs to provide only one session.
                worker.locks_each_transaction = True
                return await upgrade()
            async with _migration_lock(lock_holder, worker, connect_timeout_s):
                return await upgrade()
    report("nothing to do")
    return []


class _NothingToDoError(Exception):
    """Ends `migrate` before it has the advisory lock."""


async def _raise_if_ready(
    worker: MigrationConnection, migrations: tuple[Migration, ...], *, endpoints: bool, after_s: float = 0.0
) -> None:
    """Raises _NothingToDoError if `_upgrade` would change nothing."""
    await asyncio.sleep(after_s)
    if not await _is_current(worker, migrations, endpoints=endpoints):
        return
    async with worker.transaction() as connection:
        comparison, applied = await _compare(connection, migrations)
    if not await needs_repair(worker, max(applied), is_own_schema=comparison.status == "same", endpoints=endpoints):
        raise _NothingToDoError


@contextlib.asynccontextmanager
async def _migration_lock(
    lock_holder: MigrationConnection, worker: MigrationConnection, timeout_s: float
) -> AsyncIterator[None]:
    """Holds the advisory lock for migrations on the connection `lock_holder`.

    Raises DatabaseUnavailableError if a pooler then has no second server session for `worker`. Without this check, the
    migration would deadlock with itself and block the application.
    """
    lock_holder.locks_each_transaction = True
    async with lock_holder.transaction():
        if worker.owns_session:
            yield
            return
        session_query = asyncio.create_task(worker.fetch("session"))
        done, _ = await asyncio.wait([session_query], timeout=timeout_s)
        if done:
            await session_query
            yield
            return
    # The lock holder's session is free again, so let the query finish. A cancel request could crash PgBouncer.
    await session_query
    raise DatabaseUnavailableError(
        "nothing was changed: a migration needs two sessions, but the pooler did not provide a second one within "
        f"{timeout_s:.15g} s; {DIRECT_CONNECTION_ADVICE}"
    )


async def _is_current(
    worker: MigrationConnection, migrations: tuple[Migration, ...], *, endpoints: bool, indexed: bool = False
) -> bool:
    """Whether all migrations and indexes are in place. Returns False on a privilege error, which `_upgrade` reports.

    A replica can start without the entity indexes, so they are checked only if `indexed` is true.
    """
    with contextlib.suppress(errors.InsufficientPrivilege):
        async with worker.transaction() as connection:
            if (await preflight(connection)).has_migrations:
                comparison, _ = await _compare(connection, migrations)
                if indexed and await missing_entity_indexes(connection):
                    return False
                return comparison.usable and not (endpoints and await missing_indexes(connection))
    return False


async def _upgrade(
    worker: MigrationConnection,
    migrations: tuple[Migration, ...],
    report: Callable[[str], None],
    *,
    warn: Callable[[str], None],
    endpoints: bool,
    roles: bool | None,
    initial: bool | None,
) -> list[str]:
    async with worker.transaction() as connection:
        state = await preflight(connection)
    check_citus(state)
    check_database(state)
    applied = await _applied_versions(worker, state, migrations)
    missing = [m for m in migrations if m.version not in applied]
    roles = await choose_roles(worker, state, roles=roles, initial=initial)
    one_login = should_omit_roles(state, roles=roles)
    if missing or one_login != state.one_login:
        check_user_privileges(state)
    unrecorded = await find_unrecorded_migrations(worker, migrations, applied) if missing and state.tables else ()
    applied, missing = applied | {m.version for m in unrecorded}, missing[len(unrecorded) :]
    async with worker.transaction() as connection:
        if missing:
            await check_name_collisions(connection, missing)
        if missing and applied and not one_login:
            await report_direct_grants(connection, max(applied), report)
        await warn_about_publications(connection, missing, warn)
    await _check_session_requirements(worker, state, missing, endpoints=endpoints)

    changes: list[str] = []

    def report_change(change: str) -> None:
        changes.append(change)
        report(change)

    await _prepare_roles(worker, state, report_change, use_roles=roles or not one_login, endpoints=endpoints)
    # Repair ownership first: migrations run as the outbox owner, and can alter only that role's objects.
    await retry_on_lock_timeout(
        worker, "restoring object ownership", lambda: repair_ownership(worker, max(applied, default=0), report_change)
    )
    await _create_schema(worker, state, report_change, one_login=one_login)
    if unrecorded:
        await record_as_applied(worker, unrecorded, report_change)
    if missing:
        # A partial schema lacks some of the columns that compression changes.
        is_new = not state.tables and migrations == known_migrations()
        await apply_all(worker, missing, report_change, one_login=one_login, is_new=is_new)
    await _repair(worker, report_change, add_roles=one_login and bool(roles))
    if migrations == known_migrations():
        await build_entity_indexes(worker, report_change, warn, has_migrated=bool(missing))
    indexed = endpoints and await set_up_endpoints(worker, report, one_login=one_login and not roles)
    if not (changes or indexed):
        report("nothing to do")
    return [m.name for m in (*unrecorded, *missing)]


async def _check_session_requirements(
    worker: MigrationConnection, state: Preflight, missing: list[Migration], *, endpoints: bool
) -> None:
    """Raises DatabaseUnavailableError if a step needs session-level settings but a pooler may share the session."""
    if (
        non_transactional := [m.name for m in missing if not m.transactional]
    ) and not await worker.apply_session_settings():
        need = f"{non_transactional[0]} needs settings outside of a transaction"
    # A first installation may proceed: outbox.job is empty, so an index build is very unlikely to time out.
    elif endpoints and (limits := await index_build_limits(worker)) and state.tables:
        need = f"the indexes for endpoints must be built without {' and '.join(limits)}"
    else:
        return
    raise DatabaseUnavailableError(
        f"nothing was changed: {need}, but a pooler may share this session with other clients; "
        f"{DIRECT_CONNECTION_ADVICE}"
    )


async def _create_schema(
    worker: MigrationConnection, state: Preflight, report: Callable[[str], None], *, one_login: bool
) -> None:
    # CREATE SCHEMA IF NOT EXISTS requires the CREATE privilege on the database even if the schema already exists.
    if state.owner is None:
        async with worker.transaction() as connection:
            await connection.execute(CREATE_SCHEMA)
    if one_login and not state.one_login:
        [(owner,)] = await worker.fetch("set_owner_setting")
        async with worker.transaction(role=owner) as connection:
            await connection.execute(SQL["one_login"])
        report(SINGLE_LOGIN_MESSAGE)


async def _repair(worker: MigrationConnection, report: Callable[[str], None], *, add_roles: bool) -> None:
    """Restores the object owners, grants and trigger firing modes that a dump and restore can lose.

    Does nothing if the schema belongs to a different release, whose objects and grants are unknown.
    """
    async with worker.transaction() as connection:
        comparison, applied = await _compare(connection, known_migrations())
    if comparison.status != "same":
        return
    await retry_on_lock_timeout(
        worker, "restoring object ownership", lambda: repair_ownership(worker, max(applied), report)
    )
    if add_roles:
        await grant_to_roles(worker, report)
    await restore_grants(worker, report)
    await retry_on_lock_timeout(
        worker, "the triggers of outbox.job", lambda: restore_trigger_mode(worker, report), exclusive=()
    )


async def _prepare_roles(
    worker: MigrationConnection, state: Preflight, report: Callable[[str], None], *, use_roles: bool, endpoints: bool
) -> None:
    """Creates the relay's roles if they are missing, as in a new installation or after a restore to another server.

    On Citus, it also confines the migration to this node.
    """
    if state.is_citus:
        extra_roles = ["outbox_endpoints"] if endpoints and state.may_create_roles else []
        await confine_to_node(worker, [*state.missing_roles, *extra_roles] if use_roles else [])
    elif use_roles and state.missing_roles:
        await worker.fetch("create_roles")
        if state.has_migrations:
            report(f"created the roles {', '.join(state.missing_roles)}")


async def _applied_versions(
    worker: MigrationConnection, state: Preflight, migrations: tuple[Migration, ...]
) -> set[int]:
    if not state.has_migrations:
        return set()
    try:
        async with worker.transaction() as connection:
            comparison, applied = await _compare(connection, migrations)
    except errors.InsufficientPrivilege:
        check_user_privileges(state)
        raise
    if state.hides_migrations and comparison.status == "behind":
        raise SchemaError(HIDDEN_MIGRATIONS_MESSAGE)
    if comparison.status == "changed" or (comparison.status == "ahead" and not comparison.usable):
        raise SchemaError(comparison.message)
    return applied


async def check_connection(dsn: str, *, connect_timeout_s: float) -> None:
    """Opens and closes a connection. Raises the error that `migrate` would raise if it could not connect."""
    connection = await _open(dsn, connect_timeout_s)
    await connection.close()


async def compare_schema_version(
    dsn: str,
    *,
    endpoints: bool = False,
    warn: Callable[[str], None] | None = None,
    connect_timeout_s: float = _CONNECT_TIMEOUT_S,
) -> SchemaComparison:
    """Compares the database's applied migrations with those of this release. Changes nothing.

    If `endpoints` is true, a schema without the endpoint indexes is reported as "behind". The endpoints role is not
    checked, because `migrate` succeeds without it and only applications that manage endpoints in SQL need it.

    If migrations are pending, `warn` is called with the publication warnings that `migrate` would give.

    Raises DatabaseUnavailableError if the database is unreachable or unresponsive, or if outbox.migration is locked.
    """
    try:
        await fetch_tokens(dsn)
    except NoTokenError as error:
        raise _connection_error(server_name(dsn), error) from error
    limit_s = _COMPARE_TIMEOUT_S + max(0, connect_timeout_s - _CONNECT_TIMEOUT_S)
    try:
        # Use transaction-local settings. Behind a pooler, the next client would inherit session-level settings.
        async with (
            asyncio.timeout(limit_s),
            await _open(dsn, connect_timeout_s) as connection,
            connection.transaction(),
        ):
            await connection.execute(
                SQL["compare_settings"], {"lock_timeout": f"{LOCK_TIMEOUT_S}s", "timeout": f"{_COMPARE_TIMEOUT_S}s"}
            )
            state = await preflight(connection)
            if not state.has_migrations:
                await _preview_warnings(connection, 0, warn)
                return SchemaComparison(
                    "missing", "the database has no outbox schema; run `relay migrate`", usable=False
                )
            try:
                comparison, applied = await _compare(connection, known_migrations())
            except errors.InsufficientPrivilege as error:
                attach_user(error, connection.info.user)
                raise
            if state.hides_migrations and comparison.status == "behind":
                return SchemaComparison("changed", HIDDEN_MIGRATIONS_MESSAGE, usable=False)
            await _preview_warnings(connection, max(applied, default=0), warn)
            if endpoints and comparison.status == "same" and (missing := await missing_indexes(connection)):
                message = (
                    f"{comparison.message}, but lacks indexes for endpoints ({', '.join(missing)}); run `relay "
                    "migrate` with this configuration, even if another tool applies your migrations"
                )
                return SchemaComparison("behind", message, usable=True)
            return comparison
    except SchemaError as error:
        return SchemaComparison("changed", str(error), usable=False)
    except errors.LockNotAvailable as error:
        raise DatabaseUnavailableError(
            f"outbox.migration stayed locked for {LOCK_TIMEOUT_S} s: find the session that locks it in pg_locks"
        ) from error
    except (TimeoutError, errors.QueryCanceled) as error:
        raise DatabaseUnavailableError(f"the database did not respond within {limit_s:.15g} s") from error


async def _preview_warnings(connection: AsyncConnection, version: int, warn: Callable[[str], None] | None) -> None:
    if warn and (pending := known_migrations()[version:]):
        await warn_about_publications(connection, pending, warn)


async def _compare(connection: AsyncConnection, wanted: tuple[Migration, ...]) -> tuple[SchemaComparison, set[int]]:
    cursor = await connection.execute(
        b"SELECT version, name, checksum, old_replicas_may_run FROM outbox.migration ORDER BY version"
    )
    rows = await cursor.fetchall()
    return compare_migrations(rows, wanted), {version for version, *_ in rows}


async def _open(dsn: str, connect_timeout_s: float) -> Connection:
    try:
        server = server_name(dsn)
    except psycopg.ProgrammingError:
        # libpq's message quotes the malformed part, which may contain the password.
        raise DatabaseUnavailableError(
            "the connection string is malformed: write it as postgresql://user@host:port/database, with special "
            "characters in the password as %XX"
        ) from None
    try:
        connection = await Connection.connect(
            login=Login(dsn),
            autocommit=True,
            timeout_s=connect_timeout_s,
            application_name="relay migrate",
            client_encoding="utf8",
            prepare_threshold=None,
        )
    except (psycopg.OperationalError, psycopg.ProgrammingError) as error:
        raise _connection_error(server, error) from error
    await reject_unsupported_server(connection, server)
    return connection


def _connection_error(server: str, error: Exception) -> DatabaseUnavailableError:
    failed = describe_login_failure(error) if isinstance(error, LOGIN_ERRORS) else "cannot be reached"
    remedy = f"; {SLOW_START_ADVICE}" if isinstance(error, errors.ConnectionTimeout) else ""
    if "unrecognized configuration parameter" in str(error):
        failed, remedy = "rejected the connection options", "; correct them, and in a URL write a space as %20"
    reason = with_advice(" ".join(str(error).split()))
    return DatabaseUnavailableError(f"the database at {server} {failed}: {reason}{remedy}")


@contextlib.asynccontextmanager
async def connect_migrator(dsn: str, connect_timeout_s: float) -> AsyncIterator[MigrationConnection]:
    """Opens a connection for schema changes."""
    async with await _open(dsn, connect_timeout_s) as connection:
        migrator = MigrationConnection(
            connection, LOCK_TIMEOUT_S, lambda: is_shared(connection, dsn, connect_timeout_s)
        )
        try:
            # Apply session-level settings, or the role's idle timeouts could end the session between transactions.
            # Behind a proxy, wait until a step requires them, because no test can prove that other clients do not share
            # the session.
            if await is_direct(connection):
                await migrator.apply_session_settings()
        except (psycopg.OperationalError, psycopg.ProgrammingError) as error:
            raise DatabaseUnavailableError(f"the database cannot be reached: {error}".strip()) from error
        try:
            yield migrator
        except (errors.RaiseException, psycopg.IntegrityError) as error:
            # An event trigger can also reject the DDL that runs before and after the migration files.
            if cause := describe_user_function_error(error):
                raise SchemaError(cause) from error
            raise
