"""Builds the SQL that applies migrations to a live database, including the table locks that they need.

A released migration file is never edited. Any extra steps that it needs on a database with existing rows and active
producers are added here, for both `relay migrate` and the script that `relay migrate --sql` prints.

The build of outbox-producer runs this module without the relay's dependencies installed, so it must not import them.
"""

import functools
import itertools
import re
from collections.abc import Collection, Sequence

from relay.database.schema.functions import LAST_VERSION_WITH_BODIES, changed_functions
from relay.database.schema.migration import Migration, known_migrations
from relay.database.schema.objects import objects_setting
from relay.database.schema.single_login import strip_role_statements
from relay.database.statements import SQL
from relay.errors import SchemaError
from relay.text.escaping import quote_literal

CREATE_SCHEMA = b"CREATE SCHEMA IF NOT EXISTS outbox;"
CREATE_MIGRATION_TABLE = b"""
CREATE TABLE IF NOT EXISTS outbox.migration (
    version              integer     NOT NULL,
    name                 text        NOT NULL,
    checksum             text        NOT NULL,
    old_replicas_may_run boolean     NOT NULL,
    applied_at           timestamptz NOT NULL DEFAULT now(),
    CONSTRAINT migration_pkey PRIMARY KEY (version)
);
"""
#: This migration rejects infinite timestamps, so finite_times.sql replaces them first.
FINITE_TIMES_MIGRATION = "0011_times"
#: This migration needs two extra steps. held_captures.sql lists the captured tables that another table has replaced,
#: because their row changes are diverted from now on. unsealed_filters.sql marks pending endpoint changes, so that
#: their filters are still validated.
CORRECTIONS_MIGRATION = "0052_corrections"
# Maps a migration to a later one that corrects it. 0021 rejects topics that producers on schema version 9 may use, and
# 0033 allows them again. The correction also runs in the transaction of the original, so that no producer is rejected
# in between. It is idempotent, and runs again at its normal position.
_CORRECTED_BY = {"0021_events": "0033_event_topics"}
#: Maps a migration to the name of the public function that it drops and recreates with more parameters.
#: create_forwarder.sql runs before each of these migrations.
REPLACED_FUNCTIONS = {"0042_discard_rules": "enqueue_ordered", "0043_endpoints": "enqueue_ordered"}

_SCRIPT_HEADER = b"""\
-- Migrations of the outbox relay, from `relay migrate --sql`. Run this script once, in one transaction.
--
-- If you use logical replication, run `relay migrate --check` first. New tables and columns can stop a subscriber.
--
-- If your configuration has the section endpoints, also run `relay migrate` with it afterwards, as the same user.
-- Endpoints need a role and two indexes that this script lacks: no transaction can build an index concurrently."""

# These migrations use the operator @? outside of quotes, where JDBC would treat the question mark as a placeholder. The
# script therefore wraps them in a dollar-quoted EXECUTE.
_WITH_QUESTION_MARKS = frozenset({1, 28})
_QUOTED = b"DO $do$ BEGIN EXECUTE $migration$\n%b\n$migration$; END $do$;"
# Skips a check whose tables the script has yet to create, or can read only after it has switched to the owner's role.
# A check that passes is rolled back too, because its read locks would deadlock with a concurrent migration.
_IF_READABLE = b"""\
DO $early$
BEGIN
    EXECUTE $check$
%b
$check$;
    RAISE no_data_found;
EXCEPTION WHEN no_data_found OR undefined_table OR undefined_column OR insufficient_privilege THEN
    NULL;
END
$early$"""

_RECORD = "INSERT INTO outbox.migration (version, name, checksum, old_replicas_may_run) VALUES ({}, {}, {}, {})"
_SET_TABLES = "SET LOCAL outbox.tables = {}; SET LOCAL outbox.exclusive_tables = {}"
_SET_OBJECTS = "SET LOCAL outbox.objects = {}"
_SET_ONE_LOGIN = "SET LOCAL outbox.one_login = {}"
_SET_OLDEST_RELEASE = "SET LOCAL outbox.oldest_release = {}"
_SET_RANGE = "SET LOCAL outbox.after = {}; SET LOCAL outbox.last = {}"
# The script repairs object ownership as far as its user is permitted, and then switches to the owner's role.
# _BECOME_LOGIN restores the original role for the tool that runs the script. If the tool does not use a transaction,
# the transaction-local settings are empty, so the script keeps running as the login user.
_BECOME_OWNER = b"""\
DO $$
DECLARE
    misowned record;
BEGIN
    FOR misowned IN
%b
    LOOP
        IF misowned.permitted THEN
            EXECUTE misowned.statement;
        END IF;
    END LOOP;
    PERFORM pg_catalog.set_config('outbox.login', pg_catalog.current_setting('role'), true);
    PERFORM pg_catalog.set_config('role', nullif(pg_catalog.current_setting('outbox.owner'), ''), true);
END
$$"""
_BECOME_LOGIN = b"SELECT pg_catalog.set_config('role', nullif(pg_catalog.current_setting('outbox.login'), ''), true)"
_SET_FUNCTION = "SET LOCAL outbox.function = {}; SET LOCAL outbox.forwarder = {}"
# Match the DDL statements whose table lock blocks writers, and those whose lock also blocks readers. A test compares
# the matches with pg_locks for each migration.
_BLOCKS_WRITES = re.compile(
    r"\b(?:(?:CREATE|REPLACE) TRIGGER [^;]*?|CREATE (?:UNIQUE )?INDEX (?!CONCURRENTLY)\w+ )ON outbox\.(\w+)"
)
_BLOCKS_READS_AND_WRITES = re.compile(
    r"\b(?:ALTER TABLE|DROP TRIGGER [^;]*?\bON) outbox\.(\w+)\b(?! VALIDATE CONSTRAINT| ENABLE )"
)


def _with_literals(template: str, *values: str | int) -> bytes:
    """Fills `template` with SQL literals, because a script cannot have parameters. Never pass user input."""
    literals = (quote_literal(value) if isinstance(value, str) else str(value).lower() for value in values)
    return template.format(*literals).encode()


def record_statement(migration: Migration) -> bytes:
    """Returns the statement that records a migration as applied."""
    return _with_literals(
        _RECORD, migration.version, migration.name, migration.checksum, migration.old_replicas_may_run
    )


def tables_to_lock(migrations: Sequence[Migration]) -> tuple[set[str], set[str]]:
    """Returns the tables that the migrations lock against writes, and the subset that they also lock against reads.

    Some of the tables may not exist yet.
    """
    exclusive = {table for m in migrations for table in _tables(_BLOCKS_READS_AND_WRITES, m)}
    return exclusive | {table for m in migrations for table in _tables(_BLOCKS_WRITES, m)}, exclusive


@functools.cache  # the Django app's build generates a script for every version
def _tables(pattern: re.Pattern[str], migration: Migration) -> tuple[str, ...]:
    return tuple(pattern.findall(migration.sql.decode()))


def lock_statements(migrations: Sequence[Migration]) -> list[bytes]:
    """Returns the statements that take the locks of these migrations, at the start of their transaction."""
    return table_lock_statements(*required_locks(migrations))


def required_locks(migrations: Sequence[Migration]) -> tuple[set[str], set[str]]:
    """Like `tables_to_lock`, but includes the locks that the migration files do not take themselves."""
    tables, exclusive = tables_to_lock(migrations)
    # A producer's INSERT into outbox.job reads these tables, so outbox.job must be locked first.
    if exclusive & {"destination", "endpoint"}:
        tables.add("job")
    # An open transaction can keep running its cached functions, while later ones already run their replacements.
    if any(migration.version > LAST_VERSION_WITH_BODIES for migration in migrations):
        tables.add("job")
    if any(migration.oldest_release for migration in migrations):
        tables.add("replica")
    return tables, exclusive


def table_lock_statements(tables: Collection[str], exclusive: Collection[str]) -> list[bytes]:
    """Returns the statements that lock `tables` against writes, and the `exclusive` tables against reads as well."""
    if not tables:
        return []
    set_statement = _with_literals(_SET_TABLES, ",".join(sorted(tables)), ",".join(sorted(exclusive)))
    return [set_statement, SQL["lock_tables"]]


def statements_before(migration: Migration) -> list[bytes]:
    """Returns the statements that check and prepare an existing outbox. They run just before the migration file."""
    return [
        *reject_older_replicas(migration),
        *_keep_dependents(migration),
        *([SQL["unsealed_filters"]] if migration.name == CORRECTIONS_MIGRATION else []),
    ]


def reject_older_replicas(migration: Migration) -> list[bytes]:
    """Returns the statement, if any, that fails while a replica is too old for the migration."""
    if migration.oldest_release is None:
        return []
    set_statement = _with_literals(_SET_OLDEST_RELEASE, migration.oldest_release)
    # As one statement, the check sees the setting even if a tool runs the script without a transaction.
    return [_QUOTED.removesuffix(b";") % b";\n".join([set_statement, SQL["reject_older_replicas"]])]


def _keep_dependents(migration: Migration) -> list[bytes]:
    """Returns the statements that preserve user objects that depend on a function that this migration drops."""
    function = REPLACED_FUNCTIONS.get(migration.name)
    if function is None:
        return []
    set_statement = _with_literals(_SET_FUNCTION, function, f"{function}_before_{migration.version:04}")
    return [set_statement, SQL["create_forwarder"]]


def function_statements(after: int, last: int) -> list[bytes]:
    """Returns the statements that install the functions of version `last`. They follow that migration's file."""
    functions = changed_functions(after, last)
    statements = [function.statement for function in functions]
    # outbox.prepare_capture contains the functions of schema outbox_capture.
    if any(function.name == "outbox.prepare_capture" for function in functions):
        statements.append(SQL["renew_captures"])
    return statements


def group_by_transaction(pending: Sequence[Migration]) -> list[list[Migration]]:
    """Splits the migrations into the groups that `relay migrate` commits together.

    A migration that contains its own function bodies commits alone, which keeps its locks short. Later migrations share
    a transaction, because this release has only the functions of the last one. If they committed separately, a failure
    would leave a schema version with the wrong functions, which the release with that version would never replace.
    """
    groups = itertools.groupby(
        pending, lambda m: None if m.transactional and m.version > LAST_VERSION_WITH_BODIES else m.version
    )
    return [list(group) for _, group in groups]


def with_correction(migration: Migration, pending: Sequence[Migration]) -> list[Migration]:
    """Returns `migration`, followed by its correction if that is in `pending`. Both run in one transaction."""
    return [migration, *(other for other in pending if other.name == _CORRECTED_BY.get(migration.name))]


def build_script(after: int = 0, *, one_login: bool = False, trusts_roles: bool = False) -> str:
    """Returns the migrations after version `after` as one SQL script, for another tool to run in a transaction.

    The script also records each migration in outbox.migration, so `migrate` has nothing left to do. Raises SchemaError
    if there are no later migrations. If `trusts_roles` is true, a new outbox uses existing roles on any server.
    """
    return b"\n\n".join(script_parts(after, one_login=one_login, trusts_roles=trusts_roles)).decode() + "\n"


def script_parts(after: int, *, one_login: bool, trusts_roles: bool = False) -> list[bytes]:
    """Returns the migration script in parts, for the Django app, which stores a script for each starting version.

    Most parts do not depend on `after`, so the app stores them only once.
    """
    after = max(after, 0)
    pending = [m for m in known_migrations() if m.version > after]
    if not pending:
        raise SchemaError(f"no migration after {after}: the latest in this version is {known_migrations()[-1].name}")
    # A role may default to standard_conforming_strings = off, which would change the meaning of backslashes in
    # patterns.
    parts = [_SCRIPT_HEADER, b"SET LOCAL standard_conforming_strings = on;"]
    parts += _terminate([_with_literals(_SET_RANGE, after, pending[-1].version)])
    if after:
        parts += _terminate([_with_literals(_SET_ONE_LOGIN, one_login), SQL["script_check_roles"]])
        # Waiting for the locks blocks producers, so check first. Only the later checks under the locks are final.
        checks = [SQL["script_check_version"], *(check for m in pending for check in reject_older_replicas(m))]
        parts += _terminate([*(_IF_READABLE % check.strip() for check in checks), *lock_statements(pending)])
    else:
        parts += _terminate([] if one_login or trusts_roles else [SQL["check_shared_roles"]])
        parts += [CREATE_SCHEMA, *_terminate([] if one_login else [SQL["create_roles"]])]
    objects = _with_literals(_SET_OBJECTS, objects_setting(after))
    parts += _terminate([objects, SQL["set_owner_setting"], _BECOME_OWNER % SQL["misowned_objects"].strip()])
    if not after:
        parts.append(CREATE_MIGRATION_TABLE.strip())
    parts += _terminate([SQL["script_check_version"]])
    if one_login and not after:
        parts += _terminate([SQL["one_login"]])
    for migration in pending:
        parts.append(record_statement(migration) + b";")
        if after and migration.name == FINITE_TIMES_MIGRATION:
            parts.append(SQL["finite_times"].strip() + b";")
        if after:
            parts += _terminate(statements_before(migration))
        statements = (strip_role_statements(migration.sql) if one_login else migration.sql).strip()
        parts.append(_QUOTED % statements if migration.version in _WITH_QUESTION_MARKS else statements)
    parts += _terminate(function_statements(after, pending[-1].version))
    if not after:
        parts += _terminate([SQL["compression_enable"]])
    return parts + _terminate([SQL["index_small_outbox"], _BECOME_LOGIN])


def _terminate(statements: Sequence[bytes]) -> list[bytes]:
    return [statement.strip() + b";" for statement in statements]
