"""Creates jobs in retry backoff, as after an outage. Only `insert_planned` records how the jobs failed."""

from tests.support.queries import Connection

_INSERT = """INSERT INTO outbox.job (topic, destination, tenant, entity_key, payload)
             SELECT %s, %s, %s, %s, '{}' FROM generate_series(1, %s) RETURNING id"""
_FAIL = """
WITH failed AS (
    UPDATE outbox.job SET attempts = %(attempts)s, claims = %(attempts)s, run_at = now() + interval '1 hour'
     WHERE id = ANY (%(ids)s) RETURNING id
)
INSERT INTO outbox.attempt (job_id, claim, attempt, failed_at, replica, error_class, detail, status, duration_s)
SELECT id, n, n, now() - interval '5 min', 'earlier', 'status', 'it failed', %(status)s, 0.1
  FROM failed, generate_series(1, %(attempts)s) AS n
"""
_PLAN = """
UPDATE outbox.job
   SET run_at = now() + %(planned_in_s)s * interval '1 s', planned_at = now() + %(planned_in_s)s * interval '1 s',
       failure_since = now() - %(failing_s)s * interval '1 s', failure_kind = %(kind)s, not_before = now()
 WHERE id = ANY (%(ids)s)
"""


async def insert_planned(
    connection: Connection, *, failing_s: int = 300, kind: str = "server_error", planned_in_s: int = 3_600, **waiting
) -> list[int]:
    """Like `insert_waiting`, but also sets the planned attempt, as if the retry budget had allowed no early try."""
    async with connection.transaction():
        ids = await insert_waiting(connection, **waiting)
        plan = {"ids": ids, "failing_s": failing_s, "kind": kind, "planned_in_s": planned_in_s}
        await connection.execute(_PLAN, plan)
    return ids


async def insert_waiting(
    connection: Connection,
    *,
    jobs: int = 1,
    status: int = 500,
    attempts: int = 3,
    topic: str = "t",
    lane: str | None = None,
    tenant: str | None = None,
) -> list[int]:
    """Inserts jobs for `shop`, or for a tenant, that failed with `status` minutes ago and are due in an hour."""
    async with connection.transaction():
        cursor = await connection.execute(_INSERT, (topic, None if tenant else "shop", tenant, lane, jobs))
        ids = [id_ for (id_,) in await cursor.fetchall()]
        await put_in_backoff(connection, ids, status=status, attempts=attempts)
    return ids


async def put_in_backoff(connection: Connection, ids: list[int], *, status: int = 500, attempts: int = 3) -> None:
    """Updates pending jobs as if they had failed with `status` 5 minutes ago, and makes them due in an hour."""
    await connection.execute(_FAIL, {"ids": ids, "attempts": attempts, "status": status})


async def stage_recovery(connection: Connection, ids: list[int]) -> None:
    """Like `put_in_backoff`, but makes the first job due.

    In every mode, the delivery of the first job triggers early tries of the other jobs.
    """
    await put_in_backoff(connection, ids)
    await connection.execute("UPDATE outbox.job SET run_at = now() WHERE id = %s", ids[:1])
