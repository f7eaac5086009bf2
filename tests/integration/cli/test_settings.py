"""The relay works regardless of the PostgreSQL settings that its role has as defaults."""

import contextlib
from collections.abc import Iterator
from pathlib import Path

import psycopg
import pytest
from psycopg import sql
from psycopg.conninfo import make_conninfo
from psycopg.rows import TupleRow

from relay.database.connection.pool import Database
from tests.integration.cli.running import SECRETS, Relay, Result
from tests.support.engine.jobs import claim, dead, done, settled_ids
from tests.support.engine.store import Store
from tests.support.environment import MAJOR, OPTIONS, new_sandbox
from tests.support.postgres import Postgres
from tests.support.postgres_versions import binaries
from tests.support.queries import SMALL_IDS_SQL

# Unusual values for the settings of type string.
TEXTS = {
    "DateStyle": "SQL, DMY",
    "TimeZone": "Pacific/Chatham",
    "timezone_abbreviations": "Australia",
    "client_encoding": "LATIN1",
    "search_path": "nowhere",
    "plpgsql.extra_errors": "all",
    "plpgsql.extra_warnings": "all",
    "restrict_nonsystem_relation_kind": "view, foreign-table",
    "createrole_self_grant": "set, inherit",
}
# Settings that are not tested, with the reason.
EXCLUDED = {
    "zero_damaged_pages": "loses rows",
    "session_replication_role": "disables triggers, as replication does",
    "idle_session_timeout": "ends idle sessions of the pool",
    "temp_file_limit": "limits disk space, not behaviour",
    "temp_buffers": "limits memory, not behaviour",
    "work_mem": "limits memory, not behaviour",
    "maintenance_work_mem": "limits memory, not behaviour",
}
LOWEST, HIGHEST = 0, -1
ODD = {"lowest": LOWEST, "highest": HIGHEST}
SETTINGS = """
    SELECT name, vartype, setting, min_val, max_val, enumvals
      FROM pg_settings
     WHERE context IN ('user', 'superuser')
       AND name NOT IN ('transaction_isolation', 'transaction_read_only', 'transaction_deferrable')
     ORDER BY name
"""


@pytest.fixture(scope="module")
def cluster() -> Iterator[Postgres]:
    """A cluster whose log is not checked for errors."""
    with new_sandbox() as sandbox, Postgres(sandbox, binaries=binaries(MAJOR), options=OPTIONS, tcp=True) as postgres:
        yield postgres


def odd(row: TupleRow, end: int) -> str | None:
    """Returns an unusual but valid value from the given end of the setting's range, or None if there is none."""
    name, kind, setting, least, most, words = row
    if name in EXCLUDED:
        return None
    if kind == "string":
        return TEXTS.get(name)
    if kind == "bool":
        return "off" if setting == "on" else "on"
    if kind == "enum":
        return str(([word for word in words if word != setting] or words)[end])
    # A shorter timeout would cancel the relay's first statement, which is the one that overrides the timeouts.
    shortest = "1000" if name.endswith("timeout") else (str(max(int(least), 1)) if kind == "integer" else str(least))
    return shortest if end == LOWEST else str(most)


@pytest.fixture(params=ODD)
def odd_user(request: pytest.FixtureRequest, cluster: Postgres) -> str:
    """The DSN of a new database whose owner has an unusual default for nearly every setting."""
    end = ODD[request.param]
    name = f"odd_{request.param}"
    dsn = cluster.create_database(name)
    with psycopg.connect(dsn, autocommit=True) as connection:
        connection.execute("LOAD 'plpgsql'")
        identifier = sql.Identifier(name)
        connection.execute(sql.SQL("CREATE ROLE {} LOGIN CREATEROLE").format(identifier))
        connection.execute(sql.SQL("ALTER DATABASE {} OWNER TO {}").format(identifier, identifier))
        tried = 0
        for row in connection.execute(SETTINGS).fetchall():
            value = odd(row, end)
            if value is None:
                continue
            statement = sql.SQL("ALTER ROLE {} SET {} = {}")
            # The valid range of some settings depends on the machine.
            with contextlib.suppress(psycopg.errors.InvalidParameterValue):
                connection.execute(statement.format(identifier, sql.Identifier(*row[0].split(".")), sql.Literal(value)))
                tried += 1
        assert tried > 150
    return make_conninfo(dsn, user=name)


@pytest.mark.long
async def test_commands_and_job_store_work_with_extreme_role_settings(
    run_relay: Relay, configured: Path, odd_user: str
) -> None:
    async def run(*arguments: str) -> Result:
        result = await run_relay(*arguments, RELAY_DATABASE_DSN=odd_user, RELAY_CONFIG=str(configured), **SECRETS)
        assert result.code == 0, result.out + result.err
        return result

    assert (await run("migrate", "--roles")).out.startswith("applied 0001_job to ")
    await run("migrate", "--check")
    await run("sync")
    found = (await run("check", "--schema", "--json")).lines
    warnings = [
        each["sentence"] for each in found if each["level"] != "ok" and each["subject"] not in {"served", "two-phase"}
    ]
    assert [each for each in warnings if "new sessions are read-only" not in each] == []

    with psycopg.connect(odd_user) as producer:
        producer.read_only = False
        producer.execute(SMALL_IDS_SQL)
        producer.execute(r"""INSERT INTO outbox.job (topic, payload) VALUES ('order.paid', E'{"back": "\\\\slash"}')""")
        for _ in range(2):
            producer.execute("INSERT INTO outbox.job (topic, entity_key, payload) VALUES ('order.paid', 'e', '{}')")

    async with Database(odd_user, name="odd", pool_size=2) as connections:
        store = Store(connections, locked_by="odd", lease_s=60)
        first_due, *_ = await store.first_due()
        assert [(due.destination, due.before.id) for due in first_due] == [("billing", 0), ("search", 1)]
        first, ordered = await claim(store, "billing")
        other, failing = await claim(store, "search")
        assert [first.id, other.id, ordered.id, failing.id] == [1, 2, 3, 4]
        assert first.body == rb'{"back": "\\slash"}'
        renewed, _ = await store.renew([first.token, other.token])
        assert renewed == {1, 2}
        settled = await store.settle([done(first), done(other), done(ordered, chain=True), dead(failing, blocks=False)])
        assert (sorted(settled_ids(settled)), [job.id for job in settled.started]) == ([1, 2, 3, 4], [5])

    status = await run("status", "--json")
    assert [(each["name"], each["running"], each["dead"]) for each in status.json["destinations"]] == [
        ("billing", 1, 0), ("search", 0, 1)
    ]  # fmt: skip
    shown = (await run("job", "show", "4", "--json", "--payload")).json
    assert (shown["job"]["failures"][0]["response"], shown["content"]["text"]) == ("\0busy", "{}")
    assert (await run("dead", "redrive", "4", "--force", "--yes")).out.startswith("1 matched: 1 redriven")
    assert "redrive" in (await run("operations")).out


# Shadows PostgreSQL's built-in functions and operators, where possible, with versions that raise an error.
SHADOWS = r"""
CREATE SCHEMA evil;
DO $do$
DECLARE
    found record;
BEGIN
    FOR found IN
        SELECT p.proname, p.oidvectortypes AS types, p.prorettype::regtype AS result
          FROM (SELECT *, oidvectortypes(proargtypes) FROM pg_catalog.pg_proc) p
         WHERE p.pronamespace = 'pg_catalog'::regnamespace AND p.prokind = 'f'
    LOOP
        BEGIN
            EXECUTE format('CREATE FUNCTION evil.%I(%s) RETURNS %s LANGUAGE plpgsql AS ', found.proname, found.types,
                           found.result) || '$$ BEGIN RAISE ''hijacked''; END $$';
        EXCEPTION WHEN OTHERS THEN NULL; -- a type that an SQL function cannot have
        END;
    END LOOP;
    FOR found IN
        SELECT o.oprname, p.proname, o.oprleft::regtype AS l, o.oprright::regtype AS r
          FROM pg_catalog.pg_operator o
          JOIN pg_catalog.pg_proc p ON p.oid = o.oprcode
         WHERE o.oprnamespace = 'pg_catalog'::regnamespace AND o.oprkind = 'b'
    LOOP
        BEGIN
            EXECUTE format('CREATE OPERATOR evil.%s (FUNCTION = evil.%I, LEFTARG = %s, RIGHTARG = %s)',
                           found.oprname, found.proname, found.l, found.r);
        EXCEPTION WHEN OTHERS THEN NULL;
        END;
    END LOOP;
END
$do$;
"""


async def test_no_function_is_resolved_through_the_search_path(
    run_relay: Relay, configured: Path, cluster: Postgres
) -> None:
    dsn = cluster.create_database("hijacked")

    async def run(*arguments: str) -> Result:
        result = await run_relay(*arguments, RELAY_DATABASE_DSN=dsn, RELAY_CONFIG=str(configured), **SECRETS)
        assert result.code == 0, result.out + result.err
        return result

    with psycopg.connect(dsn, autocommit=True) as connection:
        connection.execute(SHADOWS.encode())
        connection.execute("ALTER DATABASE hijacked SET search_path = evil, pg_catalog")
    with psycopg.connect(dsn) as connection, pytest.raises(psycopg.errors.RaiseException, match="hijacked"):
        connection.execute("SELECT pg_notify('a', 'b')")
    for verb in (["migrate"], ["migrate", "--check"], ["sync"], ["check", "--schema"], ["status"]):
        await run(*verb)
    with psycopg.connect(dsn, autocommit=True) as connection:
        [(job,)] = connection.execute(
            "INSERT INTO outbox.job (topic, payload) VALUES ('order.paid', '{}') RETURNING id"
        )
    await run("job", "show", str(job))
    await run("job", "cancel", str(job))
