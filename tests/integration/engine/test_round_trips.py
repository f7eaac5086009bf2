"""The number of network round trips that a claim or settle takes."""

from collections.abc import AsyncIterator, Awaitable, Callable

import pytest
from psycopg.conninfo import conninfo_to_dict, make_conninfo

from relay.database.connection.errors import CONFLICT_ERRORS
from relay.database.connection.pool import Database
from tests.support.engine.jobs import LEASE_S, Jobs, claim, done
from tests.support.engine.store import Store
from tests.support.environment import POOLER
from tests.support.proxies.silencing import SilencingProxy


@pytest.fixture
async def proxy(pooled: str) -> AsyncIterator[SilencingProxy]:
    """A proxy to the database that counts round trips."""
    async with SilencingProxy(int(str(conninfo_to_dict(pooled)["port"]))) as proxy:
        yield proxy


@pytest.fixture
async def store(proxy: SilencingProxy, pooled: str, _roles: None) -> AsyncIterator[Store]:
    """A store that connects through the proxy, with one connection."""
    dsn = make_conninfo(pooled, user="relay_plain", host="127.0.0.1", port=proxy.port)
    async with Database(dsn, name="far", pool_size=1, prepared_statements=not POOLER) as database:
        yield Store(database, locked_by="far", lease_s=LEASE_S)


async def counted(proxy: SilencingProxy, work: Callable[[], Awaitable[object]]) -> int:
    """Runs `work` twice and returns the round trips of the second run. The first run opens the connection."""
    await work()
    before = proxy.round_trips
    await work()
    return proxy.round_trips - before


async def test_claim_takes_one_round_trip(proxy: SilencingProxy, store: Store, jobs: Jobs) -> None:
    await jobs.add_many(20)
    assert await counted(proxy, lambda: claim(store, free=1)) == 1


async def test_settle_that_chains_the_next_job_takes_one_round_trip(
    proxy: SilencingProxy, store: Store, jobs: Jobs
) -> None:
    await jobs.add_many(20, "lane")
    running = await claim(store)

    async def work() -> None:
        settled = await store.settle([done(running.pop(), chain=True)])
        running.extend(settled.started)

    assert await counted(proxy, work) == 1


async def test_lock_conflict_in_a_settle_takes_one_extra_round_trip_for_the_rollback(
    proxy: SilencingProxy, store: Store, jobs: Jobs
) -> None:
    job_id = await jobs.add("lane")
    [job] = await claim(store)

    async def work() -> None:
        with pytest.raises(CONFLICT_ERRORS):
            await store.settle([done(job)], wait_for_locks=False)

    async with jobs.connection.transaction():
        await jobs.change(job_id, "topic = 'held'")
        assert await counted(proxy, work) == 2
    await store.settle([done(job)])
    assert await jobs.statuses() == ["done"]
