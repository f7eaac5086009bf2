"""Standby promotion under load: a synchronous standby keeps all jobs, and an asynchronous one loses recent commits."""

import asyncio
from pathlib import Path

from aiohttp import web

from relay.local.sandbox import Sandbox
from tests.stress.failover.load import check_order_and_duplicates, produce, start_replicas, wait_for_delivery
from tests.support.databases import connected, run
from tests.support.postgres import Postgres
from tests.support.queries import until
from tests.support.receiver import Arrival, Receiver, accept
from tests.support.standby import fail_over, replication_pair


async def has_one_job(server: Postgres, status: str) -> None:
    async with connected(server.dsn("relay")) as connection:
        await until(connection, "SELECT count(*) = 1 FROM outbox.job WHERE status = %s", status)


async def test_a_synchronous_standby_loses_no_acknowledged_job(
    sandbox: Sandbox, tmp_path: Path, receiver: Receiver
) -> None:
    with replication_pair(synchronous=True) as servers:
        servers.primary.create_database("relay")
        async with start_replicas(sandbox, tmp_path, servers.dsn("relay"), receiver) as replicas:
            producing = asyncio.create_task(produce(servers.dsn("relay"), [f"key-{n}" for n in range(2000)]))
            await receiver.wait_for(200)
            await fail_over(servers)
            for replica in replicas:
                await replica.event("database_back")
            acknowledged = await producing
            # At most one commit was in progress during the failover.
            assert len(acknowledged) >= 1999
            await wait_for_delivery(receiver, acknowledged)
    check_order_and_duplicates(receiver)


async def test_an_asynchronous_standby_loses_the_last_commits(
    sandbox: Sandbox, tmp_path: Path, receiver: Receiver
) -> None:
    with replication_pair(synchronous=False) as servers:
        servers.primary.create_database("relay")
        async with start_replicas(sandbox, tmp_path, servers.dsn("relay"), receiver) as replicas:
            await produce(servers.dsn("relay"), ["before"])
            await wait_for_delivery(receiver, ["before"])
            await has_one_job(servers.standby, "done")
            await asyncio.to_thread(servers.cut)
            # This job is committed and delivered, but never replicated to the standby.
            await produce(servers.dsn("relay"), ["forgotten"])
            await wait_for_delivery(receiver, ["forgotten"])
            await fail_over(servers)
            for replica in replicas:
                await replica.event("database_back")
            await produce(servers.dsn("relay"), ["after"])
            await wait_for_delivery(receiver, ["after"])
            kept = await run(servers.standby.dsn("relay"), "SELECT idempotency_key FROM outbox.job ORDER BY id")
        assert kept == [("before",), ("after",)]


async def test_a_job_whose_outcome_was_not_replicated_is_sent_again(
    sandbox: Sandbox, tmp_path: Path, receiver: Receiver
) -> None:
    with replication_pair(synchronous=False) as servers:
        servers.primary.create_database("relay")
        holds = asyncio.Event()

        async with start_replicas(sandbox, tmp_path, servers.dsn("relay"), receiver) as replicas:

            async def hold(arrival: Arrival) -> web.StreamResponse:
                await holds.wait()
                return await accept(arrival)

            receiver.responder = hold
            await produce(servers.dsn("relay"), ["twice"])
            await receiver.wait_arrived(1)
            await has_one_job(servers.standby, "running")
            await asyncio.to_thread(servers.cut)
            holds.set()
            await has_one_job(servers.primary, "done")
            await fail_over(servers)
            for replica in replicas:
                await replica.event("database_back")
            # The job is sent again once its lease expires on the promoted standby.
            await receiver.wait_for(2)
        assert [arrival.key for arrival in receiver.arrivals] == ["twice", "twice"]
