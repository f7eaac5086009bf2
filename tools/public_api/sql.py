"""Records the schema's public interface: the privileges of application roles, and which INSERTs are accepted."""

import json

import psycopg
from psycopg import sql

from tests.support.queries import Connection

_GRANTED = """
    SELECT format('role %s: %s job.%s %s', role, privilege, attname, format_type(atttypid, atttypmod))
      FROM pg_attribute,
           (VALUES ('outbox_producer', 'INSERT', '%'), ('outbox_producer', 'SELECT', '%'),
                   ('outbox_reader', 'SELECT', 'status')) AS documented (role, privilege, columns)
     WHERE attrelid = 'outbox.job'::regclass AND attnum > 0 AND NOT attisdropped AND attname LIKE columns
       AND has_column_privilege(role, attrelid, attnum, privilege)
    UNION ALL
    SELECT format('role %s', rolname) FROM pg_roles
     WHERE rolname IN ('outbox_producer', 'outbox_reader', 'outbox_relay')
"""
# Excludes internal functions. A function that PUBLIC may execute exists for a constraint. The functions excluded by
# name are granted to a table's owner only because the documented capture functions and `relay capture` run as that
# role.
_FUNCTIONS = """
    SELECT role, proname, pg_get_function_result(oid), pg_get_function_arguments(oid)
      FROM pg_proc, unnest(ARRAY['outbox_producer', 'outbox_reader']) AS role
     WHERE pronamespace = 'outbox'::regnamespace AND prorettype <> 'trigger'::regtype
       AND has_function_privilege(role, oid, 'EXECUTE') AND NOT has_function_privilege('public', oid, 'EXECUTE')
       AND proname !~ '^(prepare_capture|capture_(definition|key|of_type|any_example|truncated_at)|snapshot_.*)$'
       AND proname NOT IN ('capture_successor', 'capture_size_warning', 'capture_subscribers', 'capture_dismiss')
       AND proname NOT IN ('capture_records', 'record_capture', 'forget_capture', 'owns_table')
       AND proname !~ '(^|_)query(_|$)|^read_documents'
    UNION ALL
    SELECT 'owner', proname, pg_get_function_result(oid), pg_get_function_arguments(oid)
      FROM pg_proc WHERE oid = to_regproc('outbox.set_strict_mode')
"""
TRACE = {"traceparent": "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01", "tracestate": "shop=1"}
_VALID = {"topic": "order.paid", "payload": "{}"}

# Rows with values at the limits. Only accepted rows are recorded, because accepting more later breaks no producer.
_ACCEPTED = {
    "a body": {"payload": None, "body": b"\0", "content_type": "text/plain; charset=utf-8"},
    "a destination of 63 characters": {"destination": "a" * 63},
    "a payload of 1 MiB": {"payload": json.dumps("a" * (2**20 - 2))},
    "a run_at after the year 9999": {"run_at": "10000-01-01"},
    "a topic of 255 characters": {"topic": "a" * 255},
    "an entity key of 512 bytes": {"entity_key": "é" * 256},
    "an idempotency key of 255 characters": {"idempotency_key": "a" * 255},
    "headers of 8 KiB": {"headers": json.dumps({"a": "a" * 8183})},
    "max_attempts 1000": {"max_attempts": 1000},
    "priority 0": {"priority": 0},
    "priority 3": {"priority": 3},
    "the topic _A:b/c-1": {"topic": "_A:b/c-1"},
}
# Rows that each break one rule.
_REFUSED = {
    "a body without a content type": {"payload": None, "body": b"a"},
    "a content type of two lines": {"content_type": "a\nb"},
    "a destination in upper case": {"destination": "Billing"},
    "a header name with a space": {"headers": '{"a b": "c"}'},
    "a header of two lines": {"headers": '{"a": "b\\nc"}'},
    "a header that is a number": {"headers": '{"a": 1}'},
    "a header that is reserved": {"headers": '{"Relay-Topic": "a"}'},
    "a payload and a body": {"body": b"a", "content_type": "text/plain"},
    "a payload over 1 MiB": {"payload": json.dumps("a" * 2**20)},
    "a payload that is not JSON": {"payload": "{"},
    "a status": {"status": "done"},
    "a topic with a space": {"topic": "order paid"},
    "an empty entity key": {"entity_key": ""},
    "an idempotency key with a dot": {"idempotency_key": "a.b"},
    "an infinite run_at": {"run_at": "infinity"},
    "headers over 8 KiB": {"headers": json.dumps({"a": "a" * 8192})},
    "max_attempts 0": {"max_attempts": 0},
    "no payload and no body": {"payload": None},
    "no topic": {"topic": None},
    "priority 4": {"priority": 4},
    "the topic relay.job.dead": {"topic": "relay.job.dead"},
}


async def collect_schema(connection: Connection) -> set[str]:
    """Returns baseline entries for a migrated database, without changing the database."""
    found = {entry for (entry,) in await (await connection.execute(_GRANTED)).fetchall()}
    for role, name, result, arguments in await (await connection.execute(_FUNCTIONS)).fetchall():
        found |= {f"role {role}: EXECUTE {name}", f"function {name}: returns {result}"}
        for place, argument in enumerate(arguments.split(", ") if arguments else (), 1):
            declaration, _, default = argument.partition(" DEFAULT ")
            found.add(f"function {name}: argument {place:02} {declaration}{': optional' if default else ''}")
    for name, row in (_ACCEPTED | _REFUSED).items():
        outcome = await _outcome(connection, _VALID | row)
        if outcome == "accepted" or name in _REFUSED:
            found.add(f"INSERT with {name}: {outcome}")
    return {f"sql {entry}" for entry in found | await _settings(connection)}


async def insert(connection: Connection, row: dict[str, object]) -> int:
    """Inserts a job with these columns, and returns its id."""
    statement = sql.SQL("INSERT INTO outbox.job ({}) VALUES ({}) RETURNING id").format(
        sql.SQL(", ").join(map(sql.Identifier, row)), sql.SQL(", ").join(map(sql.Placeholder, row))
    )
    [(job_id,)] = await (await connection.execute(statement, row)).fetchall()
    return job_id


async def _outcome(connection: Connection, row: dict[str, object]) -> str:
    try:
        async with connection.transaction(force_rollback=True):
            await connection.execute("SET LOCAL ROLE outbox_producer")
            await insert(connection, row)
    except psycopg.DatabaseError as error:
        # PostgreSQL names NOT NULL constraints only since version 18.
        name = error.diag.constraint_name if isinstance(error, psycopg.errors.CheckViolation) else None
        return f"{error.sqlstate} {name}" if name else str(error.sqlstate)
    return "accepted"


async def _settings(connection: Connection) -> set[str]:
    settings = TRACE | {"priority": "3"}
    async with connection.transaction(force_rollback=True):
        for name, value in settings.items():
            await connection.execute("SELECT set_config(%s, %s, true)", (f"outbox.{name}", value))
        job_id = await insert(connection, _VALID)
        cursor = await connection.execute("SELECT to_jsonb(job) FROM outbox.job WHERE id = %s", (job_id,))
        [(stored,)] = await cursor.fetchall()
    return {f"SET outbox.{name}" for name, value in settings.items() if str(stored[name]) == value}
