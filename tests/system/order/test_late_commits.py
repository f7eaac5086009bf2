"""Jobs that commit out of id order, or that are rolled back and leave gaps in the ids."""

import pytest
from psycopg import AsyncConnection, IsolationLevel

from tests.support.engine.jobs import Jobs, claim, done
from tests.support.engine.lane import deliver
from tests.support.engine.store import Store

INSERT = "INSERT INTO outbox.job (destination, topic, entity_key, payload) VALUES ('a', 't', 'e', '{}') RETURNING id"
# At this level, a transaction cannot see that it was overtaken, so its jobs do not move at commit.
KEEPS_IDS = IsolationLevel.REPEATABLE_READ


async def insert(producer: AsyncConnection) -> int:
    """Inserts a job for the entity `e` in the producer's transaction, and returns its id."""
    row = await (await producer.execute(INSERT)).fetchone()
    assert row is not None
    return int(row[0])


async def test_lower_job_id_committed_after_a_higher_id_was_delivered_is_still_delivered(
    store: Store, jobs: Jobs, database: str
) -> None:
    async with await AsyncConnection.connect(database) as slow:
        await slow.set_isolation_level(KEEPS_IDS)
        late = await insert(slow)
        earlier = await insert(jobs.connection)
        assert await deliver(store) == [earlier]
        await slow.commit()
    assert late < earlier
    assert await deliver(store) == [late]


@pytest.mark.parametrize("chain", [True, False])
async def test_lower_job_id_committed_while_a_higher_id_is_running_is_delivered_next(
    store: Store, jobs: Jobs, database: str, *, chain: bool
) -> None:
    async with await AsyncConnection.connect(database) as slow:
        await slow.set_isolation_level(KEEPS_IDS)
        late = await insert(slow)
        earlier, last = await insert(jobs.connection), await insert(jobs.connection)
        [running] = await claim(store)
        await slow.commit()
    assert await claim(store) == []
    assert await jobs.statuses(late, earlier, last) == ["blocked", "running", "blocked"]
    started = (await store.settle([done(running, chain=chain)])).started or await claim(store)
    assert [job.id for job in started] == [late]
    await store.settle([done(started[0])])
    assert await deliver(store) == [last]


async def test_lane_does_not_wait_for_uncommitted_or_rolled_back_job_ids(
    store: Store, jobs: Jobs, database: str
) -> None:
    async with await AsyncConnection.connect(database) as rolled_back, await AsyncConnection.connect(database) as open_:
        gaps = [await insert(rolled_back)]
        ids = [await insert(jobs.connection)]
        gaps += [await insert(rolled_back), await insert(open_)]
        ids += [await insert(jobs.connection), await insert(jobs.connection)]
        await rolled_back.rollback()
        assert await deliver(store) == ids
        await open_.rollback()
    assert sorted([*gaps, *ids]) == list(range(1, 7))
    assert await jobs.statuses() == ["done"] * 3
