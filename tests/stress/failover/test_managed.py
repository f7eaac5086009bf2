"""Replicas keep delivering through a managed platform's switchover, failover or password rotation."""

import asyncio
from collections.abc import Callable
from pathlib import Path

import pytest

from relay.database.schema.migrate import migrate
from relay.local.sandbox import Sandbox
from tests.stress.failover.load import check_order_and_duplicates, produce, start_replicas, wait_for_delivery
from tests.stress.failover.patroni import TTL_S, Cluster, patroni
from tests.stress.rollout.load import start_load
from tests.support import oracle
from tests.support.databases import run
from tests.support.installation import Installation
from tests.support.password_rotation import rotating_password
from tests.support.receiver import Receiver
from tests.support.scenario import Length

pytestmark = pytest.mark.timed

JOBS = 1_500
PERIOD_S = 20.0


@pytest.mark.parametrize(
    ("happens", "most_s"),
    [(Cluster.switch_over, 15), (lambda cluster: cluster.leader().kill(), TTL_S + 20)],
    ids=["switchover", "failover"],
)
async def test_no_job_is_lost_when_patroni_changes_the_primary_under_load(
    sandbox: Sandbox, tmp_path: Path, receiver: Receiver, happens: Callable[[Cluster], None], most_s: float
) -> None:
    with patroni() as cluster:
        before, dsn = cluster.leader(), cluster.dsn("relay")
        await run(cluster.dsn(), "CREATE DATABASE relay")
        async with start_replicas(sandbox, tmp_path, dsn, receiver) as replicas:
            producing = asyncio.create_task(produce(dsn, [f"key-{n}" for n in range(JOBS)]))
            await receiver.wait_for(200)
            async with asyncio.timeout(most_s):
                await asyncio.to_thread(happens, cluster)
                for replica in replicas:
                    await replica.event("database_back")
            acknowledged = await producing
            # At most one commit was in progress when the primary changed.
            assert len(acknowledged) >= JOBS - 1
            await wait_for_delivery(receiver, acknowledged)
        assert cluster.leader() is not before
    check_order_and_duplicates(receiver)


async def test_delivery_continues_while_the_database_password_rotates_every_20_s(
    sandbox: Sandbox, tmp_path: Path, new_database: str, receiver: Receiver, length: Length
) -> None:
    await migrate(new_database)
    with rotating_password(new_database, tmp_path / "password") as rotation:
        installation = Installation(sandbox, tmp_path, rotation.dsn(new_database), fresh=True)
        database = {"dsn": installation.dsn, "password": {"file": str(rotation.file)}}
        installation.configure({"shop": {"url": receiver.url()}}, database=database)
        replicas = await installation.start_two()
        async with start_load(new_database, receiver) as producing:
            for _ in range(length(2, 3)):
                await asyncio.sleep(PERIOD_S)
                password = await asyncio.to_thread(rotation.change)
                # The platform updates the password file slightly later. Until then, the server rejects every login.
                await asyncio.sleep(0.5)
                rotation.file.write_text(password)
                async with asyncio.timeout(5):
                    await producing.goes_on()
        assert all(replica.is_alive for replica in replicas)
        assert [await replica.stop() for replica in replicas] == [0, 0]
        await installation.close()
    requests = oracle.from_arrivals(receiver.arrivals)
    assert oracle.find_violations(requests) == []
    assert oracle.duplicates(requests) == []
