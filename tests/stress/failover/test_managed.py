"""Replicas go on while a managed platform switches over, loses its primary, or changes the password."""

import asyncio
from collections import Counter
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path

import psycopg
import pytest

from relay.database.schema.migrate import migrate
from relay.local.sandbox import Sandbox
from tests.stress.failover.patroni import TTL_S, Cluster, patroni
from tests.stress.failover.test_takeover import SLOTS, delivered, lanes, produce
from tests.stress.rollout.load import load, out_of_order
from tests.support.installation import Installation, Replica
from tests.support.receiver import Receiver
from tests.support.rotation import rotating

JOBS = 1_500
PERIOD_S, ROTATIONS = 20.0, 3


@asynccontextmanager
async def running(
    sandbox: Sandbox, folder: Path, cluster: Cluster, receiver: Receiver
) -> AsyncIterator[tuple[str, list[Replica]]]:
    """Two replicas that know both servers by one DSN."""
    with psycopg.connect(cluster.dsn(), autocommit=True) as connection:
        connection.execute("CREATE DATABASE relay")
    dsn = cluster.dsn("relay")
    await migrate(dsn)
    installation = Installation(sandbox, folder, dsn, fresh=True)
    installation.configure(
        {"shop": {"url": receiver.url(), "max_in_flight": SLOTS}},
        replica={"lease_s": 10, "drain_s": 9, "termination_grace_s": 20},
        defaults={"deadline_s": 3},
    )
    replicas = list(await installation.start_two())
    yield dsn, replicas
    assert [replica.process.poll() for replica in replicas] == [None, None]
    assert [await replica.stop() for replica in replicas] == [0, 0]
    await installation.close()


@pytest.mark.parametrize(
    ("happens", "most_s"),
    [(Cluster.switch_over, 15), (lambda cluster: cluster.leader().kill(), TTL_S + 20)],
    ids=["switchover", "failover"],
)
async def test_patroni_changes_the_primary_under_load(
    sandbox: Sandbox, tmp_path: Path, receiver: Receiver, happens: Callable[[Cluster], None], most_s: float
) -> None:
    with patroni() as cluster:
        before = cluster.leader()
        async with running(sandbox, tmp_path, cluster, receiver) as (dsn, replicas):
            producing = asyncio.create_task(produce(dsn, [f"key-{n}" for n in range(JOBS)]))
            await receiver.wait_for(200)
            async with asyncio.timeout(most_s):
                await asyncio.to_thread(happens, cluster)
                for replica in replicas:
                    await replica.event("database_back")
            acknowledged = await producing
            # At most one commit was under way.
            assert len(acknowledged) >= JOBS - 1
            await delivered(receiver, acknowledged)
        assert cluster.leader() is not before
    in_order = lanes(receiver.arrivals)
    assert all(jobs == sorted(jobs) for jobs in in_order.values())
    twice = sum(times - 1 for times in Counter(each.key for each in receiver.arrivals).values())
    assert twice <= 2 * 2 * SLOTS * 5


async def test_a_password_changes_every_20_s_under_load(
    sandbox: Sandbox, tmp_path: Path, new_database: str, receiver: Receiver
) -> None:
    await migrate(new_database)
    with rotating(new_database, tmp_path / "password") as rotation:
        installation = Installation(sandbox, tmp_path, rotation.dsn(new_database), fresh=True)
        database = {"dsn": installation.dsn, "password": {"file": str(rotation.file)}}
        installation.configure({"shop": {"url": receiver.url()}}, database=database)
        replicas = await installation.start_two()
        async with load(new_database, receiver) as producing:
            for _ in range(ROTATIONS):
                await asyncio.sleep(PERIOD_S)
                password = await asyncio.to_thread(rotation.change)
                # The platform writes the file a moment later. Meanwhile the server refuses every login.
                await asyncio.sleep(0.5)
                rotation.file.write_text(password)
                async with asyncio.timeout(5):
                    await producing.goes_on()
        assert [replica.process.poll() for replica in replicas] == [None, None]
        assert [await replica.stop() for replica in replicas] == [0, 0]
        await installation.close()
    assert {each.key for each in receiver.arrivals} >= set(producing.committed)
    assert out_of_order(receiver.arrivals) == []
