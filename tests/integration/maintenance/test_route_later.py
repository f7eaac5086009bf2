"""A database's first sync queues its unrouted jobs, in batches, for the replicas to route."""

from relay.database.connection.pool import Database
from relay.operator.multidb import missed_sync
from tests.support.engine.jobs import webhook
from tests.support.queries import column
from tests.support.schema.rows import insert


async def test_first_sync_queues_all_unrouted_jobs_across_several_batches(database, connection, monkeypatch):
    monkeypatch.setattr(missed_sync, "ROUTE_BATCH_SIZE", 2)
    for _ in range(7):
        await insert(connection, destination=None)
    async with Database(database, name="relay first") as pool:
        await missed_sync.catch_up(pool, [webhook()], None, generation=1, actor="test")
    assert len(await column(connection, "SELECT job_id FROM outbox.routing_failure")) == 7
