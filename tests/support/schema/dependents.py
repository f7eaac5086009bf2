"""Creates user-owned database objects that depend on every documented function and column of the outbox schema."""

from collections.abc import Iterator

from tests.support.queries import Connection, column, value

#: Example arguments for each documented function. The calls succeed when run in this order.
CALLS = {
    "enqueue_ordered": "'order.paid', 'o1', '{}', destination => 'archive', priority => 1::smallint",
    "schedule": "'order.reminder', 'o1', 'epoch', '{}'",
    "unschedule": "'order.reminder', 'o1'",
    "longest_wait_s": "",
    "position_of": "NULL::outbox.job",
    "add_endpoint": "'acme', 'https://acme.example/hooks'",
    "change_endpoint": "'acme', (SELECT min(e.name) FROM outbox.endpoint e), description => 'changed'",
    "delete_endpoint": "'acme', 'ep.none'",
    "capture": "'own.orders', shape => 'row'",
    "captures": "",
    "capture_example": "ROW(1)::own.orders",
    "capture_snapshot": "ROW(1)::own.orders",
    "skip_capture": "'own.orders'",
    "stop_capture": "'own.orders'",
    "set_strict_mode": "'off'",
}
#: The tables that have documented columns.
TABLES = ("job", "endpoint", "topic")
#: The objects' owner, which has direct grants but is not a member of the relay's roles.
USER = "application"

# The kinds of object that bind to a function at creation time, each as (definition, statement that uses it).
_KINDS = {
    "view": ("CREATE VIEW {it} AS SELECT {call}::text AS result", "TABLE {it}"),
    "return": ("CREATE FUNCTION {it}() RETURNS text LANGUAGE sql RETURN {call}::text", "SELECT {it}()"),
    "atomic": ("CREATE PROCEDURE {it}() LANGUAGE sql BEGIN ATOMIC SELECT {call}; END", "CALL {it}()"),
    "rule": (
        "CREATE TABLE {it} (); CREATE RULE calls AS ON INSERT TO {it} DO ALSO SELECT {call}",
        "INSERT INTO {it} DEFAULT VALUES",
    ),
}
_FUNCTIONS = "SELECT proname FROM pg_proc WHERE pronamespace = 'outbox'::regnamespace"
_COLUMNS = "SELECT attname FROM pg_attribute WHERE attrelid = to_regclass(%s) AND attnum > 0 AND NOT attisdropped"
_PREPARE = f"""
DO $$ BEGIN CREATE ROLE {USER}; EXCEPTION WHEN duplicate_object THEN END $$;
CREATE SCHEMA own AUTHORIZATION {USER};
GRANT USAGE ON SCHEMA outbox TO {USER};
GRANT SELECT, INSERT, DELETE ON ALL TABLES IN SCHEMA outbox TO {USER};
CREATE TABLE own.orders (id int PRIMARY KEY);
ALTER TABLE own.orders OWNER TO {USER};
"""
_ENABLE_ENDPOINTS = """
INSERT INTO outbox.endpoint_setting (enabled, max_per_tenant, insecure_http, generation) VALUES (true, 100, false, 0);
INSERT INTO outbox.topic (name, description, patterns, routed) VALUES ('order.paid', '', '{*}', true);
"""
_ENQUEUED = "SELECT count(*) FROM outbox.job WHERE (entity_key, destination, priority) = ('o1', 'archive', 1)"


async def create_dependents(connection: Connection) -> list[str]:
    """Creates objects that depend on the installed functions and columns. Returns a statement that uses each object."""
    await connection.execute(_PREPARE)
    existing = await column(connection, _FUNCTIONS)
    functions = [name for name in CALLS if name in existing]
    objects = [each for name in functions for each in _on_function(name)]
    for table in TABLES:
        if columns := await column(connection, _COLUMNS, f"outbox.{table}"):
            objects += _on_columns(table, ", ".join(columns))
    async with connection.transaction():
        for name in functions:
            await connection.execute(f"GRANT EXECUTE ON FUNCTION outbox.{name} TO {USER}".encode())
        await connection.execute(f"SET LOCAL ROLE {USER}")
        for definition, _ in objects:
            await connection.execute(definition.encode())
    return [use for _, use in objects]


async def assert_dependents_work(connection: Connection, uses: list[str]) -> None:
    """Uses each object as its owner, and also calls `enqueue_ordered` directly. All changes are rolled back."""
    async with connection.transaction(force_rollback=True):
        await connection.execute(_ENABLE_ENDPOINTS)
        await connection.execute(f"SET LOCAL ROLE {USER}")
        of_capture = [use for use in uses if "capture" in use]
        others = [use for use in uses if use not in of_capture]
        for use in (*others, f"SELECT outbox.enqueue_ordered({CALLS['enqueue_ordered']})"):
            await connection.execute(use.encode())
        assert await value(connection, _ENQUEUED) == len(_KINDS) + 1
        # The capture functions require membership in `outbox_producer`, not only direct grants.
        await connection.execute(f"RESET ROLE; GRANT outbox_producer TO {USER}; SET LOCAL ROLE {USER}".encode())
        for use in of_capture:
            await connection.execute(use.encode())


def _on_function(name: str) -> Iterator[tuple[str, str]]:
    for kind, (definition, use) in _KINDS.items():
        qualified = f"own.{name}_{kind}"
        yield definition.format(it=qualified, call=f"outbox.{name}({CALLS[name]})"), use.format(it=qualified)


def _on_columns(table: str, columns: str) -> Iterator[tuple[str, str]]:
    query = f"SELECT ROW({columns})::text FROM outbox.{table} LIMIT 1"  # noqa: S608
    for kind, (definition, use) in _KINDS.items():
        qualified = f"own.{table}_{kind}"
        yield definition.format(it=qualified, call=f"({query})"), use.format(it=qualified)
