"""Creates large backlogs of waiting jobs, and counts the buffers that replicas read while those jobs wait."""

from tests.support.queries import Connection, rows

_ADD = """
INSERT INTO outbox.job (destination, topic, entity_key, payload, run_at, scheduled_at)
SELECT %(name)s, 't', CASE WHEN n %% 4 > 0 THEN md5(n::text) END, to_json(repeat('x', 200)), t.at, nullif(t.at, now())
  FROM generate_series(1, %(jobs)s) n, (SELECT now() + %(due_in)s::interval) AS t (at)
"""
_DELIVERY = (
    """INSERT INTO outbox.job (destination, topic, entity_key, payload)
       SELECT %(name)s, 't', gen_random_uuid()::text, '{}' FROM generate_series(1, %(jobs)s)""",
    """UPDATE outbox.job SET status = 'running', claims = 1, attempts = 1, locked_by = 'r 1', locked_until = now()
        WHERE destination = %(name)s""",
    """UPDATE outbox.job SET status = 'done', holds_lane = false, locked_by = NULL, locked_until = NULL,
                             finished_at = now()
        WHERE destination = %(name)s""",
)
_READ = """
SELECT sum(heap_blks_read + heap_blks_hit + coalesce(idx_blks_read + idx_blks_hit, 0))::bigint
  FROM pg_statio_user_tables WHERE schemaname = 'outbox'
"""


async def add_waiting(connection: Connection, name: str, jobs: int, *, due_in: str = "0 s") -> None:
    """Adds waiting jobs, 75% with a unique entity key. Disables autovacuum, whose reads would be counted too."""
    await connection.execute("ALTER TABLE outbox.job SET (autovacuum_enabled = off)")
    async with connection.transaction():
        await connection.execute("SET LOCAL session_replication_role = replica")
        await connection.execute(_ADD, {"name": name, "jobs": jobs, "due_in": due_in})
    await connection.execute("VACUUM ANALYZE outbox.job")


async def deliver(connection: Connection, name: str, jobs: int) -> None:
    """Simulates the delivery of `jobs` jobs, leaving their rows and dead index entries behind."""
    for statement in _DELIVERY:
        await connection.execute(statement, {"name": name, "jobs": jobs})


async def buffers_read(connection: Connection) -> int:
    """Returns the total buffer accesses to the outbox tables and indexes. Sessions may report them up to 10 s late."""
    [(read,)] = await rows(connection, _READ)
    return int(read)
