"""Moving a shard between two Citus workers while its jobs are pending. The receiver uses `drop_older`."""

import asyncio
import json
from collections.abc import AsyncIterator

import psycopg
import pytest
from aiohttp import web
from psycopg.conninfo import make_conninfo

import outbox_receiver
from tests.support.installation import SECRET
from tests.support.markdown import snippet
from tests.support.receiver import Arrival, Receiver
from tests.system.citus.cluster import PAGE, Cluster, update_orders

STEPS = "docs/deploy/moving-tenants.md"
CUSTOMER = 7


class Inbox:
    """A receiver that applies events with `drop_older`, and returns 500 for events from the databases in `refused`."""

    def __init__(self, connection: psycopg.AsyncConnection) -> None:
        self.applied: list[int] = []
        self.refused: set[str] = set()
        self._connection = connection

    async def respond(self, arrival: Arrival) -> web.StreamResponse:
        """Handles one webhook request."""
        event = outbox_receiver.verify(arrival.headers, arrival.body, [SECRET])
        if event.database in self.refused:
            return web.Response(status=500)
        if await (await self._connection.execute(*outbox_receiver.psycopg(event, drop_older=True))).fetchone():
            self.applied.append(json.loads(event.body)["version"])
        return web.Response(status=204)


@pytest.fixture
async def inbox(cluster: Cluster, receiver: Receiver, new_database: str) -> AsyncIterator[Inbox]:
    """The receiver's inbox, with a running replica that delivers to it."""
    await cluster.install_on_every_node(receiver.url())
    cluster.configure(receiver.url(), defaults={"retry": {"base_s": 0.2, "cap_s": 0.5, "max_attempts": 1000}})
    await cluster.installation.start()
    async with await psycopg.AsyncConnection.connect(new_database, autocommit=True) as connection:
        await connection.execute(outbox_receiver.SCHEMA)
        inbox = Inbox(connection)
        receiver.responder = inbox.respond
        yield inbox


async def on_shard(cluster: Cluster, name: str, old: int) -> str:
    """Returns a documented SQL snippet, adapted to move the customer's shard off the worker `old`."""
    [(shard,)] = await cluster.run("SELECT get_shard_id_for_distribution_column('orders', %s::bigint)", [CUSTOMER])
    return snippet(PAGE, name).replace("102008, 2, 3", f"102008, {old + 1}, {4 - old}").replace("102008", str(shard))


async def write(cluster: Cluster, *, group: int = 0, times: int = 1) -> None:
    async with await cluster.connect(group, "shop") as connection:
        for _ in range(times):
            await update_orders(connection, CUSTOMER)


async def test_moving_a_shard_without_its_pending_jobs_breaks_ordering(
    cluster: Cluster, receiver: Receiver, inbox: Inbox
) -> None:
    old = await cluster.group_of(CUSTOMER)
    inbox.refused = {f"node-{old}"}
    await write(cluster)
    await cluster.run(await on_shard(cluster, "sql move", old) + "COMMIT")
    await write(cluster)
    await receiver.wait_until(lambda _: len(inbox.applied) == 1)
    inbox.refused = set()
    await receiver.wait_until(lambda _: len(inbox.applied) == 2)
    assert inbox.applied == [2, 1]


async def test_citus_rebalancer_fails_without_an_explicit_transfer_mode(servers: Cluster) -> None:
    await servers.form(workers=1)
    await servers.install_on_every_node()
    await servers.add(2)
    assert await servers.run("SELECT count(*) > 0 FROM get_rebalance_table_shards_plan()") == [(True,)]
    with pytest.raises(psycopg.Error, match="new_job since it doesn't have a REPLICA IDENTITY"):
        await servers.run("SELECT citus_rebalance_start()")


async def test_documented_shard_move_preserves_ordering_in_both_directions(
    cluster: Cluster, receiver: Receiver, inbox: Inbox
) -> None:
    await cluster.run("GRANT SELECT ON orders TO owner")
    await cluster.run("GRANT CREATE ON SCHEMA public TO owner")
    for total in (10, 20):
        old = await cluster.group_of(CUSTOMER)
        await write(cluster, times=3)
        await receiver.wait_until(lambda _, delivered=total - 7: len(inbox.applied) >= delivered)
        inbox.refused = {f"node-{old}"}
        await write(cluster, times=3)
        await move(cluster, old, 3 - old)
        assert await cluster.group_of(CUSTOMER) == 3 - old
        inbox.refused = set()
        await receiver.wait_until(lambda _, total=total: len(inbox.applied) >= total)
        assert inbox.applied == list(range(1, total + 1))


async def move(cluster: Cluster, old: int, new: int) -> None:
    """Follows the documented steps to move the customer's shard and jobs.

    Meanwhile, producers try to insert four more jobs through the coordinator and the old worker.
    """
    local = "-c citus.enable_ddl_propagation=off"
    source, target = (make_conninfo(cluster.dsn(group, "owner"), options=local) for group in (old, new))
    copy = snippet(STEPS, "copy").replace("--database south", f"--database node-{new}")
    await cluster.psql(await on_shard(cluster, "sql choose", old), source)
    async with asyncio.TaskGroup() as tasks, await cluster.connect() as mover:
        await mover.execute((await on_shard(cluster, "sql move", old)).encode())
        writers = [tasks.create_task(write(cluster, group=group, times=2)) for group in (0, old)]
        await cluster.psql(snippet(STEPS, "take"), source)
        await cluster.shell(copy, OLD=source, NEW=target)
        await cluster.psql(snippet(STEPS, "put"), target)
        await cluster.psql(snippet(STEPS, "clean"), source)
        assert not any(each.done() for each in writers)
        await mover.execute("COMMIT")
