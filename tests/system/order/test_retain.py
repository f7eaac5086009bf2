"""What retention does to a lane."""

import pytest

from relay.maintenance.deletion import retain_jobs
from tests.support.engine.jobs import Jobs, claim, dead, retry
from tests.support.engine.lane import deliver
from tests.support.engine.store import Store

AGE = """
UPDATE outbox.job
   SET created_at = now() - interval '10 years', run_at = now() - interval '10 years',
       finished_at = CASE WHEN status = 'dead' OR id = %s THEN now() - interval '10 years' ELSE finished_at END
"""


@pytest.mark.parametrize("head", ["dead", "in backoff", "running"])
async def test_retention_deletes_only_done_and_discarded_jobs(store: Store, jobs: Jobs, head: str) -> None:
    lane = await jobs.add_many(3, "e")
    [job] = await claim(store)
    if head != "running":
        await store.settle([dead(job, blocks=True) if head == "dead" else retry(job)])
    unordered, unrouted = await jobs.add(), await jobs.add(destination=None)
    fresh = await jobs.add_many(2, "done")
    assert set(await deliver(store)) == {unordered, *fresh}
    pending = await jobs.add()
    await jobs.connection.execute(AGE, [unordered])
    assert (await retain_jobs(store.database, 3600.0, limit=100)).rows == 1
    kept = await jobs.value("SELECT array_agg(id ORDER BY id) FROM outbox.job")
    assert kept == sorted([*lane, unrouted, *fresh, pending])
