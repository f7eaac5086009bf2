"""The outbox's sequences neither set off a monitor of sequence exhaustion nor break its query."""

from relay.database.schema.migrate import migrate
from relay.database.schema.migration import load_migrations
from tests.support.queries import column
from tests.support.schema.rows import connected, insert

# Three common ways to compute the used share of a sequence. The last one overflows if the range exceeds 63 bits.
NEARLY_EXHAUSTED = """
SELECT sequencename
  FROM pg_sequences
 WHERE last_value::numeric / max_value > 0.01
    OR (last_value::numeric - min_value) / (max_value::numeric - min_value) > 0.51
    OR CASE WHEN NOT cycle
            THEN (max_value - coalesce(last_value, start_value))::float8 / (max_value - min_value) < 0.99 END
"""


async def test_no_sequence_looks_exhausted_whatever_the_stamp(copy):
    async with connected(copy) as connection:
        await connection.execute("CREATE TABLE orders (id serial PRIMARY KEY); SELECT outbox.capture('orders')")
        await connection.execute("SELECT setval('outbox.idle', extract(epoch FROM now())::bigint)")
        await connection.execute("INSERT INTO outbox.operation (actor, verb) VALUES ('ada', 'pause')")
        await connection.execute("DELETE FROM outbox.operation")
        for _ in range(10):
            await connection.execute("TRUNCATE outbox.job; INSERT INTO orders DEFAULT VALUES")  # changes the stamp
            assert await column(connection, NEARLY_EXHAUSTED) == []


async def test_upgrade_ends_the_alarm_before_the_next_insert(new_database):
    await migrate(new_database, load_migrations()[:90])
    async with connected(new_database) as connection:
        await insert(connection)
        await connection.execute("SELECT setval('outbox.job_id_stamp', %s)", [2**63 - 1])
        await migrate(new_database)
        assert await column(connection, NEARLY_EXHAUSTED) == []
