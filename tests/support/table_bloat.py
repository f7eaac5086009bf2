"""Statements that bloat the job table, with just enough rows to trigger the corresponding findings."""

from tests.support.databases import connected

AUTOVACUUM_OFF = "ALTER TABLE outbox.job SET (autovacuum_enabled = off)"
#: Creates dead tuples by rolling back an insert, which is cheap with the triggers disabled.
DEAD_ROWS = (
    "BEGIN",
    "SET LOCAL session_replication_role = replica",
    """INSERT INTO outbox.job (topic, destination, idempotency_key, payload)
       SELECT 't', 'shop', 'key', '1' FROM generate_series(1, 51000)""",
    "ROLLBACK",
)
#: Inserts jobs with incompressible entity keys of maximum length, which take more than 10 MB in the indexes.
WIDE_ROWS = """
    INSERT INTO outbox.job (topic, destination, entity_key, payload, run_at)
    SELECT 't', 'shop', (SELECT string_agg(md5(n || '-' || part), '') FROM generate_series(1, 16) part), '1',
           now() + interval '1 d'
      FROM generate_series(1, 15000) n"""


async def execute(dsn: str, *statements: str) -> None:
    """Runs the statements one by one in one session, as VACUUM and REINDEX cannot run in a multi-statement query."""
    async with connected(dsn) as connection:
        for each in statements:
            await connection.execute(each.encode())
