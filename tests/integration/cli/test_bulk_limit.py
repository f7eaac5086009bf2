"""The --limit of each bulk command selects the jobs that its help describes."""

import pytest

from relay.database.schema.migrate import migrate
from tests.integration.cli.running import Relay
from tests.support.queries import Connection, column

# The orders by id, by entity and by priority and retry time all start with different jobs.
JOBS = """
INSERT INTO outbox.job (destination, tenant, topic, entity_key, idempotency_key, priority, payload, attempts, claims,
                        run_at, status, finished_at, holds_lane, discard_reason)
SELECT CASE WHEN s <> 'unrouted' THEN destination END, 'acme', 'a', entity, 'key', priority, '1', 1, 1,
       now() + minutes * interval '1 min', s, CASE WHEN s IN ('dead', 'discarded') THEN now() END,
       s IN ('pending', 'unrouted') OR (s = 'dead' AND entity IS NOT NULL), CASE s WHEN 'discarded' THEN 'filtered' END
  FROM (VALUES ('search', 'e1', 1, 10), ('billing', NULL, 2, 10), ('billing', 'e2', 1, 30), ('billing', NULL, 1, 50),
               ('billing', 'e1', 2, 5), ('billing', NULL, 1, 20)) AS v (destination, entity, priority, minutes),
       CAST(%s AS text) AS s
"""


@pytest.mark.parametrize(
    ("status", "command", "expected"),
    [
        ("pending", "job cancel --topic a --limit 4", [1, 3, 5, 6]),
        ("pending", "job cancel --tenant acme --limit 2", [1, 2]),
        ("unrouted", "job cancel --unrouted --limit 2", [1, 2]),
        ("pending", "job retry --all --limit 2", [3, 6]),
        ("pending", "job retry --entity e1 --limit 1", [5]),
        ("pending", "job retry --tenant acme --limit 2", [1, 2]),
        ("dead", "job erase --idempotency-key key --discard --limit 2", [1, 2]),
        ("dead", "dead discard --tenant acme --limit 2", [2, 3]),
        ("dead", "dead redrive --all --limit 2", [2, 3]),
        ("discarded", "dead redrive --discard-reason filtered --force --limit 2", [1, 2]),
    ],
)
async def test_limit_selects_jobs_in_the_documented_order(
    relay: Relay, database: str, connection: Connection, *, status: str, command: str, expected: list[int]
) -> None:
    if "--tenant" in command:
        await migrate(database, endpoints=True)
    await connection.execute("SET session_replication_role = replica")
    await connection.execute("ALTER TABLE outbox.job ALTER id RESTART")
    await connection.execute(JOBS, [status])
    await relay(*command.split(), "--yes", "--why", "test")
    assert await column(connection, "SELECT job_id FROM outbox.operation WHERE job_id > 0 ORDER BY 1") == expected
