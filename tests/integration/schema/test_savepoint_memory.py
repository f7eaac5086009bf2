"""A transaction that writes each job in its own savepoint, as an ORM's import does, keeps no memory per savepoint."""

import pytest

from tests.support.queries import value
from tests.support.schema.rows import connected

SAVEPOINTS = 200
MEMORY = "SELECT sum(total_bytes) FROM pg_backend_memory_contexts WHERE name LIKE '%TransactionContext'"
IMPORT = """DO $$ BEGIN FOR n IN 1..{} LOOP
    BEGIN INSERT INTO orders VALUES (n); {}; EXCEPTION WHEN unique_violation THEN END;
END LOOP; END $$"""
INSERT = "INSERT INTO outbox.job (topic, entity_key, payload) VALUES ('t', 'orders:' || n, '1')"
CASES = {
    "job": ("SELECT", INSERT),
    "fan-out": ("INSERT INTO outbox.destination (name, topics) VALUES ('a', '{t}'), ('b', '{t}')", INSERT),
    "enqueue_ordered": ("SELECT", "PERFORM outbox.enqueue_ordered('t', 'orders:' || n, '1')"),
    "timer": ("SELECT", "PERFORM outbox.schedule('t', n::text, now() + interval '1 h', payload => '1')"),
    "capture": ("SELECT outbox.capture('orders', topic => 'order')", "NULL"),
    "strict mode": ("SELECT outbox.set_strict_mode('error')", INSERT),
}


@pytest.mark.parametrize(("setup", "statement"), CASES.values(), ids=CASES)
async def test_savepoints_keep_no_memory(copy: str, setup: str, statement: str) -> None:
    """PostgreSQL keeps 8 KiB for each savepoint in which a statement trigger has fired."""
    async with connected(copy) as connection:
        await connection.execute(f"CREATE TABLE orders (id integer PRIMARY KEY); {setup}".encode())
        async with connection.transaction():
            await connection.execute(IMPORT.format(SAVEPOINTS, statement).encode())
            assert await value(connection, MEMORY) < SAVEPOINTS * 1024
