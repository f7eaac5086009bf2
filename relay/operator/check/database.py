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
    STANDBY_ADVICE,
    Problem,
    catalog_problems,
    ownership_problems,
    sequence_problems,
)
from relay.database.schema.publications import publication_warning
from relay.database.schema.roles import SINGLE_LOGIN_MESSAGE
from relay.errors import DatabaseUnavailableError
from relay.model.destination import Destination
from relay.multidb.findings import unavailable_finding
from relay.operator.check.deployment import check_deployment
from relay.operator.check.login import check_login
from relay.operator.check_result import CheckResult
from relay.operator.findings.outbox_rules import tables_unusable_finding
from relay.operator.restore.overtaking_jobs import find_overtaking_jobs
from relay.text.counts import pluralize
from relay.text.escaping import printable_sql

REACHABLE = CheckResult("database", "ok", "reachable")
_PRIVILEGED = CheckResult("privileges", "ok", "this user has every privilege that a replica needs")
_DIFFERENCE = "schema difference"
_FOR_LASTVAL = "to PUBLIC on outbox_capture.last_id"
_REGRANT = "run `relay migrate` to restore the grants"
_ONLY_OWNER = (
    "this outbox uses a single database user: connect as its owner, or add the roles with `relay migrate --roles`"
)
_RESTORE = "the role outbox_relay has lost these grants: run `relay migrate` to restore them"
_RESTORE_READER = "the role outbox_reader has lost a grant: run `relay migrate` as the schema owner"
_READER = (
    "this user has the role outbox_reader, which is for read-only commands and cannot run a replica: to check a "
    "deployment, run `relay check` with the connection string of its replicas"
)


async def check_database(
    settings: Settings, destinations: tuple[Destination, ...], *, compare_schema: bool
) -> AsyncIterator[CheckResult]:
    """Yields the verdicts on the database, and then those on the deployment.

    It ends early at a fault that makes the later checks impossible.
    """
    try:
        schema = await compare_schema_version(
            settings.database.current_dsn(), connect_timeout_s=settings.database.connect_timeout_s
        )
    except DatabaseUnavailableError as error:
        yield _unavailable(settings, "database", "; ".join([_one_line(error), *database_file_errors(settings)]))
        return
    except STANDBY_ERRORS:
        server = server_name(settings.database.current_dsn())
        yield _unavailable(settings, "database", f"{server} is a standby, which is read-only: {STANDBY_ADVICE}")
        return
    except PRIVILEGE_ERRORS as error:
        yield REACHABLE
        async for verdict in _denied(settings, _one_line(error)):
            yield verdict
        return
    yield REACHABLE
    for sentence in database_file_errors(settings):
        yield CheckResult("database", "warning", sentence)
    for verdict in check_login(settings.database):
        yield verdict
    if not schema.usable:
        yield _unavailable(settings, "schema", schema.message)
        return
    yield CheckResult("schema", "ok" if schema.status == "same" else "warning", schema.message)
    if compare_schema and schema.status != "same":
        yield CheckResult(_DIFFERENCE, "warning", "not checked: the database does not have this version's schema")
    is_current = schema.status == "same"
    async for verdict in _connected(settings, destinations, compare_schema=compare_schema, is_current=is_current):
        yield verdict
    yield await _listen(settings)


async def _connected(
    settings: Settings, destinations: tuple[Destination, ...], *, compare_schema: bool, is_current: bool
) -> AsyncIterator[CheckResult]:
    dsn = settings.database.current_dsn()
    async with Database(dsn, name="relay check", pool_size=2, prepared_statements=False) as database:
        if compare_schema and is_current:
            for verdict in await _differences(database):
                yield verdict
        async with database.transaction() as transaction:
            found = await catalog_problems(transaction)
        found += await ownership_problems(database)
        for each in found:
            yield _problem(each)
        if any(each.is_fatal for each in found):
            return
        [[roles]] = await database.transact(("memberships", {}))
        if missing := await missing_privileges(database):
            for verdict in await _unprivileged(database, settings, destinations, missing, roles):
                yield verdict
            return
        yield CheckResult("privileges", "warning", SINGLE_LOGIN_MESSAGE) if roles.one_login else _PRIVILEGED
        yield _clocks(await clock.measure_offset_s(database))
        async with database.transaction() as transaction:
            in_rows = await sequence_problems(transaction)
        in_rows += [*await invalid_job_problems(database), *await _overtaking(database)]
        for each in in_rows:
            yield _problem(each)
        if not found and not in_rows:
            yield CheckResult("tables", "ok", "this user sees every row, triggers fire, and new ids are unique")
        grants = await _lost_grants(database) if is_current else []
        for verdict in (
            *grants,
            *await _publications(database),
            *await check_deployment(database, settings, destinations),
        ):
            yield verdict


async def _overtaking(database: Database) -> list[Problem]:
    overtaking = await find_overtaking_jobs(database)
    return [Problem(overtaking.message, is_fatal=False, is_error=False)] if overtaking else []


async def _publications(database: Database) -> list[CheckResult]:
    found = [each for each in await database.fetch("publications", {}) if each.all_tables and each.tables]
    return [CheckResult("publication", "warning", publication_warning(each.name)) for each in found]


async def _lost_grants(database: Database) -> list[CheckResult]:
    """Reports what a restore without privileges takes from other users. The owner of the outbox notices none of it."""
    lost = [each for each in await diff_schema(database) if each.is_lost_grant]
    if not lost:
        return []
    cause = (
        f"schema outbox has {pluralize(len(lost), 'grant')} missing or too permissive (for example, after "
        "`pg_restore --no-acl`)"
    )
    if any(each.name == _FOR_LASTVAL and each.actual is None for each in lost):
        return [
            CheckResult("grants", "fault", f"{cause}, so lastval() fails for writers of a captured table: {_REGRANT}")
        ]
    return [CheckResult("grants", "warning", f"{cause}, which may lock producers or readers out: {_REGRANT}")]


async def _unprivileged(
    database: Database, settings: Settings, destinations: tuple[Destination, ...], missing: Sequence[str], roles: Row
) -> list[CheckResult]:
    """Reports the privileges that the user lacks. For outbox_reader, it adds the checks that only read."""
    if roles.reader and not (roles.relay or roles.one_login):
        return [CheckResult("privileges", "fault", _READER), *await check_deployment(database, settings, destinations)]
    advice = _RESTORE if roles.relay and not roles.one_login else _grant(roles)
    return [CheckResult("privileges", "fault", f"this user lacks {'; '.join(missing)}: {advice}")]


async def _denied(settings: Settings, refusal: str) -> AsyncIterator[CheckResult]:
    """Checks what a user without any privilege can see. The role to grant may itself be missing."""
    async with (
        Database(
            settings.database.current_dsn(), name="relay check", pool_size=1, prepared_statements=False
        ) as database,
        database.transaction() as transaction,
    ):
        for each in await catalog_problems(transaction):
            yield _problem(each)
        [roles] = await transaction.fetch("memberships", {})
    advice = _RESTORE_READER if roles.reader and not (roles.relay or roles.one_login) else _grant(roles)
    yield CheckResult("privileges", "fault", f"{refusal}: {advice}")


def _grant(roles: Row) -> str:
    return _ONLY_OWNER if roles.one_login else f"GRANT outbox_relay TO {printable_sql(roles.grantee)}"


async def missing_privileges(database: Database) -> list[str]:
    """Returns the privileges that a replica needs and the connected role lacks."""
    [found] = await database.transact(("privileges", {}))
    return [row.what for row in found]


def _clocks(offset_s: float) -> CheckResult:
    if abs(offset_s) <= clock.MAX_CLOCK_SKEW_S:
        return CheckResult("clock", "ok", f"within {clock.MAX_CLOCK_SKEW_S:.0f} s of the database's clock")
    ahead = "ahead of" if offset_s > 0 else "behind"
    return CheckResult(
        "clock",
        "fault",
        f"this machine's clock is {abs(offset_s):.0f} s {ahead} the database's clock, which is used for scheduling "
        "and signature timestamps: find out which clock is wrong, and synchronize it with NTP",
    )


def _unavailable(settings: Settings, subject: str, sentence: str) -> CheckResult:
    return CheckResult(subject, "fault", sentence, (unavailable_finding(settings.database.name, sentence),))


def _problem(found: Problem) -> CheckResult:
    findings = (tables_unusable_finding(found.message),) if found.is_fatal else ()
    return CheckResult("tables", "fault" if found.is_error else "warning", found.message, findings)


async def _differences(database: Database) -> list[CheckResult]:
    differences = await diff_schema(database)
    if not differences:
        return [CheckResult(_DIFFERENCE, "ok", "none: schema outbox matches the migrations")]
    # An object that is not the relay's, such as an added index, need not be wrong.
    return [CheckResult(_DIFFERENCE, "fault" if d.expected else "warning", d.message) for d in differences]


async def _listen(settings: Settings) -> CheckResult:
    database = settings.database
    if not settings.replica.notify:
        return CheckResult("listen", "ok", "disabled; replicas find new jobs by polling")
    key = database.setting_path("listen_dsn" if database.listen_dsn else "dsn")
    dsn = database.current_listen_dsn()
    try:
        heard = await notifications.can_receive_notify(dsn, database.current_dsn(), database.connect_timeout_s)
    except UNAVAILABLE_ERRORS as error:
        return CheckResult("listen", "fault", f"{key} at {server_name(dsn)} cannot be reached: {_one_line(error)}")
    if heard:
        return CheckResult("listen", "ok", "notifications arrive")
    return CheckResult(
        "listen",
        "warning",
        f"notifications do not arrive over {key}, probably because it points to a connection pooler or a different "
        f"database: fix {database.setting_path('listen_dsn')}, or set replica.notify to false; until then, replicas find new "
        "jobs by polling",
    )


def _one_line(error: Exception) -> str:
    return " ".join(str(error).split())
