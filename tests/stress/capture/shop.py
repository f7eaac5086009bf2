"""Sets up the mirror test's application database (roles, rows and captures) and reads its final contents."""

import re
from pathlib import Path

from psycopg import AsyncConnection

from relay.database.schema.migrate import migrate
from tests.stress.capture.table_copy import Rows, normalize_row, parse, row_id

TABLES = ("orders", "lines")
ACCOUNTS = 100

_ROLES = b"""
CREATE ROLE owner LOGIN IN ROLE outbox_producer;
CREATE ROLE clerk LOGIN;
GRANT CREATE ON SCHEMA public TO owner;
"""
_ROWS = (
    "INSERT INTO accounts SELECT generate_series(0, %(accounts)s - 1)",
    # Writers only touch even ids and their accounts, so only a snapshot can deliver the rows with odd ids.
    (
        "INSERT INTO orders (id, account, hidden) "
        "SELECT n, CASE WHEN n %% 2 = 0 THEN n / 2 %% %(accounts)s END, n %% 23 = 0 "
        "FROM generate_series(1, %(rows)s) n WHERE n %% 2 = 0 OR n %% 5 = 0"
    ),
    "INSERT INTO lines (order_id, shelf) SELECT id, id / 3 %% 2 FROM orders WHERE id %% 3 = 0",
)
_CAPTURES = b"""
SELECT outbox.capture('orders');
SELECT outbox.capture('lines', tenant => 'customer', columns => '{order_id,shelf,customer,quantity}');
"""
_TRIGGERS = b"""
SELECT tgname, pg_get_triggerdef(oid) FROM pg_trigger
 WHERE tgrelid = 'orders'::regclass AND tgname ~ '^outbox_capture_(insert|update|delete)$'
"""
_READ = {
    "orders": b"SELECT json_build_object('id', id)::text, row_to_json(o)::text FROM orders o",
    "lines": b"SELECT json_build_object('order_id', order_id, 'shelf', shelf)::text, (to_jsonb(l) - 'secret')::text "
    b"FROM lines l",
}


async def create(dsn: str, rows: int) -> None:
    """Creates the outbox and the tables, with orders whose ids go up to `rows`. Nothing is captured yet."""
    await migrate(dsn)
    async with await AsyncConnection.connect(dsn) as connection:
        await connection.execute(_ROLES)
        await connection.execute("SET ROLE owner")
        await connection.execute(Path(__file__).with_suffix(".sql").read_bytes())
        for statement in _ROWS:
            await connection.execute(statement, {"accounts": ACCOUNTS, "rows": rows})


async def capture(owner: AsyncConnection, *, plain: bool) -> None:
    """Sets up capture on both tables. If `plain` is set, converts the triggers on `orders` to ordinary AFTER triggers.

    The converted triggers insert the same jobs, but from the trigger function instead of the WHEN clause, so the
    inserts happen at the end of the statement.
    """
    await owner.execute(_CAPTURES)
    if plain:
        for name, definition in await (await owner.execute(_TRIGGERS)).fetchall():
            [(head, clause)] = re.findall(r"CREATE (.*) WHEN \((.*)\) EXECUTE FUNCTION", definition, re.DOTALL)
            await owner.execute(
                f"CREATE OR REPLACE FUNCTION {name}() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER "
                f"AS $$ BEGIN PERFORM {clause}; RETURN NULL; END $$; "
                f"CREATE OR REPLACE {head} EXECUTE FUNCTION {name}()"
            )


async def read_rows(dsn: str) -> Rows:
    """Returns the rows of both tables in the same format as `TableCopy.rows`."""
    found = {}
    async with await AsyncConnection.connect(dsn, options="-c timezone=UTC") as connection:
        for table, statement in _READ.items():
            for key, row in await (await connection.execute(statement)).fetchall():
                found[row_id(table, parse(key))] = normalize_row(None if "\\u0000" in row else parse(row))
    return found
