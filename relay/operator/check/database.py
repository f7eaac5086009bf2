"""Checks whether a replica could use the database: its schema, the privileges, the clocks and LISTEN."""

from collections.abc import AsyncIterator, Sequence

from relay.config import Settings, database_file_errors
from relay.database import clock
from relay.database.connection import notifications
from relay.database.connection.errors import PRIVILEGE_ERRORS, STANDBY_ERRORS, UNAVAILABLE_ERRORS
from relay.database.connection.pool import Database, server_name
from relay.database.row import Row
from relay.database.schema.diff import diff_schema
from relay.database.schema.invalid_jobs import invalid_job_problems
from relay.database.schema.migrate import compare_schema_version
from relay.database.schema.problems import (
    READ_ONLY_KINDS,
    Problem,
    catalog_problems,
    ownership_problems,
    sequence_problems,
)
from relay.database.schema.publications import publication_warning
from relay.errors import DatabaseUnavailableError
from relay.model.destination import Destination
from relay.multidb.findings import unavailable_finding
from relay.operator.check.deployment import check_deployment
from relay.operator.check.login import check_login
from relay.operator.check.strict_mode import check_strict_mode
from relay.operator.check_result import CheckResult
from relay.operator.compression import check_compression
from relay.operator.findings.outbox_rules import read_only_finding, tables_unusable_finding
from relay.text.counts import pluralize
from relay.text.database_advice import STANDBY_ADVICE
from relay.text.escaping import printable_sql

REACHABLE = CheckResult("database", "ok", "reachable")
_PRIVILEGED = CheckResult("privileges", "ok", "this user has every privilege that a replica needs")
_SINGLE_LOGIN = CheckResult(
    "privileges",
    "ok",
    f"{_PRIVILEGED.sentence}; the outbox uses a single login without roles, so the application can change any job, "
    "and a replica can access the application's tables",
)
_DIFFERENCE_SUBJECT = "schema difference"
_LASTVAL_GRANT = "to PUBLIC on outbox_capture.last_id"
_REGRANT_ADVICE = "run `relay migrate` to restore the grants"
_SINGLE_LOGIN_ADVICE = (
    "this outbox uses a single database user: connect as its owner, or add the roles with `relay migrate --roles`"
)
_RESTORE_RELAY_ADVICE = "the role outbox_relay has lost these grants: run `relay migrate` to restore them"
_RESTORE_READER_ADVICE = "the role outbox_reader has lost a grant: run `relay migrate` as the schema owner"
_READER_MESSAGE = (
    "this user has the role outbox_reader, which is for read-only commands and cannot run a replica: to check a "
    "deployment, run `relay check` with the connection string of its replicas"
)


async def check_database(
    settings: Settings, destinations: tuple[Destination, ...], *, compare_schema: bool
) -> AsyncIterator[CheckResult]:
    """Yields the check results for the database, followed by the results for the deployment.

    Stops early at a failure that makes the remaining checks impossible.
    """
    try:
        schema = await compare_schema_version(
            settings.database.current_dsn(), connect_timeout_s=settings.database.connect_timeout_s
        )
    except DatabaseUnavailableError as error:
        yield _unavailable_result(settings, "database", "; ".join([_one_line(error), *database_file_errors(settings)]))
        return
    except STANDBY_ERRORS:
        server = server_name(settings.database.current_dsn())
        yield _unavailable_result(settings, "database", f"{server} is a standby, which is read-only: {STANDBY_ADVICE}")
        return
    except PRIVILEGE_ERRORS as error:
        yield REACHABLE
        async for result in _check_without_access(settings, _one_line(error)):
            yield result
        return
    yield REACHABLE
    for message in database_file_errors(settings):
        yield CheckResult("database", "warning", message)
    for result in check_login(settings.database):
        yield result
    if not schema.usable:
        yield _unavailable_result(settings, "schema", schema.message)
        return
    yield CheckResult("schema", "ok" if schema.status == "same" else "warning", schema.message)
    if compare_schema and schema.status != "same":
        yield CheckResult(
            _DIFFERENCE_SUBJECT, "warning", "not checked: the database does not have this version's schema"
        )
    is_current = schema.status == "same"
    async for result in _check_with_pool(settings, destinations, compare_schema=compare_schema, is_current=is_current):
        yield result
    yield await _check_listen(settings)


async def _check_with_pool(
    settings: Settings, destinations: tuple[Destination, ...], *, compare_schema: bool, is_current: bool
) -> AsyncIterator[CheckResult]:
    dsn = settings.database.current_dsn()
    async with Database(dsn, name="relay check", pool_size=2, prepared_statements=False) as database:
        if compare_schema and is_current:
            for result in await _check_schema_differences(database):
                yield result
        async with database.transaction() as transaction:
            schema_problems = await catalog_problems(transaction)
        schema_problems += await ownership_problems(database)
        for problem in schema_problems:
            yield _problem_result(problem)
        if any(problem.is_fatal for problem in schema_problems):
            return
        [[roles]] = await database.transact(("memberships", {}))
        if missing := await missing_privileges(database):
            for result in await _report_missing_privileges(database, settings, destinations, missing, roles):
                yield result
            return
        yield _SINGLE_LOGIN if roles.one_login else _PRIVILEGED
        yield _check_clock(await clock.measure_offset_s(database))
        async with database.transaction() as transaction:
            data_problems = await sequence_problems(transaction)
        data_problems += await invalid_job_problems(database)
        for problem in data_problems:
            yield _problem_result(problem)
        if not schema_problems and not data_problems:
            yield CheckResult("tables", "ok", "this user sees every row, triggers fire, and new ids are unique")
        grants = await _check_lost_grants(database) if is_current else []
        for result in (
            *grants,
            *await _check_publications(database),
            await check_compression(database),
            *await check_strict_mode(database),
            *await check_deployment(database, settings, destinations),
        ):
            yield result


async def _check_publications(database: Database) -> list[CheckResult]:
    publications = [row for row in await database.fetch("publications", {}) if row.all_tables and row.tables]
    return [CheckResult("publication", "warning", publication_warning(row.name)) for row in publications]


async def _check_lost_grants(database: Database) -> list[CheckResult]:
    """Reports grants that other users lost, as after `pg_restore --no-acl`. The schema owner is not affected."""
    lost = [difference for difference in await diff_schema(database) if difference.is_lost_grant]
    if not lost:
        return []
    cause = (
        f"schema outbox has {pluralize(len(lost), 'grant')} missing or too permissive (for example, after "
        "`pg_restore --no-acl`)"
    )
    if any(difference.name == _LASTVAL_GRANT and difference.actual is None for difference in lost):
        return [
            CheckResult(
                "grants", "fault", f"{cause}, so lastval() fails for writers of a captured table: {_REGRANT_ADVICE}"
            )
        ]
    return [CheckResult("grants", "warning", f"{cause}, which may lock producers or readers out: {_REGRANT_ADVICE}")]


async def _report_missing_privileges(
    database: Database, settings: Settings, destinations: tuple[Destination, ...], missing: Sequence[str], roles: Row
) -> list[CheckResult]:
    """Reports the user's missing privileges. For an outbox_reader user, also runs the read-only deployment checks."""
    if roles.reader and not (roles.relay or roles.one_login):
        return [
            CheckResult("privileges", "fault", _READER_MESSAGE),
            *await check_deployment(database, settings, destinations),
        ]
    advice = _RESTORE_RELAY_ADVICE if roles.relay and not roles.one_login else _grant_advice(roles)
    return [CheckResult("privileges", "fault", f"this user lacks {'; '.join(missing)}: {advice}")]


async def _check_without_access(settings: Settings, error_message: str) -> AsyncIterator[CheckResult]:
    """Checks the system catalog after access was denied, because the role that the user needs may not even exist."""
    async with (
        Database(
            settings.database.current_dsn(), name="relay check", pool_size=1, prepared_statements=False
        ) as database,
        database.transaction() as transaction,
    ):
        for problem in await catalog_problems(transaction):
            yield _problem_result(problem)
        [roles] = await transaction.fetch("memberships", {})
    advice = _RESTORE_READER_ADVICE if roles.reader and not (roles.relay or roles.one_login) else _grant_advice(roles)
    yield CheckResult("privileges", "fault", f"{error_message}: {advice}")


def _grant_advice(roles: Row) -> str:
    return _SINGLE_LOGIN_ADVICE if roles.one_login else f"GRANT outbox_relay TO {printable_sql(roles.grantee)}"


async def missing_privileges(database: Database) -> list[str]:
    """Returns the privileges that a replica needs and the connected role lacks."""
    [found] = await database.transact(("privileges", {}))
    return [row.what for row in found]


def _check_clock(offset_s: float) -> CheckResult:
    if abs(offset_s) <= clock.MAX_CLOCK_SKEW_S:
        return CheckResult("clock", "ok", f"within {clock.MAX_CLOCK_SKEW_S:.0f} s of the database's clock")
    ahead = "ahead of" if offset_s > 0 else "behind"
    return CheckResult(
        "clock",
        "fault",
        f"this machine's clock is {abs(offset_s):.0f} s {ahead} the database's clock, which is used for scheduling "
        "and signature timestamps: find out which clock is wrong, and synchronize it with NTP",
    )


def _unavailable_result(settings: Settings, subject: str, message: str) -> CheckResult:
    return CheckResult(subject, "fault", message, (unavailable_finding(settings.database.name, message),))


def _problem_result(problem: Problem) -> CheckResult:
    if problem.kind in READ_ONLY_KINDS:
        return CheckResult("tables", "warning", problem.message, (read_only_finding(),))
    findings = (tables_unusable_finding(problem.message),) if problem.is_fatal else ()
    return CheckResult("tables", "fault" if problem.is_error else "warning", problem.message, findings)


async def _check_schema_differences(database: Database) -> list[CheckResult]:
    differences = await diff_schema(database)
    if not differences:
        return [CheckResult(_DIFFERENCE_SUBJECT, "ok", "none: schema outbox matches the migrations")]
    # An unexpected object, such as an index that the user added, may be intentional, so it is only a warning.
    return [CheckResult(_DIFFERENCE_SUBJECT, "fault" if d.expected else "warning", d.message) for d in differences]


async def _check_listen(settings: Settings) -> CheckResult:
    database = settings.database
    if not settings.replica.notify:
        return CheckResult("listen", "ok", "disabled; replicas find new jobs by polling")
    key = database.setting_path("listen_dsn" if database.listen_dsn else "dsn")
    dsn = database.current_listen_dsn()
    try:
        received = await notifications.can_receive_notify(dsn, database.current_dsn(), database.connect_timeout_s)
    except UNAVAILABLE_ERRORS as error:
        return CheckResult("listen", "fault", f"{key} at {server_name(dsn)} cannot be reached: {_one_line(error)}")
    if received:
        return CheckResult("listen", "ok", "notifications arrive")
    return CheckResult(
        "listen",
        "warning",
        f"notifications do not arrive over {key}: if it points to a connection pooler or a different "
        f"database, fix {database.setting_path('listen_dsn')}, or set replica.notify to false; until then, "
        "replicas find new jobs by polling",
    )


def _one_line(error: Exception) -> str:
    return " ".join(str(error).split())
