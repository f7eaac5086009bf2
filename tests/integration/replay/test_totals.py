"""A preview's cheap count agrees with the plan that the resend follows, and plans only the entities that need it."""

import random
from collections.abc import Sequence

import pytest

from relay.database.connection.pool import Database
from relay.engine.resend import store as resends
from relay.engine.resend.totals import EntityTotals
from relay.operator.jobs.selection import Selection
from relay.operator.replay import replays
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


# Each entity has three delivered jobs. A test case then changes the entity `changed`.
_LANES = """
INSERT INTO outbox.destination (name, topics) VALUES ('a', '{t,u}');
INSERT INTO outbox.job (destination, topic, entity_key, idempotency_key, payload, claims, status, holds_lane, routed,
                        finished_at)
SELECT 'a', 't', key, 'k', '1', 1, 'done', false, true, clock_timestamp()
  FROM generate_series(1, 3), unnest('{intact,changed}'::text[]) AS key;
INSERT INTO outbox.delivery (job_id, delivered_at, attempt) SELECT max(id), now() - interval '2 h', 1 FROM outbox.job;
INSERT INTO outbox.pruned_delivery (destination, finished_at) VALUES ('a', now() - interval '1 h');
CREATE TEMPORARY VIEW last_job AS SELECT * FROM outbox.job WHERE id = (SELECT max(id) FROM outbox.job);
"""
_CHANGES = {
    "another topic": "UPDATE last_job SET topic = 'u'",
    "unsubscribed": "UPDATE last_job SET topic = 'gone'",
    "dead": "UPDATE last_job SET status = 'dead'",
    "discarded": "UPDATE last_job SET status = 'discarded'",
    "erased": "UPDATE last_job SET payload = NULL",
    "resent before": "UPDATE last_job SET redrive = true",
    "pruned": """INSERT INTO outbox.pruned_lane (entity_hash, destination, deleted_id, last_id)
                  SELECT hashtextextended(entity_key, 0), 'a', id, id FROM last_job""",
    "moved": """UPDATE outbox.job SET topic = 'u', relay_sequence = id + 100
                 WHERE id = (SELECT min(id) FROM outbox.job WHERE entity_key = 'changed');
                INSERT INTO outbox.changed_position (position, job_id, entity_hash)
                SELECT relay_sequence, id, hashtextextended(entity_key, 0) FROM outbox.job WHERE relay_sequence > 0
                    ON CONFLICT DO NOTHING""",
}


@pytest.mark.parametrize("change", _CHANGES)
async def test_a_preview_rereads_only_the_entities_with_unselected_or_doubtful_jobs(
    open_database, connection: Connection, monkeypatch: pytest.MonkeyPatch, change: str
) -> None:
    await connection.execute("SET session_replication_role = replica")
    await connection.execute(_LANES)
    await connection.execute(_CHANGES[change])
    database = await open_database("totals")
    selected = await rows(connection, "SELECT id FROM outbox.job WHERE status = 'done' AND topic = 't'")
    plans = await resends.plan(database, [job_id for (job_id,) in selected])
    reread, count = set[str](), EntityTotals._count

    async def record(totals: EntityTotals, first_positions: dict[str, int]) -> object:
        reread.update(first_positions)
        return await count(totals, first_positions)

    monkeypatch.setattr(EntityTotals, "_count", record)
    monkeypatch.setattr(replays, "_BATCH_SIZE", 2)
    plan = await replays.Replays(database).plan(Selection(destination="a", topic="t"))

    assert (plan.jobs, plan.skipped) == (sum(each.jobs for each in plans), sum(each.skipped for each in plans))
    assert reread == {"changed"}
