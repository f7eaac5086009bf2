"""Statements that age the job table, with as few rows as its finding needs."""

from tests.support.databases import connected

AUTOVACUUM_OFF = "ALTER TABLE outbox.job SET (autovacuum_enabled = off)"
#: Rows that are rolled back are dead too. Without the triggers, they cost little.
DEAD_ROWS = (
    "BEGIN",
    "SET LOCAL session_replication_role = replica",
    """INSERT INTO outbox.job (topic, destination, idempotency_key, payload)
       SELECT 't', 'shop', 'key', '1' FROM generate_series(1, 51000)""",
    "ROLLBACK",
)
#: Jobs with the longest entity keys, which cannot be compressed. They take over 10 MB in the indexes.
WIDE_ROWS = """
    INSERT INTO outbox.job (topic, destination, entity_key, payload, run_at)
    SELECT 't', 'shop', (SELECT string_agg(md5(n || '-' || part), '') FROM generate_series(1, 16) part), '1',
           now() + interval '1 d'
      FROM generate_series(1, 15000) n"""


async def execute(dsn: str, *statements: str) -> None:
    """Runs the statements one by one in a session, since VACUUM and REINDEX refuse to run among others."""
    async with connected(dsn) as connection:
        for each in statements:
            await connection.execute(each.encode())
