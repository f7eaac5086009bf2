"""No job is lost or reordered during a database outage, and the replicas recover automatically."""

import asyncio
import time
from collections.abc import Awaitable, Callable, Sequence

import psycopg
import pytest
from aiohttp import web

from tests.support import oracle
from tests.support.cases import long_except
from tests.support.environment import POOLER
from tests.support.installation import Installation, Replica
from tests.support.postgres import Postgres
from tests.support.queries import counts, rows, until
from tests.support.receiver import Arrival, Receiver
from tests.system.runtime.leases import DEADLINE_S, SHORT_LEASE

ENTITIES, JOBS, SLOTS = 16, 400, 4
OUTAGE_S = 10.0

Outage = Callable[[Postgres, Sequence[Replica]], Awaitable[None]]


async def stopped_for_ten_seconds(postgres: Postgres, replicas: Sequence[Replica]) -> None:
    since_s = time.monotonic()
    await asyncio.to_thread(postgres.stop)
    for replica in replicas:
        await replica.event("database_away")
    # A real sleep is needed here, because the length of the outage is what is being tested.
    await asyncio.sleep(OUTAGE_S - (time.monotonic() - since_s))
    await asyncio.to_thread(postgres.start)
    for replica in replicas:
        await replica.event("database_back")


async def demoted(postgres: Postgres, replicas: Sequence[Replica]) -> None:
    """Simulates a failover: the server restarts as a standby and is promoted later."""
    await asyncio.to_thread(postgres.stop)
    await asyncio.to_thread(postgres.start, standby=True)
    for replica in replicas:
        await replica.event("database_away")
    # Long enough for every loop and the listener to connect to the standby.
    await asyncio.sleep(3)
    assert [replica.process.poll() for replica in replicas] == [None, None]
    async with await psycopg.AsyncConnection.connect(postgres.dsn(), autocommit=True) as connection:
        await connection.execute("SELECT pg_promote()")
    for replica in replicas:
        await replica.event("database_back")


async def crashed(postgres: Postgres, _replicas: Sequence[Replica]) -> None:
    await asyncio.to_thread(postgres.kill)
    await asyncio.to_thread(postgres.start)


async def backends_terminated(postgres: Postgres, _replicas: Sequence[Replica]) -> None:
    async with await psycopg.AsyncConnection.connect(postgres.dsn(), autocommit=True) as connection:
        ended: list[int] = []
        for _ in range(5):
            found = await rows(
                connection,
                "SELECT pid, pg_terminate_backend(pid) FROM pg_stat_activity"
                " WHERE datname = 'relay' AND application_name LIKE 'relay %%' AND pid <> ALL (%s)",
                ended,
            )
            assert found
            ended += [pid for pid, _ in found]
            # Wait until the replicas have reconnected. A terminated backend may stay listed for a while.
            await until(
                connection,
                "SELECT count(*) >= 2 FROM pg_stat_activity"
                " WHERE datname = 'relay' AND application_name LIKE 'relay %%' AND pid <> ALL (%s)",
                ended,
            )


@pytest.mark.parametrize(
    "outage", long_except([stopped_for_ten_seconds, crashed, demoted, backends_terminated], crashed, demoted)
)
async def test_database_outage_loses_and_reorders_no_jobs(
    outage: Outage, installation: Installation, database: str, receiver: Receiver, postgres: Postgres
) -> None:
    async def work(_arrival: Arrival) -> web.StreamResponse:
        # Long enough that some jobs are in flight when the outage begins.
        await asyncio.sleep(0.02)
        return web.Response(status=204)

    receiver.responder = work
    # A claim whose result is lost is reclaimed only when its lease expires.
    installation.configure(
        {"shop": {"url": receiver.url(), "max_in_flight": SLOTS}},
        replica=SHORT_LEASE,
        defaults={"deadline_s": DEADLINE_S},
    )
    replicas = await installation.start_two()
    async with await psycopg.AsyncConnection.connect(database, autocommit=True) as connection:
        await connection.execute(
            "INSERT INTO outbox.job (topic, destination, entity_key, payload)"
            " SELECT 't', 'shop', 'entity-' || n %% %s, '{}' FROM generate_series(1, %s) n",
            (ENTITIES, JOBS),
        )
    await receiver.wait_for(JOBS // 10)
    await outage(postgres, replicas)

    async with await psycopg.AsyncConnection.connect(database, autocommit=True) as connection:
        await until(connection, "SELECT count(*) = %s FROM outbox.job WHERE status = 'done'", JOBS)
        assert await counts(connection) == {"done": JOBS}
        # Both replicas are listening again, unless the pooler does not forward NOTIFY.
        if POOLER != "poll":
            await until(
                connection,
                # pgpool-II resets the session of a disconnected client, but keeps its application_name.
                "SELECT count(*) = 2 FROM pg_stat_activity WHERE query <> 'DISCARD ALL'"
                " AND datname = current_database() AND application_name LIKE 'relay % listen'",
            )
        await connection.execute("INSERT INTO outbox.job (topic, destination, payload) VALUES ('t', 'shop', '{}')")
        await until(connection, "SELECT count(*) = %s FROM outbox.job WHERE status = 'done'", JOBS + 1)
    assert [replica.process.poll() for replica in replicas] == [None, None]
    requests = oracle.from_arrivals(receiver.arrivals)
    assert (oracle.lost(requests, range(1, JOBS + 1)), oracle.inversions(requests)) == ([], [])
    # Only jobs in flight can be duplicated: SLOTS for each of 2 replicas, in up to 5 interruptions.
    assert len(requests) - (JOBS + 1) <= 2 * SLOTS * 5
    assert [await replica.stop() for replica in replicas] == [0, 0]
