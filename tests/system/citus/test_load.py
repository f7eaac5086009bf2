"""Producers and replicas on Citus, with an outbox on every node, while a worker crashes."""

import asyncio
import json
import random
from collections import defaultdict
from collections.abc import Sequence

import psycopg

from tests.support.receiver import Arrival, Receiver
from tests.support.waiting import WAIT_TIMEOUT_S
from tests.system.citus.cluster import Cluster, update_orders

CUSTOMERS = range(1, 41)
PHASE = 300


class Producers:
    """Producers that update orders through any node.

    One in three transactions updates two orders, and can therefore span both workers.
    """

    def __init__(self, cluster: Cluster) -> None:
        self.commits = 0
        self.failures = 0
        self.stopping = False
        self._cluster = cluster
        self._changed = asyncio.Condition()

    async def produce(self, group: int, seed: int) -> None:
        """Updates orders through one node until `stopping` is set, and reconnects after errors."""
        chance = random.Random(seed)
        while not self.stopping:
            try:
                async with await self._cluster.connect(group, "shop") as connection:
                    while not self.stopping:
                        await update_orders(connection, *chance.sample(CUSTOMERS, chance.choice((1, 1, 2))))
                        self.commits += 1
                        async with self._changed:
                            self._changed.notify_all()
            except psycopg.Error:
                self.failures += 1

    async def commit(self, number: int) -> None:
        """Waits for this many more commits."""
        goal = self.commits + number
        async with asyncio.timeout(WAIT_TIMEOUT_S), self._changed:
            await self._changed.wait_for(lambda: self.commits >= goal)


def versions(arrivals: Sequence[Arrival]) -> dict[int, list[int]]:
    """Returns each customer's order versions in arrival order, without consecutive duplicates caused by a crash."""
    found: dict[int, list[int]] = defaultdict(list)
    for arrival in arrivals:
        event = json.loads(arrival.body)
        if found[event["customer"]][-1:] != [event["version"]]:
            found[event["customer"]].append(event["version"])
    return found


async def test_no_job_is_lost_or_reordered_when_a_citus_worker_crashes(cluster: Cluster, receiver: Receiver) -> None:
    await cluster.install_on_every_node(receiver.url())
    await cluster.installation.start_two()
    producers, crashing = Producers(cluster), cluster.servers[2]
    async with asyncio.TaskGroup() as tasks:
        for seed, group in enumerate((0, 0, 0, 1)):
            tasks.create_task(producers.produce(group, seed))
        await producers.commit(PHASE)
        await receiver.wait_until(lambda got: any(each.headers["Relay-Database"] == "node-2" for each in got))
        crashing.kill()
        await producers.commit(PHASE // 10)
        before = len(receiver.completed)
        await producers.commit(PHASE // 10)
        await receiver.wait_for(before + 1)
        await asyncio.to_thread(crashing.start)
        await producers.commit(PHASE)
        producers.stopping = True
    assert producers.failures > 0

    # Locking every row waits for the prepared transactions that Citus has not recovered yet.
    await cluster.run("UPDATE orders SET status = 'counted'")
    rows = await cluster.run("SELECT customer_id, version FROM orders WHERE version > 0")
    wanted = {customer: list(range(1, version + 1)) for customer, version in rows}
    total = sum(map(len, wanted.values()))
    await receiver.wait_until(lambda got: len({each.key for each in got}) >= total, WAIT_TIMEOUT_S)
    assert versions(receiver.arrivals) == wanted

    coordinator, *workers = await cluster.jobs()
    assert (coordinator, sum(workers)) == (0, total)
    assert min(workers) > total / 5
    homes = {customer: f"node-{await cluster.group_of(customer)}" for customer in wanted}
    assert {(json.loads(each.body)["customer"], each.headers["Relay-Database"]) for each in receiver.arrivals} == set(
        homes.items()
    )
