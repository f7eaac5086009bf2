"""Builds the SQL that applies migrations to a database in use: it takes their locks and runs their files.

A released file is never edited. So what it needs on a database with rows and producers is added here, for
`relay migrate` and for the script of `relay migrate --sql` alike.

Building outbox-producer runs this module without the relay's dependencies, so it must not import them.
"""

import functools
import re
from collections.abc import Collection, Sequence

from relay.database.schema.migration import Migration, load_migrations
from relay.database.schema.objects import objects_setting
from relay.database.schema.single_login import strip_role_statements
from relay.database.statements import SQL
from relay.errors import SchemaError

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
#: This migration refuses infinite times, so finite_times.sql runs before it.
FINITE_TIMES_MIGRATION = "0011_times"
#: From this migration on, a swapped table's changes are held, and an endpoint's filter is checked only when it changes.
CORRECTIONS_MIGRATION = "0052_corrections"
_ADDS_TIMERS = "0058_timers"
# The first of these two migrations refuses topics that producers of schema 9 may use, and the second allows them again.
# So that no producer is refused in between, the second also runs in the transaction of the first. It does no harm when
# it runs again in its own turn.
_CORRECTED_BY = {"0021_events": "0033_event_topics"}
#: The migrations that drop a documented function to create it with more parameters. create_forwarder.sql runs before each.
REPLACED_FUNCTIONS = {"0042_discard_rules": "enqueue_ordered", "0043_endpoints": "enqueue_ordered"}

_SCRIPT_HEADER = b"""\
-- Migrations of the outbox relay, from `relay migrate --sql`. Run this script once, in one transaction.
--
-- If you use logical replication, run `relay migrate --check` first. New tables and columns can stop a subscriber.
--
-- If your configuration has the section endpoints, also run `relay migrate` with it afterwards, as the same user.
-- Endpoints need a role and two indexes that this script lacks: no transaction can build an index concurrently."""

# These migrations have the operator @? outside of quotes, where JDBC takes its question mark for a parameter.
_WITH_QUESTION_MARKS = frozenset({1, 28})
_QUOTED = b"DO $do$ BEGIN EXECUTE $migration$\n%b\n$migration$; END $do$;"

_RECORD = "INSERT INTO outbox.migration (version, name, checksum, old_replicas_may_run) VALUES ({}, {}, {}, {})"
_NAME_TABLES = "SET LOCAL outbox.tables = {}; SET LOCAL outbox.exclusive_tables = {}"
_NAME_OBJECTS = "SET LOCAL outbox.objects = {}"
_NAME_KIND = "SET LOCAL outbox.one_login = {}"
_NAME_RANGE = "SET LOCAL outbox.after = {}; SET LOCAL outbox.last = {}"
# A script repairs what its login may, and then goes on as the owner. The other tool gets its own role back.
# Outside of a transaction the settings are empty, and the script goes on as its login.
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
_NAME_FUNCTION = "SET LOCAL outbox.function = {}; SET LOCAL outbox.forwarder = {}"
# The statements that close a table to writers, and those that close it to readers too. A test compares what they find
# with pg_locks, for each migration.
_CLOSES_TO_WRITERS = re.compile(
    r"\b(?:(?:CREATE|REPLACE) TRIGGER [^;]*?|CREATE (?:UNIQUE )?INDEX (?!CONCURRENTLY)\w+ )ON outbox\.(\w+)"
)
_CLOSES_TO_ALL = re.compile(
    r"\b(?:ALTER TABLE|DROP TRIGGER [^;]*?\bON) outbox\.(\w+)\b(?! VALIDATE CONSTRAINT| ENABLE )"
)


def _with_literals(template: str, *values: str | int) -> bytes:
    """Fills in constants from the relay's own files, because a script cannot have parameters. Never pass user input."""
    literals = ("'" + each.replace("'", "''") + "'" if isinstance(each, str) else str(each).lower() for each in values)
    return template.format(*literals).encode()


def record_statement(migration: Migration) -> bytes:
    """Returns the statement that records a migration as applied."""
    return _with_literals(
        _RECORD, migration.version, migration.name, migration.checksum, migration.old_replicas_may_run
    )


def tables_to_lock(some: Sequence[Migration]) -> tuple[set[str], set[str]]:
    """Returns the tables that these migrations close to writers, and those among them that they close to readers too.

    Some of the tables may not exist yet.
    """
    exclusive = {table for each in some for table in _tables(_CLOSES_TO_ALL, each)}
    return exclusive | {table for each in some for table in _tables(_CLOSES_TO_WRITERS, each)}, exclusive


@functools.cache  # the Django app's build generates a script for every version
def _tables(pattern: re.Pattern[str], migration: Migration) -> tuple[str, ...]:
    return tuple(pattern.findall(migration.sql.decode()))


def lock_statements(some: Sequence[Migration]) -> list[bytes]:
    """Returns the statements that take the locks of these migrations, at the start of their transaction."""
    tables, exclusive = tables_to_lock(some)
    # Producers read these tables inside their INSERT, so they must be kept out of outbox.job first.
    if exclusive & {"destination", "endpoint"}:
        tables.add("job")
    return table_lock_statements(tables, exclusive)


def table_lock_statements(tables: Collection[str], exclusive: Collection[str]) -> list[bytes]:
    """Returns the statements that close these tables to writers, and the `exclusive` ones to readers too."""
    if not tables:
        return []
    named = _with_literals(_NAME_TABLES, ",".join(sorted(tables)), ",".join(sorted(exclusive)))
    return [named, SQL["lock_tables"]]


def statements_before(migration: Migration) -> list[bytes]:
    """Returns the statements that run just before the file, for what a database in use may contain."""
    return [
        *_keep_dependents(migration),
        *([SQL["unsealed_filters"]] if migration.name == CORRECTIONS_MIGRATION else []),
    ]


def statements_after(migration: Migration, *, one_login: bool) -> list[bytes]:
    """Returns the statements that run just after the file, in its transaction."""
    return [SQL["revoke_timers"]] if migration.name == _ADDS_TIMERS and not one_login else []


def _keep_dependents(migration: Migration) -> list[bytes]:
    """Returns the statements that let a user's objects outlast the function that this migration drops, if any."""
    function = REPLACED_FUNCTIONS.get(migration.name)
    if function is None:
        return []
    named = _with_literals(_NAME_FUNCTION, function, f"{function}_before_{migration.version:04}")
    return [named, SQL["create_forwarder"]]


def with_correction(migration: Migration, wanted: Sequence[Migration]) -> list[Migration]:
    """Returns the migrations whose files run in the transaction of `migration`, on the way to `wanted`."""
    return [migration, *(each for each in wanted if each.name == _CORRECTED_BY.get(migration.name))]


def build_script(after: int = 0, *, one_login: bool = False) -> str:
    """Returns the migrations after number `after` as one SQL script, for another tool to run in a transaction.

    The script also records each of them in outbox.migration, so `migrate` has nothing left to do. Raises SchemaError if
    there is none.
    """
    return b"\n\n".join(script_parts(after, one_login=one_login)).decode() + "\n"


def script_parts(after: int, *, one_login: bool) -> list[bytes]:
    """Returns the sections of `script`. Most are the same for every `after`, so the Django app stores them once."""
    after = max(after, 0)
    wanted = [m for m in load_migrations() if m.version > after]
    if not wanted:
        raise SchemaError(f"no migration after {after}: the latest in this version is {load_migrations()[-1].name}")
    # With this setting off, as a role may have it, a backslash in a pattern would mean something else.
    parts = [_SCRIPT_HEADER, b"SET LOCAL standard_conforming_strings = on;"]
    if after:
        parts += _ended([_with_literals(_NAME_KIND, one_login), SQL["script_check_roles"], *lock_statements(wanted)])
    else:
        parts += [CREATE_SCHEMA, *_ended([] if one_login else [SQL["create_roles"]])]
    objects = _with_literals(_NAME_OBJECTS, objects_setting(after))
    parts += _ended([objects, SQL["set_owner_setting"], _BECOME_OWNER % SQL["misowned_objects"].strip()])
    if not after:
        parts.append(CREATE_MIGRATION_TABLE.strip())
    parts += _ended([_with_literals(_NAME_RANGE, after, wanted[-1].version), SQL["script_check_version"]])
    if one_login and not after:
        parts += _ended([SQL["one_login"]])
    for migration in wanted:
        parts.append(record_statement(migration) + b";")
        if after and migration.name == FINITE_TIMES_MIGRATION:
            parts.append(SQL["finite_times"].strip() + b";")
        if after:
            parts += _ended(statements_before(migration))
        statements = (strip_role_statements(migration.sql) if one_login else migration.sql).strip()
        parts.append(_QUOTED % statements if migration.version in _WITH_QUESTION_MARKS else statements)
        if after:
            parts += _ended(statements_after(migration, one_login=one_login))
    return parts + _ended([_BECOME_LOGIN])


def _ended(statements: Sequence[bytes]) -> list[bytes]:
    return [each.strip() + b";" for each in statements]
