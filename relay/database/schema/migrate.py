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
from relay.database.schema.restore import (
    find_unrecorded_migrations,
    grant_to_roles,
    record_as_applied,
    restore_grants,
    restore_trigger_mode,
)
from relay.database.schema.roles import (
    EXISTING_ROLES_MESSAGE,
    SINGLE_LOGIN_MESSAGE,
    report_direct_grants,
    should_omit_roles,
)
from relay.database.schema.upgrade import CREATE_SCHEMA
from relay.database.statements import SQL
from relay.errors import DatabaseUnavailableError, SchemaError

_CONNECT_TIMEOUT_S = 5
# A comparison only reads the catalog and a table of a few rows.
_COMPARE_TIMEOUT_S = 10


async def migrate(
    dsn: str,
    migrations: tuple[Migration, ...] | None = None,
    *,
    endpoints: bool = False,
    roles: bool | None = None,
    report: Callable[[str], None] = lambda _: None,
    warn: Callable[[str], None] = lambda _: None,
    connect_timeout_s: float = _CONNECT_TIMEOUT_S,
) -> list[str]:
    """Applies the missing migrations and returns their names. `tell` gets a line for each result and for each wait.

    `warn` gets the warnings about publications of the relay's tables, before anything is changed.

    With `endpoints` it also builds what only endpoints need; see `relay.database.schema.endpoints`.

    An installation gets the relay's roles if they exist or can be created, unless `roles` is False. One that has begun
    without them gets them only if `roles` is True.

    Any number of processes may call this at once. One of them applies the migrations, while a second connection holds
    an advisory lock.

    Raises DatabaseUnavailableError if the user lacks a privilege, or if a step cannot be taken through a pooler. Raises
    SchemaError if the schema is too new, changed or distributed, if a name is taken, if the server is not PostgreSQL,
    or if a table stays locked. Only the last, and a timeout for an index of a first installation through a pooler, can
    happen after it has begun to change the schema.
    """
    migrations = known_migrations() if migrations is None else migrations
    connect = functools.partial(_connect, dsn, connect_timeout_s)
    async with (
        connect() as guard,
        connect() as worker,
        report_blockers(report, connect, worker=worker, lock_holder=guard),
    ):
        upgrade = functools.partial(_upgrade, worker, migrations, report, warn=warn, endpoints=endpoints, roles=roles)
        if not worker.owns_session and await _is_current(worker, migrations, endpoints=endpoints):
            # At most repairs are left, and each is one transaction. So a pooler needs only one session for them.
            worker.locks_each_transaction = True
            return await upgrade()
        async with _locked(guard, worker, connect_timeout_s):
            return await upgrade()


@contextlib.asynccontextmanager
async def _locked(guard: MigrationConnection, worker: MigrationConnection, timeout_s: float) -> AsyncIterator[None]:
    """Holds the migration lock on `guard`. Raises DatabaseUnavailableError if `worker` then gets no session.

    A migration would wait for itself behind a pooler with one session, and the application would wait with it.
    """
    guard.locks_each_transaction = True
    async with guard.transaction():
        if worker.owns_session:
            yield
            return
        asking = asyncio.create_task(worker.fetch("session"))
        answered, _ = await asyncio.wait([asking], timeout=timeout_s)
        if answered:
            await asking
            yield
            return
    # The statement gets the guard's session now. A request to cancel it could crash PgBouncer.
    await asking
    raise DatabaseUnavailableError(
        "nothing was changed: a migration needs two sessions, but the pooler did not provide a second one within "
        f"{timeout_s:.15g} s; {DIRECT_CONNECTION_ADVICE}"
    )


async def _is_current(worker: MigrationConnection, wanted: tuple[Migration, ...], *, endpoints: bool) -> bool:
    """Whether no migration and no index is missing. `_upgrade` explains it if the user may not find that out."""
    with contextlib.suppress(errors.InsufficientPrivilege):
        async with worker.transaction() as connection:
            if (await preflight(connection)).has_migrations:
                comparison, _ = await _compare(connection, wanted)
                return comparison.usable and not (endpoints and await missing_indexes(connection))
    return False


async def _upgrade(
    worker: MigrationConnection,
    wanted: tuple[Migration, ...],
    tell: Callable[[str], None],
    *,
    warn: Callable[[str], None],
    endpoints: bool,
    roles: bool | None,
) -> list[str]:
    async with worker.transaction() as connection:
        found = await preflight(connection)
    check_citus(found)
    check_database(found)
    applied = await _applied(worker, found, wanted)
    missing = [m for m in wanted if m.version not in applied]
    one_login = should_omit_roles(found, roles=roles)
    if missing or one_login != found.one_login:
        check_user_privileges(found)
    built = await find_unrecorded_migrations(worker, wanted, applied) if missing and found.tables else ()
    applied, missing = applied | {m.version for m in built}, missing[len(built) :]
    async with worker.transaction() as connection:
        if missing:
            await check_name_collisions(connection, missing)
        if missing and applied and not one_login:
            await report_direct_grants(connection, max(applied), tell)
        await warn_about_publications(connection, missing, warn)
    await _refuse_shared_session(worker, found, missing, endpoints=endpoints)

    changes: list[str] = []

    def said(change: str) -> None:
        changes.append(change)
        tell(change)

    await _prepare_roles(worker, found, said, wanted=roles or not one_login, endpoints=endpoints)
    # A migration can change only what the owner owns.
    await retry_on_lock_timeout(
        "restoring object ownership", lambda: repair_ownership(worker, max(applied, default=0), said)
    )
    await _create_schema(worker, found, said, one_login=one_login)
    if built:
        await record_as_applied(worker, built, said)
    if missing:
        await apply_all(worker, missing, said, one_login=one_login)
    await _repair(worker, said, add_roles=one_login and bool(roles))
    indexed = endpoints and await set_up_endpoints(worker, tell, one_login=one_login and not roles)
    if not (changes or indexed):
        tell("nothing to do")
    return [m.name for m in (*built, *missing)]


async def _refuse_shared_session(
    worker: MigrationConnection, found: Preflight, missing: list[Migration], *, endpoints: bool
) -> None:
    """Takes the session if a step needs settings outside of a transaction, or raises DatabaseUnavailableError."""
    if (apart := [m.name for m in missing if not m.transactional]) and not await worker.take_session():
        need = f"{apart[0]} needs settings outside of a transaction"
    # A first installation is not refused: its table is empty, so a build hardly ever meets a timeout.
    elif endpoints and (limits := await index_build_limits(worker)) and found.tables:
        need = f"the indexes for endpoints must be built without {' and '.join(limits)}"
    else:
        return
    raise DatabaseUnavailableError(
        f"nothing was changed: {need}, but a pooler may share this session with other clients; {DIRECT_CONNECTION_ADVICE}"
    )


async def _create_schema(
    worker: MigrationConnection, found: Preflight, tell: Callable[[str], None], *, one_login: bool
) -> None:
    # CREATE SCHEMA IF NOT EXISTS needs the privilege to create one even if it exists.
    if found.owner is None:
        async with worker.transaction() as connection:
            await connection.execute(CREATE_SCHEMA)
    if one_login and not found.one_login:
        [(owner,)] = await worker.fetch("set_owner_setting")
        async with worker.transaction(role=owner) as connection:
            await connection.execute(SQL["one_login"])
        tell(SINGLE_LOGIN_MESSAGE)


async def _repair(worker: MigrationConnection, tell: Callable[[str], None], *, add_roles: bool) -> None:
    """Repairs the owners, grants and trigger mode that a restore can have lost.

    It leaves another version's schema alone, because its objects and grants are not known.
    """
    async with worker.transaction() as connection:
        comparison, applied = await _compare(connection, known_migrations())
    if comparison.status != "same":
        return
    await retry_on_lock_timeout("restoring object ownership", lambda: repair_ownership(worker, max(applied), tell))
    if add_roles:
        await grant_to_roles(worker, tell)
    await restore_grants(worker, tell)
    await retry_on_lock_timeout("the triggers of outbox.job", lambda: restore_trigger_mode(worker, tell))


async def _prepare_roles(
    worker: MigrationConnection, found: Preflight, tell: Callable[[str], None], *, wanted: bool, endpoints: bool
) -> None:
    """Creates the missing roles, which a database that was restored to another server may lack too.

    On Citus, it also confines the migration to this node.
    """
    if found.is_citus:
        more = ["outbox_endpoints"] if endpoints and found.may_create_roles else []
        await confine_to_node(worker, [*found.missing_roles, *more] if wanted else [])
    elif wanted and found.missing_roles:
        await worker.fetch("create_roles")
        if found.has_migrations:
            tell(f"created the roles {', '.join(found.missing_roles)}")
    elif wanted and not (found.has_migrations or found.may_create_roles):
        tell(EXISTING_ROLES_MESSAGE)


async def _applied(worker: MigrationConnection, found: Preflight, wanted: tuple[Migration, ...]) -> set[int]:
    if not found.has_migrations:
        return set()
    try:
        async with worker.transaction() as connection:
            comparison, applied = await _compare(connection, wanted)
    except errors.InsufficientPrivilege:
        check_user_privileges(found)
        raise
    if found.hides_migrations and comparison.status == "behind":
        raise SchemaError(HIDDEN_MIGRATIONS_MESSAGE)
    if comparison.status == "changed" or (comparison.status == "ahead" and not comparison.usable):
        raise SchemaError(comparison.message)
    return applied


async def compare_schema_version(
    dsn: str,
    *,
    endpoints: bool = False,
    warn: Callable[[str], None] | None = None,
    connect_timeout_s: float = _CONNECT_TIMEOUT_S,
) -> SchemaComparison:
    """Compares the database's schema with this version's. Changes nothing.

    With `endpoints`, a schema without their indexes is behind. Their role does not count: `migrate` succeeds without
    it, and only applications that manage endpoints in SQL need it.

    If migrations are pending, `warn` gets the warnings that `migrate` would give about publications.

    Raises DatabaseUnavailableError if the database is unreachable or does not reply, or if outbox.migration is locked.
    """
    try:
        await fetch_tokens(dsn)
    except NoTokenError as error:
        raise _unopened(server_name(dsn), error) from error
    limit_s = _COMPARE_TIMEOUT_S + max(0, connect_timeout_s - _CONNECT_TIMEOUT_S)
    try:
        # Settings for this transaction only: behind a pooler the next client would inherit those of the session.
        async with (
            asyncio.timeout(limit_s),
            await _open(dsn, connect_timeout_s) as connection,
            connection.transaction(),
        ):
            await connection.execute(
                SQL["compare_settings"], {"lock_timeout": f"{LOCK_TIMEOUT_S}s", "timeout": f"{_COMPARE_TIMEOUT_S}s"}
            )
            found = await preflight(connection)
            if not found.has_migrations:
                await _preview_warnings(connection, 0, warn)
                return SchemaComparison(
                    "missing", "the database has no outbox schema; run `relay migrate`", usable=False
                )
            try:
                comparison, applied = await _compare(connection, known_migrations())
            except errors.InsufficientPrivilege as error:
                attach_user(error, connection.info.user)
                raise
            if found.hides_migrations and comparison.status == "behind":
                return SchemaComparison("changed", HIDDEN_MIGRATIONS_MESSAGE, usable=False)
            await _preview_warnings(connection, max(applied, default=0), warn)
            if endpoints and comparison.status == "same" and (missing := await missing_indexes(connection)):
                sentence = (
                    f"{comparison.message}, but lacks indexes for endpoints ({', '.join(missing)}); run `relay "
                    "migrate` with this configuration, even if another tool applies your migrations"
                )
                return SchemaComparison("behind", sentence, usable=True)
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
        raise _unopened(server, error) from error
    await reject_unsupported_server(connection, server)
    return connection


def _unopened(server: str, error: Exception) -> DatabaseUnavailableError:
    failed = describe_login_failure(error) if isinstance(error, LOGIN_ERRORS) else "cannot be reached"
    remedy = f"; {SLOW_START_ADVICE}" if isinstance(error, errors.ConnectionTimeout) else ""
    if "unrecognized configuration parameter" in str(error):
        failed, remedy = "rejected the connection options", "; correct them, and in a URL write a space as %20"
    return DatabaseUnavailableError(f"the database at {server} {failed}: {' '.join(str(error).split())}{remedy}")


@contextlib.asynccontextmanager
async def _connect(dsn: str, connect_timeout_s: float) -> AsyncIterator[MigrationConnection]:
    async with await _open(dsn, connect_timeout_s) as connection:
        migrator = MigrationConnection(
            connection, LOCK_TIMEOUT_S, lambda: is_shared(connection, dsn, connect_timeout_s)
        )
        try:
            # The role's timeouts could end a session between two transactions. Where process ids are made up, the
            # session is taken only for a step that needs it, because sharing can be seen but not be ruled out.
            if await is_direct(connection):
                await migrator.take_session()
        except (psycopg.OperationalError, psycopg.ProgrammingError) as error:
            raise DatabaseUnavailableError(f"the database cannot be reached: {error}".strip()) from error
        try:
            yield migrator
        except (errors.RaiseException, psycopg.IntegrityError) as error:
            # An event trigger can also reject the DDL that runs before and after the migration files.
            if cause := describe_user_function_error(error):
                raise SchemaError(cause) from error
            raise
