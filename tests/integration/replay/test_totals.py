"""A preview's cheap count agrees with the plan that the resend follows, and plans only the entities that need it."""

import random
from collections.abc import Sequence

import pytest

from relay.database.connection.pool import Database
from relay.engine.resend import store as resends
from relay.engine.resend.totals import EntityTotals
from tests.support.queries import Connection, rows

# The destination `a` no longer subscribes to the topic `gone`.
_INSERT = """
INSERT INTO outbox.job (destination, topic, entity_key, idempotency_key, payload, claims, status, holds_lane, routed,
                        redrive, finished_at)
SELECT destination, topic, key, 'k', '1', 1, status, false, true, redrive, clock_timestamp()
  FROM unnest(%s::text[], %s::text[], %s::text[], %s::text[], %s::boolean[])
       AS j (destination, topic, key, status, redrive)
"""
_HISTORY = """
INSERT INTO outbox.destination (name, topics) VALUES ('a', '{t,u}');
INSERT INTO outbox.delivery (job_id, delivered_at, attempt)
SELECT id, now() - id % 2 * interval '2 h', 1 FROM outbox.job WHERE redrive;
INSERT INTO outbox.pruned_delivery (destination, finished_at) VALUES ('a', now() - interval '1 h');
INSERT INTO outbox.pruned_lane (entity_hash, destination, deleted_id, last_id)
SELECT hashtextextended(entity_key, 0), 'a', max(id), max(id)
  FROM outbox.job WHERE entity_key LIKE '%0' GROUP BY entity_key;
"""
_SELECTED = """
SELECT entity_key, id, id FROM outbox.job
 WHERE destination = 'a' AND status = 'done' AND topic = 't' ORDER BY id OFFSET 100 LIMIT 200
"""


async def test_totals_equal_the_plan_and_intact_entities_are_not_planned(
    open_database, connection: Connection, monkeypatch: pytest.MonkeyPatch
) -> None:
    def draw(**weights: int) -> list[str]:
        return generator.choices(list(weights), list(weights.values()), k=900)

    generator = random.Random(1)
    keys = [f"e{generator.randrange(120)}" for _ in range(900)]
    columns = (draw(a=3, b=1), draw(t=8, u=3, gone=1), keys, draw(done=20, dead=1, discarded=1), draw(f=9, t=1))
    await connection.execute("SET session_replication_role = replica")
    await connection.execute(_INSERT, columns)
    await connection.execute(_HISTORY)
    selected, database = await rows(connection, _SELECTED), await open_database("totals")
    plans = await resends.plan(database, [job_id for _, job_id, _ in selected])
    planned, plan = set[int](), resends.plan

    async def record(source: Database, ids: Sequence[int]) -> list[resends.EntityPlan]:
        planned.update(ids)
        return await plan(source, ids)

    monkeypatch.setattr(resends, "plan", record)
    totals = EntityTotals(database, "a")
    await totals.add(selected[:80])
    await totals.add(selected[80:])

    sent = [each for each in plans if each.jobs]
    assert (totals.jobs, totals.skipped) == (sum(each.jobs for each in plans), sum(each.skipped for each in plans))
    assert totals.topics == {topic for each in sent for topic in each.topics}
    assert totals.last_finished_at == max(each.last_finished_at for each in sent)
    assert 0 < totals.skipped < len(planned) < len(selected) * 2 / 3
